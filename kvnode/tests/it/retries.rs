//! The retry rule of the Rust client: issue times, sessions, and attempts that arrive late.
//!
//! A scripted endpoint stands in for old nodes, clock jumps and a proxy that holds a request back.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvclient::{Changed, Client, Config, IssueTime, Options, Precondition, PutOptions, WriteError};
use kvnode::api::tokens::Role;
use kvnode::api::types::RingChangeRequest;
use kvnode::runtime::clock;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::bad_input::tls_stream;
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, next_address};
use super::rebalance::{await_stable_ring, names, request_ring_change};

const STALE: &str =
    r#"{"type":"urn:kvstore:error:stale-request","title":"","status":409,"detail":"","outcome":"unknown"}"#;

/// The status, `Kv-Time` and body of a response.
type Scripted<'a> = (u16, Option<u64>, &'a str);
const BAD_GATEWAY: Scripted<'static> = (502, None, "");

/// An endpoint that is silent except during [`ScriptedEndpoint::serve`].
struct ScriptedEndpoint {
    listener: TcpListener,
    tls: TlsAcceptor,
}

impl ScriptedEndpoint {
    /// Also returns a client that tries this endpoint first, and then the running nodes.
    async fn start(cluster: &ProcessCluster) -> (Self, Client) {
        let host = next_address();
        let dir = cluster.issue_certificate("scripted", host);
        let chain = vec![CertificateDer::from_pem_file(dir.join("cert.pem")).expect("a certificate")];
        let key = PrivateKeyDer::from_pem_file(dir.join("key.pem")).expect("a key");
        let tls = Arc::new(kvnode::api::connection::tls_config(chain, key).expect("a matching key")).into();
        let listener = TcpListener::bind((host, 0)).await.expect("a port");
        let mut endpoints = vec![format!("https://{}", listener.local_addr().expect("an address"))];
        endpoints
            .extend(cluster.running().iter().map(|index| format!("https://{}", cluster.nodes[*index].address(8080))));
        let config = Config::new(endpoints, cluster.ca_pem(), Some(cluster.token(Role::Write).to_owned()));
        (Self { listener, tls }, Client::new(&config).expect("a client"))
    }

    /// Sends these responses while `work` runs. Returns its result and the requests.
    async fn serve<T>(&self, script: &[Scripted<'_>], work: impl Future<Output = T>) -> (T, Vec<String>) {
        let respond = async {
            let mut requests = Vec::new();
            for (status, time, body) in script {
                let mut stream = self.tls.accept(self.listener.accept().await.expect("a client").0).await.expect("TLS");
                requests.push(read_message(&mut stream).await);
                let time = time.map(|time| format!("kv-time: {time}\r\n")).unwrap_or_default();
                let response = format!(
                    "HTTP/1.1 {status} \r\n{time}etag: \"1-a-0\"\r\nkv-version: 1\r\nkv-epoch: 1\r\n\
                     kv-acks: replicas=3/3; zones=3\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                stream.write_all(response.as_bytes()).await.expect("sent");
                stream.flush().await.expect("sent");
            }
            requests
        };
        let both = futures_util::future::join(Box::pin(work), Box::pin(respond));
        clock::until(clock::monotonic_now() + WAIT_TIMEOUT, both).await.expect("a request for each response")
    }
}

async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.expect("a head").into());
    }
    let mut body = vec![0; header(&head, "content-length").map_or(0, |text| text.parse().expect("a length"))];
    stream.read_exact(&mut body).await.expect("a body");
    head + &String::from_utf8_lossy(&body)
}

fn header<'a>(message: &'a str, name: &str) -> Option<&'a str> {
    message.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// Returns the issue times in thousands of seconds, so that the test's own duration does not matter. 0 means none.
fn issue_times(requests: &[String]) -> Vec<u64> {
    let thousands = |text: &str| text.parse::<u64>().expect("a time") / 1000;
    requests.iter().map(|request| header(request, "kv-issued").map_or(0, thousands)).collect()
}

