//! Checks credentials before a node starts with them.
//!
//! It finds the errors that startup would report, and those that only peers would. It writes nothing and uses no
//! network.

use super::{Error, LoadedCredentials};
use crate::gossip::keyring::Keyring;
use crate::peer::tls::PeerTls;
use config::Config;

/// Checks that the certificate is valid for both server and client authentication, and that the keyring parses.
///
/// # Errors
/// Names the unusable file and the reason.
pub(crate) fn verify(config: &Config, loaded: &LoadedCredentials) -> Result<(), Error> {
    let files = &loaded.files.credentials;
    let refused = |what, path: &std::path::Path, problem| Error::Content { what, path: path.to_owned(), problem };
    // The TLS configuration is built only to find the errors that startup would report.
    if let Err(error) = PeerTls::new(&config.name, &loaded.pem) {
        return Err(refused("the certificate", &files.cert_file, super::snapshot::describe_with_source(&error)));
    }
    certificates::check_client(&loaded.pem.authority, &loaded.pem.certificate)
        .map_err(|error| refused("the certificate", &files.cert_file, error.to_string()))?;
    Keyring::parse(&loaded.gossip_keys)
        .map_err(|error| refused("the gossip keyring", &files.gossip_key_file, error.to_string()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    use super::*;
    use crate::credentials;
    use config::{parse, raw};

    fn config(dir: &std::path::Path, name: &str) -> Config {
        let mut settings = raw::RawSettings::default();
        let mut set = |setting, value: String| settings.set(setting, vec![value], raw::SettingLocation::Absent);
        set("data-dir", dir.display().to_string());
        set("name", name.to_owned());
        let files = [("ca-file", "ca.pem"), ("cert-file", "node.pem"), ("key-file", "node.key")];
        for (setting, file) in files.into_iter().chain([("gossip-key-file", "gossip.key"), ("tokens-file", "tokens")]) {
            set(setting, dir.join(file).display().to_string());
        }
        parse::parse(&settings, Vec::new()).expect("a good configuration")
    }

    /// An external CA may omit a key usage. Without this check, every peer would reject the node and it would never
    /// join.
    #[test]
    fn verify_rejects_credentials_that_peers_would_reject() {
        let dir = tempfile::tempdir().expect("a folder");
        let (ca_dir, out) = (dir.path().join("authority"), dir.path().join("a1"));
        credentials::make_for_cluster(&ca_dir, &out, &"a1".parse().expect("a name"), &[]).expect("made");
        let verified = |name: &str| {
            let config = config(&out, name);
            verify(&config, &credentials::load(&config).expect("readable")).map_err(|error| error.to_string())
        };
        assert_eq!(verified("a1"), Ok(()));
        assert!(
            verified("b1").is_err_and(|error| error.ends_with("the certificate is not valid for b1.kvnode.internal"))
        );

        let read = |file| std::fs::read_to_string(ca_dir.join(file)).expect("there");
        let key = rcgen::KeyPair::from_pem(&read("ca.key")).expect("a key");
        let issuer = rcgen::Issuer::from_ca_cert_pem(&read("ca.pem"), key).expect("an authority");
        for (usages, accepted) in [(vec![ServerAuth], false), (vec![ServerAuth, ClientAuth], true), (vec![], true)] {
            let mut request = rcgen::CertificateParams::new(vec!["a1.kvnode.internal".to_owned()]).expect("a name");
            request.extended_key_usages = usages;
            let key = rcgen::KeyPair::from_pem(&std::fs::read_to_string(out.join("node.key")).expect("there"));
            let made = request.signed_by(&key.expect("a key"), &issuer).expect("signed");
            std::fs::write(out.join("node.pem"), made.pem()).expect("written");
            let result = verified("a1");
            assert_eq!(result.is_ok(), accepted, "{result:?}");
            assert!(accepted || result.is_err_and(|error| error.contains("client authentication")));
        }
        std::fs::write(out.join("gossip.key"), "no key").expect("written");
        assert!(verified("a1").is_err_and(|error| error.starts_with("the gossip keyring")));
    }
}
