//! Put, get and a batch of puts in RESP, the protocol of Redis.
//!
//! Redis takes part in the plain loads only: with asynchronous replicas, its other operations promise something else.

use std::time::Duration;

use bytes::Bytes;
use load::LoadClient;
use load::connection::{LoadFailure, LoadTarget};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::clients::{BatchClient, to_load_failure, with_timeout};

/// A benchmark client for Redis. Each write waits for one replica.
pub(crate) struct RedisClient {
    stream: BufReader<TlsStream<TcpStream>>,
    timeout: Duration,
}

impl RedisClient {
    /// Sends `commands` in one write. A command is a list of arguments, which RESP encodes as `*COUNT`, followed by
    /// `$LENGTH` and the bytes of each.
    async fn send(&mut self, commands: &[&[&[u8]]]) -> Result<(), LoadFailure> {
        let mut bytes = Vec::new();
        for args in commands {
            bytes.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
            for arg in *args {
                for part in [format!("${}\r\n", arg.len()).as_bytes(), arg, b"\r\n"] {
                    bytes.extend_from_slice(part);
                }
            }
        }
        self.stream.write_all(&bytes).await.map_err(to_load_failure)?;
        self.stream.flush().await.map_err(to_load_failure)
    }

    async fn expect(&mut self, one_of: &[&str]) -> Result<(), LoadFailure> {
        let mut line = String::new();
        with_timeout(self.timeout, async { self.stream.read_line(&mut line).await.map_err(to_load_failure) }).await?;
        if one_of.contains(&line.trim_end()) { Ok(()) } else { Err(LoadFailure::Broken) }
    }

    async fn write(&mut self, command: &[&[u8]]) -> Result<(), LoadFailure> {
        self.send(&[command, &[b"WAIT", b"1", b"0"]]).await?;
        self.expect(&["+OK"]).await?;
        self.expect(&[":1", ":2"]).await
    }
}

impl LoadClient for RedisClient {
    async fn open(target: &LoadTarget) -> Result<Self, LoadFailure> {
        Ok(Self { stream: BufReader::new(target.connect(None).await?), timeout: target.timeout })
    }

    async fn put(&mut self, key: &str, value: Bytes) -> Result<(), LoadFailure> {
        self.write(&[b"SET", key.as_bytes(), &value]).await
    }

    async fn get(&mut self, key: &str, length: usize) -> Result<(), LoadFailure> {
        self.send(&[&[b"GET", key.as_bytes()]]).await?;
        self.expect(&[&format!("${length}")]).await?;
        self.stream.read_exact(&mut vec![0; length + 2]).await.map(drop).map_err(to_load_failure)
    }
}

impl BatchClient for RedisClient {
    async fn put_all(&mut self, items: &[(String, Bytes)]) -> Result<(), LoadFailure> {
        let pairs = items.iter().flat_map(|(key, value)| [key.as_bytes(), value]);
        self.write(&std::iter::once(&b"MSET"[..]).chain(pairs).collect::<Vec<_>>()).await
    }
}
