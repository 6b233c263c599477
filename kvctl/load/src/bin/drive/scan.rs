//! Prints all keys of a prefix and their values through `kvclient`, in the format of `etcdctl get`.
//!
//! It is the Rust client's part of the benchmark of whole tasks. The cluster comes from the client's usual variables.

use std::io::{BufWriter, Write};

use kvclient::Client;

use crate::Error;

pub(crate) async fn print_entries(prefix: &str) -> Result<(), Error> {
    let mut entries = Client::from_env()?.scan(prefix.as_bytes());
    let mut out = BufWriter::with_capacity(64 << 10, std::io::stdout());
    while let Some((key, value)) = entries.next_entry().await? {
        [&key[..], b"\n", &value, b"\n"].iter().try_for_each(|part| out.write_all(part))?;
    }
    Ok(out.flush()?)
}
