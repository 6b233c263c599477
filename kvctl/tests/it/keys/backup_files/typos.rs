//! Mistyped backup targets are refused before anything is written, while names that earlier releases accepted keep working.

use age::secrecy::ExposeSecret;

use super::{LocalTestCluster, file_names};

#[test]
fn mistyped_targets_are_refused_and_zst_implies_compression() {
    let local = LocalTestCluster::started();
    let before = file_names(&local, "");
    for (arguments, advice) in [
        ("list", "--list TARGET"),
        ("ls dir/", "--list TARGET"),
        ("verify file", "--dry-run"),
        ("dir/ shop/", "--prefix"),
        ("s3:/bucket/kv/", "s3://BUCKET"),
        ("S3:bucket --schedule daily", "s3://BUCKET"),
        ("s3//bucket", "s3://BUCKET"),
        ("--list s3:/bucket", "s3://BUCKET"),
        ("me@host:kv/", "another host"),
        ("~/kv/", "$HOME"),
        ("me@10.0.0.1:2030.jsonl", "another host"),
        ("kv.enc", "--encrypt-to"),
        ("kv.zst.age", "--encrypt-to"),
        ("kv.zst --resume", "omit --resume"),
        ("dir/ --identity key", "--encrypt-to"),
        ("--list dir/ --keep 1", "cannot be used with"),
    ] {
        let refused = local.exits(2, &format!("backup {arguments}"));
        assert!(refused.contains(advice), "{arguments}: {refused}");
    }
    assert_eq!(file_names(&local, ""), before);
    assert!(local.json(0, "cluster status")["last_backup"].is_null());
    for (target, start) in [("./list", &b"{"[..]), ("kv-12:30.jsonl", b"{"), ("kv.zst", b"\x28\xb5\x2f\xfd")] {
        local.succeeds(&format!("-q backup {target}"));
        assert!(std::fs::read(local.path(target)).unwrap().starts_with(start), "{target}");
    }
}

#[test]
fn unusual_names_of_unattended_jobs_give_a_backup_that_restores() {
    let local = LocalTestCluster::started();
    let key = age::pq::Identity::generate();
    std::fs::write(local.path("public"), key.to_public().to_string()).unwrap();
    std::fs::write(local.path("private"), key.to_string().expose_secret()).unwrap();
    local.succeeds("-q kv put key value");
    local.succeeds("-q backup ./save");
    for (target, options, warns) in [
        ("nightly.enc", "--encrypt-to public", false),
        ("nightly.gpg", "--encrypt-to public", true),
        ("nightly.jsonl.gz", "--compress", true),
        ("nightly.tar", "", true),
        ("archive.enc", "--keep 2", false),
        ("kv@2030-01-31T02:30.jsonl", "", false),
        ("save", "", false),
    ] {
        let output = local.exits(0, &format!("backup {target} {options}"));
        assert_eq!(output.contains("warning"), warns, "{target}: {output}");
        local.succeeds("-q kv delete key");
        local.succeeds(&format!("-q restore {target} -i private"));
        assert_eq!(local.succeeds("kv get key"), "value", "{target}");
    }
}