async fn write(client: &Client, when: &Precondition) -> Result<Changed, WriteError> {
    Box::pin(client.compare_and_set(b"k", when, Some("v".into()), &PutOptions::default())).await
}

#[tokio::test]
async fn stale_write_takes_a_new_time_only_if_no_attempt_is_in_doubt() {
    let (endpoint, client) = ScriptedEndpoint::start(&ProcessCluster::prepare(3).await).await;
    // The first response is that of a load balancer that does not forward `/version`.
    let script = [(404, None, ""), (200, Some(1000), ""), (409, Some(2000), STALE), (201, Some(3000), "")];
    let (result, requests) = endpoint.serve(&script, write(&client, &Precondition::Absent)).await;
    assert!(matches!(result, Ok(Changed::Done(_))), "{result:?}");
    assert_eq!(issue_times(&requests), [0, 0, 1, 2]);
    assert!(header(&requests[3], "kv-session").is_some_and(|session| session.ends_with("-0:1")));

    let script = [BAD_GATEWAY, (409, Some(4000), STALE), (409, Some(4000), STALE)];
    let (result, requests) = endpoint.serve(&script, client.increment(b"k", 1, None, Options::default())).await;
    assert!(matches!(result, Err(WriteError::Unknown(_))), "{result:?}");
    assert_eq!(issue_times(&requests), [3, 3, 3]);
}

#[tokio::test]
async fn caller_supplied_key_gets_no_issue_time() {
    let (endpoint, client) = ScriptedEndpoint::start(&ProcessCluster::prepare(3).await).await;
    let script = [(200, Some(1000), ""), (201, Some(1000), ""), (201, Some(1000), "")];
    let work = async {
        write(&client, &Precondition::Absent).await.expect("written");
        client
            .put_if(b"k", Bytes::new(), &PutOptions::default(), &Precondition::Absent, Some("mine"))
            .await
            .expect("written");
    };
    let ((), requests) = endpoint.serve(&script, work).await;
    assert_eq!(issue_times(&requests), [0, 1, 0]);
    assert_eq!((header(&requests[2], "kv-operation"), header(&requests[2], "kv-session")), (Some("mine"), None));
}

#[tokio::test]
async fn lock_renewal_outlives_its_issue_time() {
    let (endpoint, client) = ScriptedEndpoint::start(&ProcessCluster::prepare(3).await).await;
    let stale = (409, Some(2000), STALE);
    let script = [(200, Some(1000), ""), (201, Some(1000), ""), BAD_GATEWAY, stale, stale, (200, Some(2000), "")];
    let work =
        async { client.try_lock(b"k", b"", Duration::from_secs(6)).await.expect("sent").expect("free").renew().await };
    let (renewed, requests) = endpoint.serve(&script, work).await;
    assert_eq!((renewed, issue_times(&requests)), (Ok(()), vec![0, 1, 1, 1, 1, 2]));
    assert_eq!(header(&requests[2], "kv-operation"), header(&requests[5], "kv-operation"));
}

