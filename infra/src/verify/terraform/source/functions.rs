//! The functions and operators through which modules pass ids, ports and addresses.
//!
//! `None` means unknown. Every other function is unknown too, which is always safe: the rule is then reported with its
//! worst case.

use std::collections::BTreeMap;

use hcl_edit::expr::BinaryOperator;

use super::value::PartialValue::{self, Bool, Error, List, Map, Null, Number, Text, Unknown};
use super::value::{ELEMENT_SIZE, MAX_SIZE, Order};

/// Evaluates the function `name`. An error in an argument is the result, except in `try` and `can`, which catch it.
pub(super) fn call(name: &str, args: &[PartialValue]) -> Option<PartialValue> {
    match (name, args) {
        // A value with an unknown part may still turn out to be an error, so `try` and `can` are then unknown.
        ("try", _) => {
            let Some(chosen) = args.iter().find(|argument| **argument != Error) else { return Some(Error) };
            if chosen.has_unknown() { None } else { Some(chosen.clone()) }
        }
        ("can", [argument]) if argument.has_unknown() => None,
        ("can", [argument]) => Some(Bool(*argument != Error)),
        _ if args.contains(&Error) => Some(Error),
        _ if size_estimate(name, args) > MAX_SIZE => None,
        _ => select(name, args).or_else(|| build_collection(name, args)).or_else(|| build_text(name, args)),
    }
}

/// Estimates the size of a result that can be many times as large as the arguments, before it is built.
fn size_estimate(name: &str, args: &[PartialValue]) -> usize {
    match (name, args) {
        ("join" | "formatlist", [Text(repeated), List(items, _)]) => repeated.len().saturating_mul(items.len()),
        ("split", [Text(separator), Text(text)]) => text.matches(separator).count() * ELEMENT_SIZE,
        // A list that is passed several times is shared until these functions copy it.
        ("concat" | "merge", _) => {
            let mut sizes = args.iter().map(PartialValue::bounded_size);
            sizes.try_fold(0, |sum, size| Some(sum + size?).filter(|sum| *sum <= MAX_SIZE)).unwrap_or(usize::MAX)
        }
        _ => 0,
    }
}

/// Functions that return a part or a property of their arguments.
fn select(name: &str, args: &[PartialValue]) -> Option<PartialValue> {
    Some(match (name, args) {
        ("lookup", [Map(entries), key, default @ ..]) => {
            let found = entries.get(&key.known_text()?);
            found.or(default.first()).cloned().unwrap_or(Error)
        }
        ("element", [list, index]) => {
            let items = list.ordered()?;
            // The index wraps around, so only an empty list is an error.
            let wrapped_index = index.parse::<usize>()?.checked_rem(items.len());
            wrapped_index.map_or(Error, |at| items[at].clone())
        }
        ("one", [List(items, _)]) if items.len() <= 1 => items.first().cloned().unwrap_or(Null),
        ("coalesce", _) => coalesce(args)?,
        ("coalescelist", _) => coalesce_lists(args)?,
        ("length", [Map(entries)]) => Number(entries.len().try_into().ok()?),
        // Terraform counts grapheme clusters. In ASCII each byte is one, except that CR LF counts once.
        ("length", [Text(text)]) if text.is_ascii() && !text.contains('\r') => Number(text.len().try_into().ok()?),
        ("length", [list]) => Number(list.ordered()?.len().try_into().ok()?),
        ("alltrue", [List(items, _)]) => all_true(items)?,
        ("anytrue", [List(items, _)]) => any_true(items)?,
        ("startswith", [text, start]) => Bool(text.known_text()?.starts_with(&start.known_text()?)),
        ("endswith", [text, end]) => Bool(text.known_text()?.ends_with(&end.known_text()?)),
        ("contains", [List(items, _), wanted]) => {
            let comparisons: Vec<bool> = items.iter().map(|item| item.equals(wanted)).collect::<Option<_>>()?;
            Bool(comparisons.contains(&true))
        }
        _ => return None,
    })
}

