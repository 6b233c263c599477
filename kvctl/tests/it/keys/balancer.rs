//! A load balancer in front of one node that forwards only key requests, as the one in AWS does.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use super::LocalTestCluster;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum BalancerMode {
    Faithful,
    /// Drops the header with the cluster's id.
    HidesClusterId,
    /// Forwards the first write, and then closes its connection.
    LosesFirstWriteResponse,
    /// Refuses the first batch, but forwards it once the file of this name exists, and then deletes that file.
    DelaysFirstBatchUntil(&'static str),
}

#[derive(Clone)]
struct FakeBalancer {
    front: Arc<ServerConfig>,
    back: Arc<ClientConfig>,
    node: String,
    mode: BalancerMode,
    home: PathBuf,
}

/// Starts a load balancer and returns the kvctl flags to reach it.
pub(crate) fn start(local: &LocalTestCluster, mode: BalancerMode) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    let directory = local.path(&format!("balancer-{}", address.port()));
    let mut kvnode = Command::new(Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode"));
    kvnode.args("make-credentials --authority balancer-ca --name lb --host 127.0.0.1 --out".split(' '));
    assert!(kvnode.arg(&directory).current_dir(local.path("")).output().expect("kvnode runs").status.success());
    let (endpoints, ca, token) = local.credentials();
    std::fs::write(directory.join("backup-token"), token).expect("written");

    let provider = || Arc::new(rustls::crypto::ring::default_provider());
    let certificate = CertificateDer::from_pem_file(directory.join("node.pem")).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(directory.join("node.key")).expect("a key");
    let front = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().expect("TLS");
    let front = front.with_no_client_auth().with_single_cert(vec![certificate], key).expect("a key pair").into();
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&ca).expect("a certificate")).expect("a CA");
    let back = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().expect("TLS");
    let back = back.with_root_certificates(roots).with_no_client_auth().into();
    let mut balancer =
        FakeBalancer { front, back, node: endpoints[0].replace("https://", ""), mode, home: local.path("") };
    std::thread::spawn(move || listener.incoming().flatten().for_each(|socket| drop(balancer.serve(socket))));
    format!("--endpoint https://{address} --ca-file {0}/ca.pem --token-file {0}/backup-token", directory.display())
}

impl FakeBalancer {
    /// Serves one request.
    fn serve(&mut self, socket: TcpStream) -> io::Result<()> {
        let mut client = StreamOwned::new(ServerConnection::new(Arc::clone(&self.front)).expect("TLS"), socket);
        let mut reader = BufReader::new(&mut client);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let request = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\r\n");
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;

        if !request.contains(" /v1/kv") && !request.contains(" /v1/batch") {
            return client.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        }

        if let BalancerMode::DelaysFirstBatchUntil(name) = self.mode
            && request.contains(" /v1/batch")
        {
            self.mode = BalancerMode::Faithful;
            let (balancer, signal) = (self.clone(), self.home.join(name));
            std::thread::spawn(move || {
                testkit::wait::within(Duration::from_secs(300), name, || signal.exists());
                balancer.forward(&request, &body).and_then(|_| std::fs::remove_file(signal))
            });
            let problem = r#"{"type":"x","title":"held","status":403,"detail":"held","outcome":"unknown"}"#;
            let head = "HTTP/1.1 403 Forbidden\r\ncontent-type: application/problem+json\r\nconnection: close";
            return write!(client, "{head}\r\ncontent-length: {}\r\n\r\n{problem}", problem.len());
        }

        let mut response = self.forward(&request, &body)?;
        if self.mode == BalancerMode::LosesFirstWriteResponse && !request.starts_with("GET ") {
            self.mode = BalancerMode::Faithful;
            return Ok(());
        }
        if self.mode == BalancerMode::HidesClusterId {
            response = response.replace("kv-cluster:", "hidden:");
        }
        client.write_all(response.as_bytes())
    }

    fn forward(&self, request: &str, body: &[u8]) -> io::Result<String> {
        let socket = TcpStream::connect(&self.node)?;
        let connection = ClientConnection::new(Arc::clone(&self.back), socket.peer_addr()?.ip().into()).expect("TLS");
        let (mut node, mut response) = (StreamOwned::new(connection, socket), String::new());
        write!(node, "{request}\r\nconnection: close\r\n\r\n")?;
        node.write_all(body)?;
        // The node may close without a TLS alert. The client notices a response that is really incomplete.
        drop(node.read_to_string(&mut response));
        Ok(response)
    }
}
