//! Writes what an application needs, and nothing else, into a directory: the CA's certificate and a write token.
//!
//! Every user may read both files, because containers that share the directory as a volume run under any user id. The
//! CA directory keeps the token, so it stays the same until its line is removed from the token file.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::add_token::add_token_while_locked;
use super::{CredentialPaths, Error, create_private_dir, lock_and_initialize_authority, read_public, read_tokens};
use crate::api::tokens::{Entry, Role, Token};

const TOKEN_NAME: &str = "client-dir";

/// Fills `out` from the CA directory `authority`, which is initialized on first use. Safe to repeat after a failure.
pub(crate) fn write(authority: &Path, out: &Path) -> Result<(), Error> {
    create_private_dir(authority)?;
    let _lock = lock_and_initialize_authority(authority)?;
    let shared = CredentialPaths::own(authority);
    let ca = read_public("the CA certificate", &shared.credentials.ca_file)?;
    let token = valid_token(&authority.join("client.token"), &shared.tokens)?;

    if !out.is_dir() {
        // A node's umask would make the directory private.
        let created =
            fs::create_dir_all(out).and_then(|()| fs::set_permissions(out, fs::Permissions::from_mode(0o755)));
        created.map_err(|source| Error::Folder { path: out.to_owned(), source })?;
    }
    certificates::write_public(&out.join("ca.pem"), ca.as_bytes())?;
    certificates::write_public(&out.join("token"), token.as_bytes())?;
    Ok(())
}

/// Returns the token in `saved` if the token file accepts it, or else adds a new one. A revoked token never returns.
fn valid_token(saved: &Path, tokens_file: &Path) -> Result<String, Error> {
    if saved.exists() {
        let token = read_public("the clients' token", saved)?;
        if read_tokens(tokens_file)?.entry_of(token.as_bytes()).is_some() {
            return Ok(token);
        }
    }

    // The secret is saved first, so that an interruption leaves no line whose token is unknown.
    let token = Token::from_random(Role::Write, rand::random());
    certificates::write_private(saved, token.secret_text().as_bytes())?;
    let prefix_of_all_keys = b"";
    add_token_while_locked(tokens_file, &Entry::limited(Role::Write, TOKEN_NAME, prefix_of_all_keys, token.hash()))?;
    Ok(token.secret_text().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_kept_until_it_is_revoked() {
        let dir = tempfile::tempdir().expect("a directory");
        let authority = dir.path().join("authority");
        let tokens_file = authority.join("tokens");
        let out = dir.path().join("client");
        let write_token = || {
            write(&authority, &out).expect("written");
            fs::read(out.join("token")).expect("a token")
        };
        let role_of = |token: &[u8]| read_tokens(&tokens_file).expect("valid").entry_of(token).map(|entry| entry.role);

        let first = write_token();
        assert_eq!(role_of(&first), Some(Role::Write));
        fs::remove_dir_all(&out).expect("deleted");
        assert_eq!(write_token(), first);

        let lines = fs::read_to_string(&tokens_file).expect("a token file");
        fs::write(&tokens_file, lines.lines().next().expect("the admin's line")).expect("revoked");
        let second = write_token();
        assert_eq!([role_of(&first), role_of(&second)], [None, Some(Role::Write)]);
    }
}
