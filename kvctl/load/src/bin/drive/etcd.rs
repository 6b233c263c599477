//! The benchmark's operations in etcd's gRPC protocol.
//!
//! The numbers of the fields are those of etcd's `rpc.proto` and `kv.proto`.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use load::LoadClient;
use load::connection::{LoadFailure, LoadTarget};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::clients::{BatchClient, CoordinationClient, Watch, to_load_failure, with_timeout};
use crate::protobuf::{
    bytes_fields, decode_integer_field, encode_bytes_field, encode_integer_field, first_bytes_field,
};

/// A gRPC message starts with a compression flag and a length of four bytes.
const GRPC_PREFIX_BYTES: usize = 5;
const UNCOMPRESSED: u8 = 0;

// Field numbers, named by message and field.
const PUT_KEY: u8 = 1;
const PUT_VALUE: u8 = 2;
const RANGE_KEY: u8 = 1;
const RANGE_END: u8 = 2;
const RANGE_LIMIT: u8 = 3;
const RANGE_KEYS_ONLY: u8 = 8;
const RANGE_RESPONSE_KVS: u8 = 2;
const KV_MOD_REVISION: u8 = 3;
const KV_VALUE: u8 = 5;
const COMPARE_TARGET: u8 = 2;
const COMPARE_KEY: u8 = 3;
const COMPARE_MOD_REVISION: u8 = 6;
const TXN_COMPARE: u8 = 1;
const TXN_SUCCESS: u8 = 2;
const REQUEST_OP_PUT: u8 = 2;
const TXN_RESPONSE_HEADER: u8 = 1;
const TXN_RESPONSE_SUCCEEDED: u8 = 2;
const HEADER_REVISION: u8 = 3;
const WATCH_CREATE: u8 = 1;
const WATCH_CREATE_KEY: u8 = 1;
const WATCH_RESPONSE_EVENTS: u8 = 11;
const EVENT_KV: u8 = 2;

/// A benchmark client for etcd. Reads are linearizable, which is etcd's default.
pub(crate) struct EtcdClient {
    sender: h2::client::SendRequest<Bytes>,
    connection: h2::client::Connection<TlsStream<TcpStream>>,
    timeout: Duration,
}

impl EtcdClient {
    /// The HTTP/2 window. It exceeds the largest response, so that flow control never blocks.
    const WINDOW: u32 = 8 << 20;

