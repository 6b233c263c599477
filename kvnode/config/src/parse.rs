//! Validates raw settings and builds a [`Config`], collecting all errors.
//!
//! This includes rules that span settings: credentials must be complete, and authentication may be `off` only on
//! loopback. It reads no files and resolves no host names.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use protocol::id::NodeName;
use protocol::key::Partitioner;
use protocol::register::replicas::MAX_REPLICAS;

use super::log_filter;
use super::raw::{ConfigError, RawSettings, SettingLocation};
use super::units::{
    parse_bytes, parse_certificate_host, parse_duration, parse_ip, parse_network, parse_seed, split_list,
};
use super::{
    Addresses, ApiCertificate, Authentication, Config, Credentials, Limits, LogSettings, StorageEngine, StorageSettings,
};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TIB: u64 = 1 << 40;
/// Maximum number of seed addresses. They are tried in turn, and a longer list is probably a mistake.
const MAX_JOIN_ADDRESSES: usize = 32;
/// Maximum number of trusted proxy networks. Every proxied request is matched against the list.
const MAX_PROXIES: usize = 32;
/// Maximum number of further names in a generated certificate, which every handshake carries.
const MAX_CERTIFICATE_HOSTS: usize = 32;

/// Returns the configuration, or all errors, including the earlier `errors` from reading the file.
pub fn parse(settings: &RawSettings, errors: Vec<ConfigError>) -> Result<Config, Vec<ConfigError>> {
    let mut reader = SettingsParser { settings, errors };
    let config = reader.config();
    match config {
        Some(config) if reader.errors.is_empty() => Ok(config),
        _ => Err(reader.errors),
    }
}

/// Like [`parse`], but reads only the address on which the API listens.
pub fn parse_listen_api(settings: &RawSettings, errors: Vec<ConfigError>) -> Result<SocketAddr, Vec<ConfigError>> {
    let mut reader = SettingsParser { settings, errors };
    let address = reader.listen_api();
    if reader.errors.is_empty() { Ok(address) } else { Err(reader.errors) }
}

fn parse_address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| format!("expected an IP address and a port such as 127.0.0.1:8080, found {text:?}"))
}

struct SettingsParser<'a> {
    settings: &'a RawSettings,
    errors: Vec<ConfigError>,
}

/// The default and the inclusive bounds of a numeric setting.
#[derive(Clone, Copy)]
struct NumberRule {
    default: u64,
    min: u64,
    max: u64,
}

