//! One hung node does not fail the Rust client of a single URL.
//!
//! The URL is a name for all nodes, or a load balancer that picks a node for each connection and checks none.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use kvclient::{Client, Config, Event, Options, PutOptions};
use kvnode::api::tokens::Role;
use kvnode::runtime::tasks::Tasks;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};

use crate::cluster::ProcessCluster;

const LEASE: Duration = Duration::from_secs(6);

fn node_addresses(cluster: &ProcessCluster) -> [SocketAddr; 3] {
    [0, 1, 2].map(|index| cluster.nodes[index].address(8080).parse().expect("an address"))
}

/// Every node's certificate has the name `localhost`.
fn client_of_name(cluster: &ProcessCluster, addresses: &[SocketAddr]) -> Client {
    let url = format!("https://localhost:{}", addresses[0].port());
    let mut config = Config::new(vec![url], cluster.ca_pem(), Some(cluster.token(Role::Write).to_owned()));
    config.names = addresses.iter().map(|address| ("localhost".to_owned(), address.ip())).collect();
    Client::new(&config).expect("a client")
}

/// Forwards each connection to the next of the targets.
async fn balance(listener: TcpListener, targets: Arc<Mutex<VecDeque<SocketAddr>>>, tasks: Tasks) {
    while let Ok((mut client, _)) = listener.accept().await {
        let target = targets.lock()[0];
        targets.lock().rotate_left(1);
        tasks.spawn_to_end("connection", async move {
            if let Ok(mut node) = TcpStream::connect(target).await {
                drop(tokio::io::copy_bidirectional(&mut client, &mut node).await);
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_address_of_a_name_is_an_endpoint() {
    let mut cluster = ProcessCluster::start().await;
    let [holder, writer, reader, watcher] = [(); 4].map(|()| client_of_name(&cluster, &node_addresses(&cluster)));
    let mut lock = holder.try_lock(b"lock", b"", LEASE).await.expect("an attempt").expect("a free lock");
    cluster.pause(0);
    lock.renew().await.expect("a renewal");
    writer.put(b"k", "v".into(), &PutOptions::default()).await.expect("a put");
    assert!(reader.get(b"k", Options::default()).await.expect("a get").is_some());
    assert!(matches!(watcher.watch_key(b"k", true).next_event().await, Ok(Event::Put(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_through_a_load_balancer_use_new_connections() {
    let mut cluster = ProcessCluster::start().await;
    let [hung, healthy, _] = node_addresses(&cluster);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let [reader, writer] = [(); 2].map(|()| client_of_name(&cluster, &[listener.local_addr().expect("an address")]));
    let targets = Arc::new(Mutex::new(VecDeque::from([hung])));
    let tasks = Tasks::new();
    tasks.spawn_to_end("balancer", balance(listener, Arc::clone(&targets), tasks.clone()));
    try_join_all((0..16).map(|_| reader.get(b"k", Options::default()))).await.expect("many connections");
    cluster.pause(0);
    *targets.lock() = [hung, healthy].into();
    writer.put(b"k", "v".into(), &PutOptions::default()).await.expect("a put after a silent handshake");
    assert!(reader.get(b"k", Options::default()).await.expect("a get").is_some());
}