#[tokio::test]
async fn batch_keeps_its_issue_time_unless_it_was_stale() {
    let (endpoint, client) = ScriptedEndpoint::start(&ProcessCluster::prepare(3).await).await;
    let request = r#"{"operations":[{"op":"delete","key":"k","if_match":"*","operation":"n"}]}"#;
    let (request, issued) = (serde_json::from_str(request).expect("a batch"), IssueTime::default());
    let stale = format!(r#"{{"results":[{{"key":"k","status":409,"problem":{STALE}}}]}}"#);
    let unknown = (200, Some(3000), r#"{"results":[{"key":"k","status":504}]}"#);
    let work = async {
        for _ in 0..3 {
            client.batch_issued(&request, Options::default(), &issued).await.expect("results");
        }
    };
    let ((), requests) =
        endpoint.serve(&[(200, Some(1000), ""), (200, Some(2000), &stale), unknown, unknown], work).await;
    assert_eq!(issue_times(&requests), [0, 1, 2, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_create_stays_refused_when_an_attempt_arrives_late() {
    let cluster = ProcessCluster::start().await;
    let (proxy, client) = ScriptedEndpoint::start(&cluster).await;
    write(&client.preferring(1), &Precondition::Absent).await.expect("created");
    let (result, held_back) = proxy.serve(&[BAD_GATEWAY], write(&client, &Precondition::Absent)).await;
    assert!(matches!(result, Ok(Changed::NotMet { .. })), "{result:?}");
    for _ in 0..10 {
        assert!(matches!(write(&client, &Precondition::Absent).await, Ok(Changed::NotMet { .. })));
    }
    client.delete(b"k", Options::default()).await.expect("deleted");
    let mut node = tls_stream(&cluster).await.expect("a connection");
    node.write_all(held_back[0].as_bytes()).await.expect("sent");
    node.flush().await.expect("sent");
    let response = read_message(&mut node).await;
    assert!(response.contains(r#""outcome":"unknown""#), "{response}");
    assert_eq!(client.get(b"k", Options::default()).await.expect("read"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_etag_fails_its_condition() {
    let cluster = ProcessCluster::start().await;
    // The client has to get its first time from the second endpoint.
    let (_silent, client) = ScriptedEndpoint::start(&cluster).await;
    let mut conditions = vec![Precondition::Absent];
    for index in 0..12 {
        let Changed::Done(receipt) = write(&client, &conditions[index]).await.expect("settled") else {
            panic!("refused")
        };
        conditions.push(Precondition::Is(receipt.etag));
    }
    let result = write(&client, &conditions[1]).await;
    assert!(matches!(result, Ok(Changed::NotMet { etag: Some(_) })), "{result:?}");
}

/// Creates a key like a client that sends no issue time. Returns the new ETag, or `None` if the key exists.
async fn create_untimed(client: &Client, name: &str) -> Option<String> {
    let options = super::workload::put_options();
    let result = client.put_if(b"busy", Bytes::new(), &options, &Precondition::Absent, Some(name)).await;
    match result.expect("a known outcome") {
        Changed::Done(receipt) => Some(receipt.etag),
        Changed::NotMet { .. } => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_of_a_busy_key_move_to_its_new_replicas() {
    let mut cluster = ProcessCluster::start().await;
    cluster.add_nodes(&["a", "b", "c"], 2);
    cluster.start_all();
    let (old, new) = (cluster.client(0), cluster.client(3));
    // More results than the key stores, and than the outcomes that its votes list.
    let began = clock::monotonic_now();
    let mut etags = Vec::new();
    for number in 0..100 {
        etags.push(create_untimed(&old, &format!("early-{number}")).await.expect("absent"));
        old.delete(b"busy", super::workload::options()).await.expect("deleted");
    }
    let grow = RingChangeRequest { add: names(&["a2", "b2", "c2"]), ..RingChangeRequest::default() };
    let leave = RingChangeRequest { remove: names(&["a1", "b1", "c1"]), ..RingChangeRequest::default() };
    for change in [grow, leave] {
        request_ring_change(&old, &change).await;
        await_stable_ring(&old).await;
    }
    await_stable_ring(&new).await;
    (0..3).for_each(|index| cluster.kill(index));
    let retried = create_untimed(&new, "early-0").await;
    let took = clock::monotonic_now() - began;
    assert!(took < Duration::from_secs(60), "the machine is too slow: after {took:?} a retry may count as new");
    assert_eq!(retried.as_ref(), Some(&etags[0]), "a retry gets its first result");
    assert_eq!(new.get(b"busy", Options::default()).await.expect("read"), None, "and is not applied again");
    assert!(create_untimed(&new, "late").await.is_some());
}
