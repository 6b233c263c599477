//! Consistent gets, puts and blocking queries in Consul's HTTP API, for Consul itself and for `kvctl consul-proxy`.
//!
//! Both are reached without TLS, as a client reaches the agent on its own machine.

use std::pin::{Pin, pin};

use bytes::Bytes;
use futures_util::future::{Either, select};
use http::{Method, Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use kvnode_runtime::clock;
use load::connection::{LoadFailure, LoadTarget};
use load::{LoadClient, LoadPlan};
use tokio::net::TcpStream;

use crate::clients::{BatchClient, to_load_failure, with_timeout};

/// Lets a blocking query arrive before the put that must wake it.
const PAUSE_BEFORE_PUT: std::time::Duration = std::time::Duration::from_millis(5);

pub(crate) struct ConsulClient {
    sender: SendRequest<Full<Bytes>>,
    driver: Pin<Box<http1::Connection<TokioIo<TcpStream>, Full<Bytes>>>>,
    target: LoadTarget,
}

impl ConsulClient {
    async fn send(&mut self, method: Method, key_and_query: &str, body: Bytes) -> Result<Response<Bytes>, LoadFailure> {
        let request = Request::builder()
            .method(method)
            .uri(format!("/v1/kv/{key_and_query}"))
            .header(header::HOST, "localhost")
            .header(header::AUTHORIZATION, self.target.authorization())
            .body(Full::new(body))
            .map_err(to_load_failure)?;
        let exchange = pin!(with_timeout(self.target.timeout, async {
            self.sender.ready().await.map_err(to_load_failure)?;
            let (head, body) = self.sender.send_request(request).await.map_err(to_load_failure)?.into_parts();
            Ok(Response::from_parts(head, body.collect().await.map_err(to_load_failure)?.to_bytes()))
        }));

        let Either::Left((response, _)) = select(exchange, &mut self.driver).await else {
            return Err(LoadFailure::Broken);
        };
        let response = response?;
        if response.status().is_success() { Ok(response) } else { Err(LoadFailure::Status(response.status().as_u16())) }
    }

    /// Reads a value, once its index is above `index`.
    async fn read(&mut self, key: &str, index: &str) -> Result<Response<Bytes>, LoadFailure> {
        self.send(Method::GET, &format!("{key}?raw&consistent&index={index}"), Bytes::new()).await
    }
}

impl LoadClient for ConsulClient {
    async fn open(target: &LoadTarget) -> Result<Self, LoadFailure> {
        let tcp = TcpStream::connect(target.address()).await.map_err(|_| LoadFailure::Connect)?;
        tcp.set_nodelay(true).map_err(to_load_failure)?;
        let (sender, driver) = http1::handshake(TokioIo::new(tcp)).await.map_err(to_load_failure)?;
        Ok(Self { sender, driver: Box::pin(driver), target: target.clone() })
    }

    async fn put(&mut self, key: &str, value: Bytes) -> Result<(), LoadFailure> {
        // Random flags make every put a change. The proxy would skip one that repeats a key's value.
        let response = self.send(Method::PUT, &format!("{key}?flags={}", rand::random::<u32>()), value).await?;
        if response.body().trim_ascii() == b"true" { Ok(()) } else { Err(LoadFailure::WrongValue) }
    }

    async fn get(&mut self, key: &str, length: usize) -> Result<(), LoadFailure> {
        if self.read(key, "0").await?.body().len() == length { Ok(()) } else { Err(LoadFailure::WrongValue) }
    }
}

impl BatchClient for ConsulClient {
    async fn put_all(&mut self, items: &[(String, Bytes)]) -> Result<(), LoadFailure> {
        for (key, value) in items {
            self.put(key, value.clone()).await?;
        }
        Ok(())
    }
}

/// Returns the nanoseconds from the start of each put until a query that blocks on the last endpoint has its value.
pub(crate) async fn time_wake_ups(targets: &[LoadTarget], plan: &LoadPlan) -> Result<Vec<u64>, LoadFailure> {
    let key = format!("wake/{:x}", plan.seed);
    let mut writer = ConsulClient::open(&targets[0]).await?;
    let mut reader = ConsulClient::open(&targets[targets.len() - 1]).await?;
    writer.put(&key, Bytes::new()).await?;
    let mut response = reader.read(&key, "0").await?;

    let begin = clock::monotonic_now() + plan.warmup;
    let mut latencies = Vec::new();
    while clock::monotonic_now() < begin + plan.duration {
        let index = response.headers().get("x-consul-index").ok_or(LoadFailure::WrongValue)?;
        let index = index.to_str().map_err(to_load_failure)?.to_owned();
        let value = Bytes::from(index.clone());
        let put = async {
            clock::sleep(PAUSE_BEFORE_PUT).await;
            let started = clock::monotonic_now();
            writer.put(&key, value.clone()).await.map(|()| started)
        };
        let query = async { reader.read(&key, &index).await.map(|response| (response, clock::monotonic_now())) };
        let (started, (woken, ended)) = tokio::try_join!(put, query)?;

        if *woken.body() != value {
            return Err(LoadFailure::WrongValue);
        }
        if started >= begin {
            latencies.push(u64::try_from((ended - started).as_nanos()).unwrap_or(u64::MAX));
        }
        response = woken;
    }
    Ok(latencies)
}
