//! Recognises the locks inside stored values, so that a restore or an import moves none.
//!
//! A Terraform state has its lock in its header, and a key of Consul in its Content-Type. The keys of `kvctl lock` are
//! ordinary values, and are not guessed at.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use consul_proxy::saved;
use kvclient::line::Line;
use kvnode_api::terraform::{self, Header};

use crate::backup::decode_key;

/// Whether a percent-encoded key is that of a current Terraform state.
#[must_use]
pub fn is_state_key(key: &str) -> bool {
    key.starts_with(terraform::KEY_PREFIX) && terraform::split_version_key(&decode_key(key)).is_none()
}

/// An entry without the lock that it had when it was saved.
#[derive(Debug, PartialEq, Eq)]
pub struct UnlockedEntry {
    pub line: Line,
    pub is_terraform_state: bool,
}

/// Removes an entry's lock. Returns `None` if nothing else is left: for a Terraform key without a state, a live session of
/// Consul, the record of a claim, and a key that ends with its session.
#[must_use]
pub fn without_lock(mut line: Line) -> Option<UnlockedEntry> {
    let value = |line: &Line| STANDARD.decode(&line.value).unwrap_or_default();
    if is_state_key(&line.key)
        && let Some((header, state)) = terraform::split_value(&value(&line))
    {
        let state = state?;
        if header.lock.is_some() {
            line.value = STANDARD.encode(terraform::join_value(&Header { lock: None, ..header }, Some(state)));
        }
        return Some(UnlockedEntry { line, is_terraform_state: true });
    }

    if saved::is_claim_record(line.content_type.as_deref()) {
        return None;
    }
    if let Some(claim) = saved::claim_of(line.content_type.as_deref()) {
        if claim.ends_with_session {
            return None;
        }
        line.content_type = Some(saved::without_claim(line.content_type.as_deref()));
    }
    // A session that has ended since would get its locks back.
    let is_live_session = saved::may_be_session(&line.key) && saved::is_session_live(&value(&line)) == Some(true);
    (!is_live_session).then_some(UnlockedEntry { line, is_terraform_state: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(key: &str, value: &[u8], content_type: Option<&str>) -> Line {
        let (key, content_type) = (key.to_owned(), content_type.map(str::to_owned));
        Line { key, value: STANDARD.encode(value), content_type, content_encoding: None, expires_at: None }
    }

    fn unlock(line: Line) -> Option<Line> {
        without_lock(line).map(|entry| entry.line)
    }

    #[test]
    fn terraform_state_loses_only_its_lock() {
        let free = Header { released: vec!["earlier".to_owned()], ..Header::default() };
        let lock = terraform::Lock { id: "run".to_owned(), info: serde_json::Value::Null, serial: None };
        let locked = Header { lock: Some(lock), ..free.clone() };
        let entry = |key, header, state| line(key, &terraform::join_value(header, state), None);

        let state = Some(&b"compressed"[..]);
        for header in [&locked, &free] {
            assert_eq!(unlock(entry("terraform/a", header, state)), Some(entry("terraform/a", &free, state)));
            assert_eq!(unlock(entry("terraform/a", header, None)), None);
        }
        for key in ["terraform/a%23version-0000000001", "copies/terraform/a"] {
            assert_eq!(unlock(entry(key, &locked, state)), Some(entry(key, &locked, state)));
        }
    }

    #[test]
    fn consul_key_keeps_its_flags_unless_it_ends_with_its_session() {
        let session = "consul/sessions/9db590f1-b6fe-c5f2-2678-000000000001";
        let free = r#"application/octet-stream; consul-flags="7"; consul-locks="2""#;
        let claimed = |end| format!(r#"{free}; consul-session="{session}"; consul-end="{end}"; consul-delay="0""#);
        assert_eq!(unlock(line("k", b"v", Some(&claimed("release")))), Some(line("k", b"v", Some(free))));
        assert_eq!(unlock(line("k", b"v", Some(&claimed("delete")))), None);
        assert_eq!(unlock(line("s/claims/k", b"{}", Some("application/vnd.kvstore.consul-claim+json"))), None);

        let live =
            br#"{"state":"live","name":"","ttl_text":"","ttl_millis":0,"behavior":"release","lock_delay_millis":0}"#;
        assert_eq!(unlock(line(session, live, None)), None);
        for other in [line("k", live, None), line(session, br#"{"state":"live"}"#, Some("text/plain; a=b"))] {
            assert_eq!(unlock(other.clone()), Some(other));
        }
    }
}
