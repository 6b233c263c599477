//! The code of docs/usage/rust-client.md.

use std::time::Duration;

use kvclient::{Client, Options, PutOptions};

pub(super) async fn run_all() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env()?;
    client.put(b"greeting", "hello".into(), &PutOptions::default()).await?;
    let greeting = client.get(b"greeting", Options::default()).await?;
    assert_eq!(greeting.map(|found| found.value), Some("hello".into()));

    client.update(b"tags", |old| Some([old.unwrap_or_default(), b"new,"].concat())).await?;
    let visits = client.increment(b"visits", 1, None, Options::default()).await?;
    assert_eq!(visits, 1);

    let mut scan = client.scan(b"config/");
    while let Some((key, value)) = scan.next_entry().await? {
        println!("{key:?} = {value:?}");
    }

    let mut config = client.mirror(b"config/").await?;
    while !config.values().contains_key(b"config/ready".as_slice()) {
        config.changed().await?;
    }

    let mut lock = client.lock(b"locks/report", b"worker-1", Duration::from_secs(15)).await?;
    let token = lock.fencing_token().to_owned();
    let outcome = lock.run(write_report(&token)).await;
    lock.release().await?;
    outcome?;
    Ok(())
}

async fn write_report(token: &str) {
    assert!(!token.is_empty());
}