/// Returns the first argument that is neither null nor empty. As in Terraform, it is an error if there is none.
fn coalesce(args: &[PartialValue]) -> Option<PartialValue> {
    for argument in args {
        let is_blank = *argument == Null || argument.equals(&Text(String::new()))?;
        if !is_blank {
            return Some(argument.clone());
        }
    }
    Some(Error)
}

/// Evaluates `coalescelist`: the first list that is not empty. As in Terraform, it is an error if there is none.
fn coalesce_lists(args: &[PartialValue]) -> Option<PartialValue> {
    for argument in args {
        let List(items, _) = argument else { return None };
        if !items.is_empty() {
            return Some(argument.clone());
        }
    }
    Some(Error)
}

/// One false condition settles the result, even if others are unknown.
fn all_true(conditions: &[PartialValue]) -> Option<PartialValue> {
    if conditions.iter().any(is_false) && !conditions.contains(&Error) {
        return Some(Bool(false));
    }
    conditions.iter().all(is_true).then_some(Bool(true))
}

/// One true condition settles the result, even if others are unknown.
fn any_true(conditions: &[PartialValue]) -> Option<PartialValue> {
    if conditions.iter().any(is_true) && !conditions.contains(&Error) {
        return Some(Bool(true));
    }
    conditions.iter().all(is_false).then_some(Bool(false))
}

fn is_true(condition: &PartialValue) -> bool {
    condition.parse::<bool>() == Some(true)
}

fn is_false(condition: &PartialValue) -> bool {
    condition.parse::<bool>() == Some(false)
}

fn build_collection(name: &str, args: &[PartialValue]) -> Option<PartialValue> {
    let indexed = |items| PartialValue::list(items, Order::Indexed);
    Some(match (name, args) {
        ("tolist", [List(items, order)]) => List(items.clone(), order.as_list()),
        ("toset", [List(items, _)]) => PartialValue::set(items.to_vec()),
        ("tomap", [map @ Map(_)]) => map.clone(),
        ("keys", [Map(entries)]) => indexed(entries.keys().cloned().map(Text).collect()),
        ("values", [Map(entries)]) => indexed(entries.values().cloned().collect()),
        ("concat", _) => concat(args)?,
        ("flatten", [list @ List(..)]) => flatten(list)?,
        ("compact", [List(items, _)]) if items.contains(&Unknown) => return None,
        ("compact", [List(items, order)]) => {
            let kept = items.iter().filter(|item| **item != Null && **item != Text(String::new())).cloned().collect();
            PartialValue::list(kept, order.as_list())
        }
        // Neither function is carried out: `Order::Unknown` says that elements may move or coincide.
        ("distinct" | "sort", [List(items, _)]) => {
            List(items.clone(), if items.len() > 1 { Order::Unknown } else { Order::Indexed })
        }
        ("merge", _) => {
            let mut merged = BTreeMap::new();
            for item in args.iter().filter(|item| **item != Null) {
                let Map(entries) = item else { return None };
                merged.extend(BTreeMap::clone(entries));
            }
            PartialValue::map(merged)
        }
        _ => return None,
    })
}

fn concat(lists: &[PartialValue]) -> Option<PartialValue> {
    let mut joined = Vec::new();
    for list in lists {
        let List(items, _) = list else { return None };
        joined.extend(items.iter().cloned());
    }
    let is_ordered = lists.iter().all(|list| list.ordered().is_some());
    Some(PartialValue::list(joined, if is_ordered { Order::Indexed } else { Order::Unknown }))
}

fn flatten(value: &PartialValue) -> Option<PartialValue> {
    match value {
        Unknown => None,
        List(items, order) => {
            let mut lists = items.iter().map(flatten).collect::<Option<Vec<_>>>()?;
            // The empty list passes the outer list's order on to `concat`.
            lists.push(PartialValue::list(Vec::new(), *order));
            concat(&lists)
        }
        other => Some(PartialValue::list(vec![other.clone()], Order::Indexed)),
    }
}