    /// Opens a gRPC stream and sends its first message. With `is_last`, that message also ends the request.
    fn start(&mut self, method: &str, message: &[u8], is_last: bool) -> Result<GrpcStream, LoadFailure> {
        let length = u32::try_from(message.len()).map_err(to_load_failure)?.to_be_bytes();

        let request = Request::post(format!("https://etcd/etcdserverpb.{method}"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let request = request.body(()).map_err(to_load_failure)?;
        let ends_after_headers = false;
        let (response, mut stream) = self.sender.send_request(request, ends_after_headers).map_err(to_load_failure)?;

        let frame = [&[UNCOMPRESSED], &length[..], message].concat();
        stream.send_data(frame.into(), is_last).map_err(to_load_failure)?;
        Ok((response, stream))
    }

    /// Polls the connection until `work` completes.
    async fn drive_until<T>(&mut self, work: impl Future<Output = Result<T, LoadFailure>>) -> Result<T, LoadFailure> {
        tokio::select! {
            biased;
            result = with_timeout(self.timeout, work) => result,
            _ = &mut self.connection => Err(LoadFailure::Broken),
        }
    }

    /// Makes a unary gRPC call, and returns the message of its response.
    async fn call(&mut self, method: &str, message: &[u8]) -> Result<Vec<u8>, LoadFailure> {
        let is_last_message = true;
        let (response, _stream) = self.start(method, message, is_last_message)?;
        let exchange = async {
            let mut body = response.await.map_err(to_load_failure)?.into_body();
            let mut bytes = Vec::new();
            while read_more(&mut body, &mut bytes).await? {}
            let trailers = body.trailers().await.map_err(to_load_failure)?.unwrap_or_default();
            let is_ok = trailers.get("grpc-status").is_some_and(|status| status == "0");
            if !is_ok {
                return Err(LoadFailure::Broken);
            }
            take_message(&mut bytes).ok_or(LoadFailure::Broken)
        };
        self.drive_until(exchange).await
    }
}

type GrpcStream = (h2::client::ResponseFuture, h2::SendStream<Bytes>);

/// Appends the next part of a body; false at its end.
async fn read_more(body: &mut h2::RecvStream, bytes: &mut Vec<u8>) -> Result<bool, LoadFailure> {
    let Some(data) = body.data().await.transpose().map_err(to_load_failure)? else { return Ok(false) };
    body.flow_control().release_capacity(data.len()).map_err(to_load_failure)?;
    bytes.extend_from_slice(&data);
    Ok(true)
}

/// Removes the first gRPC message, if it is complete.
fn take_message(bytes: &mut Vec<u8>) -> Option<Vec<u8>> {
    let length = u32::from_be_bytes(bytes.get(1..GRPC_PREFIX_BYTES)?.try_into().ok()?);
    let end = GRPC_PREFIX_BYTES + usize::try_from(length).ok()?;
    let message = bytes.get(GRPC_PREFIX_BYTES..end)?.to_vec();
    bytes.drain(..end);
    Some(message)
}

fn put_request(key: &str, value: &[u8]) -> Vec<u8> {
    [encode_bytes_field(PUT_KEY, key.as_bytes()), encode_bytes_field(PUT_VALUE, value)].concat()
}

/// The field of a transaction that puts a value if its comparisons hold.
fn put_on_success(key: &str, value: &[u8]) -> Vec<u8> {
    encode_bytes_field(TXN_SUCCESS, &encode_bytes_field(REQUEST_OP_PUT, &put_request(key, value)))
}

impl LoadClient for EtcdClient {
    async fn open(target: &LoadTarget) -> Result<Self, LoadFailure> {
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(Self::WINDOW).initial_connection_window_size(Self::WINDOW);
        let stream = with_timeout(target.timeout, target.connect(Some("h2"))).await?;
        let (sender, connection) = builder.handshake(stream).await.map_err(to_load_failure)?;
        Ok(Self { sender, connection, timeout: target.timeout })
    }

    async fn put(&mut self, key: &str, value: Bytes) -> Result<(), LoadFailure> {
        self.call("KV/Put", &put_request(key, &value)).await.map(drop)
    }

    async fn get(&mut self, key: &str, length: usize) -> Result<(), LoadFailure> {
        let response = self.call("KV/Range", &encode_bytes_field(RANGE_KEY, key.as_bytes())).await?;
        let value = first_bytes_field(&response, RANGE_RESPONSE_KVS).and_then(|pair| first_bytes_field(pair, KV_VALUE));
        value.filter(|value| value.len() == length).map(|_| ()).ok_or(LoadFailure::WrongValue)
    }
}

impl BatchClient for EtcdClient {
    async fn put_all(&mut self, items: &[(String, Bytes)]) -> Result<(), LoadFailure> {
        let on_success: Vec<_> = items.iter().map(|(key, value)| put_on_success(key, value)).collect();
        self.call("KV/Txn", &on_success.concat()).await.map(drop)
    }
}

impl CoordinationClient for EtcdClient {
    /// The revision of the key's last change.
    type Version = u64;
    type Watch = EtcdWatch;

    async fn list(&mut self, prefix: &str, limit: u64, with_values: bool) -> Result<usize, LoadFailure> {
        // UTF-8 never contains 0xFF, so every key with the prefix sorts before this end of the range.
        let end = [prefix.as_bytes(), &[0xFF]].concat();
        let keys_only = encode_integer_field(RANGE_KEYS_ONLY, u64::from(!with_values));
        let request = [
            encode_bytes_field(RANGE_KEY, prefix.as_bytes()),
            encode_bytes_field(RANGE_END, &end),
            encode_integer_field(RANGE_LIMIT, limit),
            keys_only,
        ]
        .concat();
        Ok(bytes_fields(&self.call("KV/Range", &request).await?, RANGE_RESPONSE_KVS).count())
    }

    async fn read(&mut self, key: &str) -> Result<(Bytes, u64), LoadFailure> {
        let response = self.call("KV/Range", &encode_bytes_field(RANGE_KEY, key.as_bytes())).await?;
        let pair = first_bytes_field(&response, RANGE_RESPONSE_KVS).ok_or(LoadFailure::WrongValue)?;
        Ok((
            Bytes::copy_from_slice(first_bytes_field(pair, KV_VALUE).unwrap_or_default()),
            decode_integer_field(pair, KV_MOD_REVISION),
        ))
    }

    /// Returns the new revision, or `None` if the key is not at the `expected` one.
    async fn swap(&mut self, key: &str, expected: Option<&u64>, value: Bytes) -> Result<Option<u64>, LoadFailure> {
        const TARGET_MOD_REVISION: u64 = 2;
        // The transaction puts the value if the key was last modified at the expected revision, which is 0 for an
        // absent key.
        let revision = encode_integer_field(COMPARE_MOD_REVISION, expected.copied().unwrap_or(0));
        let compare = [
            encode_integer_field(COMPARE_TARGET, TARGET_MOD_REVISION),
            encode_bytes_field(COMPARE_KEY, key.as_bytes()),
            revision,
        ]
        .concat();
        let request = [encode_bytes_field(TXN_COMPARE, &compare), put_on_success(key, &value)].concat();

        let response = self.call("KV/Txn", &request).await?;
        let header = first_bytes_field(&response, TXN_RESPONSE_HEADER).ok_or(LoadFailure::Broken)?;
        let succeeded = decode_integer_field(&response, TXN_RESPONSE_SUCCEEDED) == 1;
        Ok(succeeded.then(|| decode_integer_field(header, HEADER_REVISION)))
    }

    async fn watch(mut self, key: &str) -> Result<EtcdWatch, LoadFailure> {
        let request = encode_bytes_field(WATCH_CREATE, &encode_bytes_field(WATCH_CREATE_KEY, key.as_bytes()));
        let is_last_message = false;
        let (response, stream) = self.start("Watch/Watch", &request, is_last_message)?;
        let body = self.drive_until(async { response.await.map_err(to_load_failure) }).await?.into_body();
        let mut watch = EtcdWatch { client: self, body, bytes: Vec::new(), _stream: stream };
        // The first message confirms the watch.
        watch.message().await?;
        Ok(watch)
    }
}

pub(crate) struct EtcdWatch {
    client: EtcdClient,
    body: h2::RecvStream,
    bytes: Vec<u8>,
    /// The request stream, held because dropping it would end the watch.
    _stream: h2::SendStream<Bytes>,
}

impl EtcdWatch {
    async fn message(&mut self) -> Result<Vec<u8>, LoadFailure> {
        loop {
            if let Some(message) = take_message(&mut self.bytes) {
                return Ok(message);
            }
            let is_stream_open = self.client.drive_until(read_more(&mut self.body, &mut self.bytes)).await?;
            if !is_stream_open {
                return Err(LoadFailure::Broken);
            }
        }
    }
}

impl Watch for EtcdWatch {
    async fn wait_for_value(&mut self, value: &[u8]) -> Result<(), LoadFailure> {
        loop {
            let message = self.message().await?;
            let mut pairs =
                bytes_fields(&message, WATCH_RESPONSE_EVENTS).filter_map(|event| first_bytes_field(event, EVENT_KV));
            if pairs.any(|pair| first_bytes_field(pair, KV_VALUE) == Some(value)) {
                return Ok(());
            }
        }
    }
}
