//! The stored forms, which proxies of different releases share.

use proptest::prelude::*;
use protocol::record::Value;

use super::fake::settings;
use crate::metadata::{Claim, ClaimRecord, InvalidSessionPrefix, Lock, Metadata, SessionPrefix};
use crate::session::{Behavior, MAX_LOCK_DELAY_MILLIS, SessionId, SessionRecord};

#[test]
fn stored_forms_are_fixed() {
    let session = SessionId::parse("01234567-89ab-4def-8123-456789abcdef").unwrap();
    let lock = Lock::Claimed(Claim { session, behavior: Behavior::Delete, delay_millis: 1 });
    assert_eq!(
        Metadata { flags: 5, lock_index: 2, lock }.encode(&"s/".parse().unwrap()),
        "application/octet-stream; consul-flags=\"5\"; consul-locks=\"2\"; \
         consul-session=\"s/01234567-89ab-4def-8123-456789abcdef\"; consul-end=\"delete\"; consul-delay=\"1\""
    );

    let live =
        r#"{"state":"live","name":"","ttl_text":"10s","ttl_millis":10000,"behavior":"release","lock_delay_millis":1}"#;
    let records = [SessionRecord::Live(settings(Behavior::Release, 1)), SessionRecord::Ended];
    for (record, text) in records.into_iter().zip([live, r#"{"state":"ended"}"#]) {
        assert_eq!(record.encode(), text);
        assert_eq!(SessionRecord::decode(text.as_bytes()), Some(record));
    }
}

#[test]
fn a_claim_record_and_its_key_are_fixed() {
    let session = SessionId::parse("01234567-89ab-4def-8123-456789abcdef").unwrap();
    let record = ClaimRecord { claim: Claim { session, behavior: Behavior::Delete, delay_millis: 1 }, nonce: u64::MAX };
    let text = r#"{"session":"01234567-89ab-4def-8123-456789abcdef","behavior":"delete","delay_millis":1,"nonce":18446744073709551615}"#;
    assert_eq!(record.encode(), text);
    assert_eq!(ClaimRecord::decode(text.as_bytes()), Some(record));

    let key = "s/".parse::<SessionPrefix>().unwrap().claim_key_of(b"abc");
    assert_eq!(key, b"s/claims/ungWv48Bz-pBQUDeXa4iI7ADYaOWF3qctBD_YfIAFa0");
}

#[test]
fn a_session_prefix_must_fit_into_a_content_type() {
    for text in ["", "a", "a\"/", "a;b/", "a b/", "é/"] {
        assert_eq!(text.parse::<SessionPrefix>(), Err(InvalidSessionPrefix::Form), "{text}");
    }
    assert!("/".repeat(58).parse::<SessionPrefix>().is_ok());
    assert_eq!("/".repeat(59).parse::<SessionPrefix>(), Err(InvalidSessionPrefix::TooLong { max: 58 }));
}

proptest! {
    #[test]
    fn metadata_round_trips_and_fits(
        sessions in "[a-z0-9_.:/@+~-]{0,57}/",
        flags: u64,
        lock_index: u64,
        id: Option<[u8; 16]>,
        behavior in prop::sample::select(&[Behavior::Release, Behavior::Delete][..]),
        delay_millis in 0..=MAX_LOCK_DELAY_MILLIS,
    ) {
        let sessions = sessions.parse().unwrap();
        let claim = |id| Lock::Claimed(Claim { session: SessionId::from_random(id), behavior, delay_millis });
        let metadata = Metadata { flags, lock_index, lock: id.map_or(Lock::Free, claim) };
        let text = metadata.encode(&sessions);
        prop_assert!(text.len() <= Value::MAX_CONTENT_TYPE_BYTES);
        prop_assert_eq!(Metadata::decode(Some(&text), &sessions), metadata);
    }

    #[test]
    fn a_native_content_type_has_no_metadata(text in "[ -~]{0,255}") {
        prop_assert_eq!(Metadata::decode(Some(&text), &"s/".parse().unwrap()), Metadata::default());
    }
}
