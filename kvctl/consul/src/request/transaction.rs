//! Parses the body of `/v1/txn`.
//!
//! Only a transaction on one key can be atomic here, so any other is refused whole.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::fields::Fields;
use super::{Operation, check_key, parse_id, value_too_large};
use crate::failure::Failure;
use crate::limits::{MAX_TRANSACTION_STEPS, MAX_VALUE_BYTES};
use crate::rules::{PutAction, Write};
use crate::transaction::Step;

pub(super) fn parse(body: &[u8]) -> Result<Operation, Failure> {
    let operations: Vec<Map<String, Value>> = serde_json::from_slice(body)
        .map_err(|error| Failure::Invalid(format!("the transaction must be a JSON array of objects: {error}")))?;
    if operations.len() > MAX_TRANSACTION_STEPS {
        return Err(Failure::TooLarge(format!("a transaction may have at most {MAX_TRANSACTION_STEPS} operations")));
    }

    let mut key = None;
    let mut steps = Vec::new();
    for operation in &operations {
        let fields = Fields(Fields(operation).get("KV").and_then(Value::as_object).ok_or_else(not_on_one_key)?);
        steps.push(parse_step(&fields)?);

        let own_key = fields.text("Key")?;
        let is_scoped = |name| fields.get(name).is_some_and(|scope| scope != "" && scope != "default");
        if *key.get_or_insert(own_key) != own_key || is_scoped("Namespace") || is_scoped("Partition") {
            return Err(not_on_one_key());
        }
    }
    Ok(Operation::Transaction { key: check_key(key.ok_or_else(not_on_one_key)?.into())?, steps })
}

fn parse_step(fields: &Fields<'_>) -> Result<Step, Failure> {
    let index = fields.number("Index")?;
    let session = || parse_id(fields.text("Session")?);
    let put = |action| {
        let value = STANDARD
            .decode(fields.text("Value")?)
            .map_err(|error| Failure::Invalid(format!("Value must be in base64: {error}")))?;
        if value.len() > MAX_VALUE_BYTES {
            return Err(value_too_large());
        }
        Ok(Step::Write(Write::Put { value: value.into(), flags: fields.number("Flags")?, action }))
    };

    match fields.text("Verb")? {
        "set" => put(PutAction::Set { cas: None }),
        "cas" => put(PutAction::Set { cas: Some(index) }),
        "lock" => put(PutAction::Acquire(session()?)),
        "unlock" => put(PutAction::Release(session()?)),
        "delete" => Ok(Step::Write(Write::Delete { cas: None })),
        "delete-cas" => Ok(Step::Write(Write::Delete { cas: Some(index) })),
        "get" => Ok(Step::Get),
        "get-or-empty" => Ok(Step::GetOrEmpty),
        "check-index" => Ok(Step::CheckIndex(index)),
        "check-session" => Ok(Step::CheckSession(session()?)),
        "check-not-exists" => Ok(Step::CheckAbsent),
        "get-tree" | "delete-tree" => Err(not_on_one_key()),
        _ => Err(Failure::Invalid("unknown Verb; use one of Consul's verbs for keys, such as set".to_owned())),
    }
}

fn not_on_one_key() -> Failure {
    Failure::Unsupported("kvstore serves only transactions on exactly one key; nothing was applied".to_owned())
}