impl SettingsParser<'_> {
    /// Parses all settings. An invalid one is recorded in `errors` and replaced by a default, so the result is usable
    /// only if there are no errors. `None` means that the built-in default name or zone is itself invalid.
    fn config(&mut self) -> Option<Config> {
        let data_dir = self.text("data-dir");
        if data_dir.is_none() {
            self.error("data-dir", "required: the directory that holds the store".to_owned());
        }

        let addresses = self.addresses();
        let credentials = self.credentials();
        let authentication = self.authentication(&addresses);
        let join = self.join();
        let lacks_credentials_to_join = !join.is_empty() && credentials.is_none();
        // With a ca-file, `credentials` has already reported the files that are missing.
        let is_already_reported = self.settings.get("ca-file").is_some();
        if lacks_credentials_to_join && !is_already_reported {
            let message =
                "needs the cluster's ca-file, cert-file, key-file and gossip-key-file (kvnode make-credentials)";
            self.error("join", message.to_owned());
        }

        let config = Config {
            name: self.label("name", "n1")?,
            zone: self.label("zone", "a")?,
            data_dir: PathBuf::from(data_dir.unwrap_or_default()),
            addresses,
            join,
            credentials,
            certificate_hosts: self.certificate_hosts(),
            client_dir: self.client_dir(),
            api_certificate: self.api_certificate(),
            tokens_file: self.text("tokens-file").map(PathBuf::from),
            authentication,
            trusted_proxies: self.trusted_proxies(),
            bootstrap: self.bootstrap(),
            replicas: self.replicas(),
            partitions: self.partitions(),
            worker_threads: self.worker_threads(),
            storage: self.storage(),
            limits: self.limits(),
            drain_timeout: self.duration("drain-timeout", Duration::from_secs(10)),
            log: LogSettings {
                filter: self
                    .value("log-filter", "info".to_owned(), |text| log_filter::parse(text).map(|_| text.to_owned())),
                json: self.choice("log-format", &[("human", false), ("json", true)]),
            },
        };
        Some(config)
    }

    fn location_of(&self, name: &str) -> SettingLocation {
        self.settings.get(name).map_or(SettingLocation::Absent, |value| value.place.clone())
    }

    fn error(&mut self, name: &str, problem: String) {
        self.errors.push(ConfigError { place: self.location_of(name), setting: name.to_owned(), problem });
    }

    fn text(&mut self, name: &str) -> Option<String> {
        let text = self.settings.get(name)?.texts.first().cloned().unwrap_or_default();
        if text.is_empty() {
            self.error(name, "must not be empty".to_owned());
            return None;
        }
        Some(text)
    }

    fn list(&mut self, name: &str) -> Vec<String> {
        let texts = self.settings.get(name).map(|value| value.texts.clone()).unwrap_or_default();
        if texts.iter().any(String::is_empty) {
            self.error(name, "must not be empty".to_owned());
        }
        texts.iter().flat_map(|text| split_list(text)).collect()
    }

    /// Parses a setting with `parse`. Returns `default` if it is absent or invalid, and records the error if invalid.
    fn value<T>(&mut self, name: &str, default: T, parse: impl FnOnce(&str) -> Result<T, String>) -> T {
        let Some(text) = self.text(name) else { return default };
        match parse(&text) {
            Ok(value) => value,
            Err(problem) => {
                self.error(name, problem);
                default
            }
        }
    }

    fn label<T: FromStr>(&mut self, name: &str, default: &str) -> Option<T>
    where
        T::Err: ToString,
    {
        let default = default.parse().ok();
        self.value(name, default, |text| text.parse().map(Some).map_err(|error: T::Err| error.to_string()))
    }

    fn number(&mut self, name: &str, NumberRule { default, min, max }: NumberRule) -> u64 {
        self.value(name, default, |text| match text.parse::<u64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(number),
            _ => Err(format!("expected a whole number from {min} to {max}, found {text:?}")),
        })
    }

    fn bytes(&mut self, name: &str, NumberRule { default, min, max }: NumberRule) -> u64 {
        self.value(name, default, |text| match parse_bytes(text)? {
            size if (min..=max).contains(&size) => Ok(size),
            _ => Err(format!("expected {min} to {max} bytes, found {text}")),
        })
    }

    fn duration(&mut self, name: &str, default: Duration) -> Duration {
        self.value(name, default, parse_duration)
    }

    /// Parses a setting that names one of `choices`. The first is the default.
    fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> T {
        let (_, default) = choices[0];
        self.value(name, default, |text| match choices.iter().find(|(choice, _)| *choice == text) {
            Some((_, value)) => Ok(*value),
            None => {
                let names: Vec<_> = choices.iter().map(|(choice, _)| *choice).collect();
                Err(format!("expected {}, found {text:?}", names.join(" or ")))
            }
        })
    }

    /// Parses a listener's address. As with `--container`, `:PORT` listens in the IP version that the node advertises.
    fn listen_address(&mut self, name: &str, default_port: u16) -> SocketAddr {
        let advertised = self.settings.get("advertise-address").and_then(|value| parse_ip(value.texts.first()?));
        let wildcard: IpAddr = match advertised {
            Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        let loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));

        self.value(name, loopback(default_port), |text| {
            match text.split_once(':').map(|(host, port)| (host, port.parse())) {
                Some(("", Ok(port))) => Ok(SocketAddr::new(wildcard, port)),
                Some(("localhost", Ok(port))) => Ok(loopback(port)),
                _ => parse_address(text),
            }
        })
    }

    fn listen_api(&mut self) -> SocketAddr {
        self.listen_address("listen-api", 8080)
    }

    /// Parses the setting `name`. It defaults to the listener's address, with `advertised_ip` in place of its IP.
    fn advertised_address(&mut self, name: &str, listen: SocketAddr, advertised_ip: Option<IpAddr>) -> SocketAddr {
        let default = advertised_ip.map_or(listen, |ip| SocketAddr::new(ip, listen.port()));
        let address = self.value(name, default, parse_address);

        // Only an explicit wildcard is an error. If the default is a wildcard, the node detects its own address.
        let explicit = self.settings.get(name).and_then(|value| value.texts.first()?.parse::<SocketAddr>().ok());
        if explicit.is_some_and(|explicit| explicit.ip().is_unspecified()) {
            self.error(name, format!("{address} cannot be reached by others; name an address of this host"));
        }
        address
    }

    fn addresses(&mut self) -> Addresses {
        let listen_api = self.listen_api();
        let listen_peer = self.listen_address("listen-peer", 7946);
        let listen_gossip = self.listen_address("listen-gossip", 7947);

        let advertised_ip = self.value("advertise-address", None, |text| match parse_ip(text) {
            Some(ip) if !ip.is_unspecified() => Ok(Some(ip)),
            _ => Err(format!("expected an IP address of this host without a port, found {text:?}")),
        });

        let addresses = Addresses {
            listen_api,
            listen_peer,
            listen_gossip,
            advertise_api: self.advertised_address("advertise-api", listen_api, advertised_ip),
            advertise_peer: self.advertised_address("advertise-peer", listen_peer, advertised_ip),
            advertise_gossip: self.advertised_address("advertise-gossip", listen_gossip, advertised_ip),
        };

        if listen_api == listen_peer {
            self.error("listen-peer", format!("{listen_peer} is already listen-api"));
        }
        addresses
    }

    fn credentials(&mut self) -> Option<Credentials> {
        let names = ["ca-file", "cert-file", "key-file", "gossip-key-file"];
        let files = names.map(|name| self.text(name));
        if files.iter().all(Option::is_none) {
            return None;
        }

        for (name, file) in names.iter().zip(&files) {
            if file.is_none() {
                self.error(name, "required together with ca-file, cert-file, key-file and gossip-key-file".to_owned());
            }
        }

        let [ca_file, cert_file, key_file, gossip_key_file] = files.map(|file| file.map(PathBuf::from));
        Some(Credentials {
            ca_file: ca_file?,
            cert_file: cert_file?,
            key_file: key_file?,
            gossip_key_file: gossip_key_file?,
        })
    }

    fn certificate_hosts(&mut self) -> Vec<String> {
        let texts = self.list("certificate-host");
        if texts.len() > MAX_CERTIFICATE_HOSTS {
            self.error("certificate-host", format!("at most {MAX_CERTIFICATE_HOSTS} names, found {}", texts.len()));
        }
        if !texts.is_empty() && self.settings.get("cert-file").is_some() {
            let problem = "cannot change a cert-file; issue that again with kvnode make-credentials --host";
            self.error("certificate-host", problem.to_owned());
        }

        let mut hosts = Vec::new();
        for text in texts {
            match parse_certificate_host(&text) {
                Ok(host) => hosts.push(host),
                Err(problem) => self.error("certificate-host", problem),
            }
        }
        hosts
    }

    fn client_dir(&mut self) -> Option<PathBuf> {
        let dir = self.text("client-dir")?;
        if self.settings.get("ca-file").is_some() || self.settings.get("tokens-file").is_some() {
            let problem = "cannot be used with ca-file or tokens-file; use kvnode make-credentials --client-dir";
            self.error("client-dir", problem.to_owned());
        }
        Some(dir.into())
    }

    fn api_certificate(&mut self) -> Option<ApiCertificate> {
        match (self.text("api-cert-file"), self.text("api-key-file")) {
            (Some(cert), Some(key)) => return Some(ApiCertificate { cert_file: cert.into(), key_file: key.into() }),
            (Some(_), None) => self.error("api-key-file", "required together with api-cert-file".to_owned()),
            (None, Some(_)) => self.error("api-cert-file", "required together with api-key-file".to_owned()),
            (None, None) => {}
        }
        None
    }

    fn authentication(&mut self, addresses: &Addresses) -> Authentication {
        let choices = [("tokens", Authentication::Tokens), ("off", Authentication::Off)];
        let mode = self.choice("authentication", &choices);
        if mode == Authentication::Off && !addresses.listen_api.ip().is_loopback() {
            self.error("authentication", "off is accepted only while listen-api is a loopback address".to_owned());
        }
        mode
    }

    fn join(&mut self) -> Vec<String> {
        let texts = self.list("join");
        if texts.len() > MAX_JOIN_ADDRESSES {
            self.error("join", format!("at most {MAX_JOIN_ADDRESSES} addresses, found {}", texts.len()));
        }
        texts.iter().filter_map(|text| parse_seed(text).map_err(|problem| self.error("join", problem)).ok()).collect()
    }

    fn bootstrap(&mut self) -> Vec<NodeName> {
        let texts = self.list("bootstrap");
        let mut names = Vec::new();
        for text in texts {
            match text.parse::<NodeName>() {
                Ok(name) if names.contains(&name) => self.error("bootstrap", format!("{name} is named twice")),
                Ok(name) => names.push(name),
                Err(error) => self.error("bootstrap", error.to_string()),
            }
        }
        names
    }

    fn trusted_proxies(&mut self) -> Vec<(IpAddr, u8)> {
        let texts = self.list("trusted-proxy");
        if texts.len() > MAX_PROXIES {
            self.error("trusted-proxy", format!("at most {MAX_PROXIES} networks, found {}", texts.len()));
        }
        let mut networks = Vec::new();
        for text in texts {
            match parse_network(&text) {
                Ok(network) => networks.push(network),
                Err(problem) => self.error("trusted-proxy", problem),
            }
        }
        networks
    }

    fn replicas(&mut self) -> Option<u8> {
        self.settings.get("replicas")?;
        u8::try_from(self.number("replicas", NumberRule { default: 3, min: 1, max: MAX_REPLICAS as u64 })).ok()
    }

    fn partitions(&mut self) -> u32 {
        self.value("partitions", 256, |text| match text.parse::<u32>() {
            Ok(count) if count.is_power_of_two() && count <= Partitioner::MAX_COUNT => Ok(count),
            _ => Err(format!("expected a power of two from 1 to {}, found {text:?}", Partitioner::MAX_COUNT)),
        })
    }

    fn worker_threads(&mut self) -> usize {
        let count = self.number("worker-threads", NumberRule { default: 0, min: 0, max: 256 });
        usize::try_from(count).unwrap_or(0)
    }

    fn disk_floor_percent(&mut self) -> u8 {
        const DEFAULT: u8 = 5;
        let percent = self.number("disk-floor", NumberRule { default: u64::from(DEFAULT), min: 0, max: 50 });
        u8::try_from(percent).unwrap_or(DEFAULT)
    }

    fn storage(&mut self) -> StorageSettings {
        let engines =
            [("sled", StorageEngine::Sled), ("fjall", StorageEngine::Fjall), ("memory", StorageEngine::Memory)];
        StorageSettings {
            engine: self.choice("storage-engine", &engines),
            cache_bytes: self.cache_bytes(),
            disk_floor_percent: self.disk_floor_percent(),
            hint_bytes: self.bytes("hint-size", NumberRule { default: GIB, min: 0, max: TIB }),
            hint_age: self.duration("hint-age", Duration::from_secs(3 * 3600)),
        }
    }

    fn cache_bytes(&mut self) -> Option<u64> {
        self.settings.get("cache-size")?;
        Some(self.bytes("cache-size", NumberRule { default: 64 * MIB, min: MIB, max: TIB }))
    }

    fn limits(&mut self) -> Limits {
        let to_usize = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        Limits {
            max_value_bytes: to_usize(self.bytes("max-value-size", NumberRule { default: MIB, min: 1, max: MIB })),
            max_connections: to_usize(
                self.number("max-connections", NumberRule { default: 4096, min: 1, max: 65_536 }),
            ),
            max_in_flight: to_usize(self.number("max-in-flight", NumberRule { default: 1024, min: 1, max: 65_536 })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&'static str, &str)]) -> RawSettings {
        let mut settings = RawSettings::default();
        for (name, text) in pairs {
            settings.set(name, text.split(',').map(str::to_owned).collect(), SettingLocation::Flag((*name).to_owned()));
        }
        settings
    }

    fn errors(pairs: &[(&'static str, &str)]) -> String {
        match parse(&settings(pairs), Vec::new()) {
            Ok(config) => format!("accepted: {config:?}"),
            Err(errors) => errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
        }
    }

    #[test]
    fn only_data_dir_is_required() {
        let config = parse(&settings(&[("data-dir", "d")]), Vec::new()).expect("good");
        assert_eq!(config.addresses.listen_api, "127.0.0.1:8080".parse().expect("address"));
        assert_eq!((config.replicas, config.partitions, config.join.len()), (None, 256, 0));
        assert_eq!(config.credentials, None);
    }

    #[test]
    fn all_invalid_settings_are_reported() {
        let found = errors(&[
            ("name", "A1"),
            ("listen-api", "8080"),
            ("advertise-peer", "0.0.0.0:1"),
            ("join", "x:y,127.0.0.1:7946"),
            ("bootstrap", "a,a"),
            ("replicas", "8"),
            ("partitions", "100"),
            ("ca-file", "ca.pem"),
            ("trusted-proxy", "lb,10.0.9.1/24"),
            ("cache-size", "64MB"),
            ("hint-age", "3"),
            ("log-format", "xml"),
        ]);
        insta::assert_snapshot!(found, @r#"
        missing: data-dir: required: the directory that holds the store
        --listen-api: expected an IP address and a port such as 127.0.0.1:8080, found "8080"
        --advertise-peer: 0.0.0.0:1 cannot be reached by others; name an address of this host
        missing: cert-file: required together with ca-file, cert-file, key-file and gossip-key-file
        missing: key-file: required together with ca-file, cert-file, key-file and gossip-key-file
        missing: gossip-key-file: required together with ca-file, cert-file, key-file and gossip-key-file
        --join: expected a host, or host:port such as 127.0.2.1:7946, found "x:y"
        --name: node name may hold only a-z, 0-9 and '-', and must start and end with a letter or digit; found 'A' at position 0
        --trusted-proxy: expected an address or a network such as 10.0.9.0/24, found "lb"
        --trusted-proxy: 10.0.9.1 is an address within a network of 24 bits; name the network's own
        --bootstrap: a is named twice
        --replicas: expected a whole number from 1 to 7, found "8"
        --partitions: expected a power of two from 1 to 4096, found "100"
        --cache-size: expected a size such as 64MiB (units B, KiB, MiB, GiB), found "64MB"
        --hint-age: expected a duration such as 500ms, 2s or 1h30m (units ms, s, m, h, d), found "3"
        --log-format: expected human or json, found "xml"
        "#);
    }

    #[test]
    fn certificate_hosts_are_spelled_as_in_a_certificate() {
        let given = [("data-dir", "d"), ("certificate-host", "KV,my_kv.example.com.,*.shop.test,[fd00:0::1]")];
        let config = parse(&settings(&given), Vec::new()).expect("good");
        assert_eq!(config.certificate_hosts, ["kv", "my_kv.example.com", "*.shop.test", "fd00::1"]);

        for wrong in ["kv:8080", "https://kv", "a..b", "10.0.0", "-kv", "*", "bücher"] {
            let found = errors(&[("data-dir", "d"), ("certificate-host", wrong)]);
            assert!(found.starts_with("--certificate-host: expected a DNS name"), "{found}");
        }
    }

    #[test]
    fn settings_for_generated_credentials_conflict_with_given_files() {
        let found = errors(&[("data-dir", "d"), ("certificate-host", "kv"), ("cert-file", "node.pem")]);
        assert!(found.contains("--certificate-host: cannot change a cert-file"), "{found}");
        let found = errors(&[("data-dir", "d"), ("client-dir", "c"), ("tokens-file", "tokens")]);
        assert!(found.starts_with("--client-dir: cannot be used with"), "{found}");
    }

    #[test]
    fn listeners_accept_a_bare_port_and_localhost() {
        let listeners = |advertised| {
            let given = [
                ("data-dir", "d"),
                ("listen-api", "localhost:1"),
                ("listen-peer", ":2"),
                ("listen-gossip", ":3"),
                ("advertise-address", advertised),
            ];
            let addresses = parse(&settings(&given), Vec::new()).expect("good").addresses;
            [addresses.listen_api, addresses.listen_peer, addresses.listen_gossip].map(|address| address.to_string())
        };
        assert_eq!(listeners("10.0.0.1"), ["127.0.0.1:1", "0.0.0.0:2", "0.0.0.0:3"]);
        assert_eq!(listeners("fd00::1"), ["127.0.0.1:1", "[::]:2", "[::]:3"]);

        for wrong in [":", "::1", ":65536", "localhost", "kv:8080"] {
            assert!(
                errors(&[("data-dir", "d"), ("listen-api", wrong)]).starts_with("--listen-api: expected"),
                "{wrong}"
            );
        }
        let open = errors(&[("data-dir", "d"), ("authentication", "off"), ("listen-api", ":8080")]);
        assert!(open.starts_with("--authentication"), "{open}");
    }

    #[test]
    fn authentication_is_off_on_loopback_only() {
        assert!(errors(&[("data-dir", "d"), ("authentication", "off")]).starts_with("accepted"));
        let found = errors(&[("data-dir", "d"), ("authentication", "off"), ("listen-api", "10.0.0.1:8080")]);
        assert_eq!(found, "--authentication: off is accepted only while listen-api is a loopback address");
    }

    #[test]
    fn advertise_address_takes_the_port_of_each_listener() {
        let given = [
            ("data-dir", "d"),
            ("listen-peer", "[::]:1"),
            ("advertise-address", "fd00::1"),
            ("advertise-api", "10.0.0.1:2"),
        ];
        let addresses = parse(&settings(&given), Vec::new()).expect("good").addresses;
        let advertised = [addresses.advertise_api, addresses.advertise_peer, addresses.advertise_gossip];
        assert_eq!(advertised.map(|address| address.to_string()), ["10.0.0.1:2", "[fd00::1]:1", "[fd00::1]:7947"]);
    }
}