/// Evaluates the functions that build, split or convert strings.
fn build_text(name: &str, args: &[PartialValue]) -> Option<PartialValue> {
    Some(match (name, args) {
        ("tostring", [value]) => Text(value.to_text()?),
        ("tonumber", [value]) => Number(value.parse()?),
        ("lower", [value]) => Text(value.known_text()?.to_lowercase()),
        ("join", [separator, list]) => {
            let texts = list.ordered()?.iter().map(PartialValue::to_text).collect::<Option<Vec<_>>>()?;
            Text(texts.join(&separator.known_text()?))
        }
        ("split", [separator, input @ Text(text)]) => {
            let separator = separator.known_text()?;
            // The text may hold placeholders for ids or addresses. Their final values contain no comma, but may contain
            // any other separator.
            let can_split = separator == "," || (!separator.is_empty() && input.known_text().is_some());
            if !can_split {
                return None;
            }
            PartialValue::list(text.split(&separator).map(|part| Text(part.to_owned())).collect(), Order::Indexed)
        }
        ("format", [pattern, values @ ..]) => format(pattern, values)?,
        ("formatlist", [pattern, List(items, order)]) => {
            let texts = items.iter().map(|value| format(pattern, std::slice::from_ref(value)));
            PartialValue::list(texts.collect::<Option<_>>()?, order.as_list())
        }
        // The block is a bare placeholder, which AWS has yet to assign. The whole block stands for its subnet.
        ("cidrsubnet", [block, _, _]) if matches!(block.as_placeholder(), Some((_, _, ""))) => block.clone(),
        _ => return None,
    })
}

/// Evaluates Terraform's `format` for the plain verbs `%s`, `%v` and `%d`. Any other verb gives an unknown result.
fn format(pattern: &PartialValue, values: &[PartialValue]) -> Option<PartialValue> {
    let pattern = pattern.known_text()?;
    let mut pieces = pattern.split('%');
    let mut values = values.iter();
    let mut text = pieces.next()?.to_owned();
    for after_percent in pieces {
        let after_verb = after_percent.strip_prefix(['s', 'v', 'd'])?;
        text.push_str(&values.next()?.to_text()?);
        text.push_str(after_verb);
    }
    Some(Text(text))
}

pub(super) fn operate(operator: BinaryOperator, left: &PartialValue, right: &PartialValue) -> Option<PartialValue> {
    let numbers = || left.parse::<i64>().zip(right.parse::<i64>());
    let compare = |holds: fn(&i64, &i64) -> bool| numbers().map(|(left, right)| Bool(holds(&left, &right)));
    let compute =
        |result: fn(i64, i64) -> Option<i64>| numbers().and_then(|(left, right)| result(left, right)).map(Number);
    match operator {
        BinaryOperator::And => all_true(&[left.clone(), right.clone()]),
        BinaryOperator::Or => any_true(&[left.clone(), right.clone()]),
        // `&&` and `||` are unknown if an operand is an error. All other operators pass the error on.
        _ if *left == Error || *right == Error => Some(Error),
        BinaryOperator::Eq => left.equals(right).map(Bool),
        BinaryOperator::NotEq => left.equals(right).map(|is_equal| Bool(!is_equal)),
        BinaryOperator::Less => compare(i64::lt),
        BinaryOperator::LessEq => compare(i64::le),
        BinaryOperator::Greater => compare(i64::gt),
        BinaryOperator::GreaterEq => compare(i64::ge),
        BinaryOperator::Plus => compute(i64::checked_add),
        BinaryOperator::Minus => compute(i64::checked_sub),
        BinaryOperator::Mul => compute(i64::checked_mul),
        BinaryOperator::Mod => compute(i64::checked_rem),
        // A quotient may be a fraction, and only integers are represented.
        BinaryOperator::Div => None,
    }
}
