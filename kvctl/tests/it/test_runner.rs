//! The scripts that run the tests: a stopped test leaves no daemon, and no skip or deep test goes unnoticed.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::command::TestHome;
use crate::documents::{find_files, repository_root};

#[test]
fn runner_kills_detached_daemons_however_a_test_ends() {
    if !testkit::requires("python3") {
        return;
    }
    let home = TestHome::new();
    let program = home.path().join("debug/deps/it-0");
    std::fs::create_dir_all(home.path().join("debug/deps")).expect("a directory");
    let daemon = "setsid -f sh -c 'trap \"\" TERM; echo $$; exec sleep 600 >&-'";
    testkit::executable::write(&program, format!("#!/bin/sh\neval \"$1\"\necho $({daemon})\neval \"$2\"\n"));
    let cases = [
        ("", "exit 3", None, 3),
        ("", "sleep 600", Some(Signal::SIGTERM), 143),
        ("", "exec sleep 600", Some(Signal::SIGINT), 130),
        ("trap '' TERM", "sleep 600", Some(Signal::SIGTERM), 137),
    ];
    for (setup, ending, signal, code) in cases {
        let mut runner = Command::new(repository_root().join(".ci/runner.sh"));
        let mut runner = runner.arg(&program).args([setup, ending]).stdout(Stdio::piped()).spawn().expect("it starts");
        let line = BufReader::new(runner.stdout.take().expect("a pipe")).lines().next().expect("a line");
        let daemon: u32 = line.expect("text").parse().expect("a pid");
        if signal.is_some() {
            kill(Pid::from_raw(runner.id().cast_signed()), signal).expect("it runs");
        }
        assert_eq!(runner.wait().expect("it exits").code(), Some(code), "{setup} {ending}");
        assert!(!Path::new(&format!("/proc/{daemon}")).exists(), "{setup} {ending}");
    }
}

#[test]
fn summary_lists_hidden_skips_and_ci_refuses_them() {
    const NAME: &str = "test_runner::summary_lists_hidden_skips_and_ci_refuses_them";
    if std::env::var_os("KVSTORE_INNER_RUN").is_some() {
        return testkit::skip("from a test");
    }
    let cases =
        [("-u CI", "passed", "0 passed, 0 failed, 1 skipped"), ("CI=true", "FAILED", "0 passed, 1 failed, 0 skipped")];
    for (environment, result, counts) in cases {
        let script = format!("echo 'LEFT OUT: from a script'; env {environment} \"$0\" --exact {NAME} 2>/dev/null");
        let mut command = Command::new("bash");
        command.arg(repository_root().join(".ci/summary.sh")).args(["sh", "-c", &script]);
        command.arg(std::env::current_exe().expect("a path")).env("KVSTORE_INNER_RUN", "1");
        let output = command.output().expect("bash runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            text.contains(&format!("== summary\nLEFT OUT: from a script\nLEFT OUT: from a test\n{result}")),
            "{text}"
        );
        assert!(text.ends_with(&format!("Tests: {counts}\n")), "{text}");
        assert_eq!(output.status.success(), result == "passed");
    }
}

#[test]
fn ci_cache_replaces_its_own_entries_and_nothing_else() {
    let home = TestHome::new();
    let script = r#"
        mkdir -p clone/.ci clone/.cargo cache/kvstore-notes clone/target/debug/deps clone/target/debug/.fingerprint/kvctl-1
        touch cache/photo cache/kvstore-notes/todo clone/target/debug/deps/libserde.rlib
        cp "$0/.ci/cache.sh" clone/.ci && cd clone
        touch Cargo.toml .cargo/config.toml && cp "$0/rust-toolchain.toml" .
        for lock in old new; do echo $lock >Cargo.lock; sh .ci/cache.sh save; done
        rm -r target && sh .ci/cache.sh restore >/dev/null
        cd .. && ls cache | wc -l && find cache/photo cache/kvstore-notes/* clone/target/debug/*/* clone/target/debug/.f*"#;
    let mut shell = Command::new("sh");
    shell.args(["-euc", script]).arg(repository_root()).current_dir(home.path());
    let output = shell.env("KVSTORE_CI_CACHE", home.path().join("cache")).output().expect("sh runs");
    let kept = "3\ncache/photo\ncache/kvstore-notes/todo\nclone/target/debug/deps/libserde.rlib\nclone/target/debug/.fingerprint\n";
    assert_eq!(String::from_utf8_lossy(&output.stdout), kept, "{}", String::from_utf8_lossy(&output.stderr));
}

/// Without `--locked`, cargo may resolve crates that nobody has reviewed.
#[test]
fn builds_and_documented_installs_are_locked() {
    let mut files = vec![repository_root().join("Makefile"), repository_root().join("Dockerfile")];
    files.extend(["md", "sh", "yml"].into_iter().flat_map(|extension| find_files(&repository_root(), extension)));
    let mut found = 0;
    for path in files.iter().filter(|path| !path.ends_with("CHANGELOG.md")) {
        let text =
            std::fs::read_to_string(path).expect("a text file").replace("\\\n", " ").replace("$(CARGO)", "cargo");
        // Prose may name a command, but without arguments.
        let commands = ["build ", "install ", "zigbuild ", "test -", "run -", "bench -", "doc -", "clippy -"];
        for line in
            text.lines().filter(|line| commands.iter().any(|command| line.contains(&format!("cargo {command}"))))
        {
            assert!(line.contains("--locked"), "{}: {line}", path.display());
            found += 1;
        }
    }
    assert!(found > 15, "only {found} commands were found");
}

/// `.ci/deep.sh` derives a test's name from its file, so the test must be at the top level of that file.
#[test]
fn every_ignored_test_belongs_to_a_deep_part() {
    let attributes = |part| ["", ", full size"].map(|size| format!("#[ignore = \"deep: {part}{size}\"]"));
    let deep_parts = parts_with_paths().into_iter().map(|(part, _)| part).filter(|part| !part.starts_with("test"));
    let valid: Vec<_> = deep_parts.flat_map(attributes).collect();
    let mut found = 0;
    for path in find_files(&repository_root(), "rs") {
        let text = std::fs::read_to_string(&path).expect("a source file");
        for (line, next) in text.lines().zip(text.lines().skip(1)) {
            if line.trim_start().starts_with("#[ignore") {
                assert!(valid.iter().any(|attribute| attribute == line), "{}: {line}", path.display());
                assert!(next.contains("fn "), "{}: put {line} directly before the function", path.display());
                found += 1;
            }
        }
    }
    assert!(found > 50, "only {found} deep tests were found");
}

fn parts_with_paths() -> Vec<(String, Vec<String>)> {
    let table = std::fs::read_to_string(repository_root().join(".ci/parts.txt")).expect("the table");
    let parts = table.split("\n\n").skip(1).map(|part| {
        let (heading, paths) = part.split_once('\n').expect("a part has two lines");
        let name = heading.split(' ').next().unwrap_or_default();
        (name.to_owned(), paths.split_whitespace().map(str::to_owned).collect())
    });
    parts.collect()
}

#[test]
fn every_path_of_a_part_exists() {
    let parts = parts_with_paths();
    assert!(parts.len() > 30, "only {} parts were found", parts.len());
    for (part, paths) in parts {
        assert!(!paths.is_empty(), "{part} covers nothing");
        for path in paths {
            let path = repository_root().join(path);
            let siblings = std::fs::read_dir(path.parent().expect("a parent")).into_iter().flatten().flatten();
            let exists = path.exists() || siblings.into_iter().any(|entry| entry.path().with_extension("") == path);
            assert!(exists, ".ci/parts.txt: {part} covers {}, which does not exist", path.display());
        }
    }
}

#[test]
fn changed_files_select_the_parts_that_cover_them() {
    if !testkit::requires("git") {
        return;
    }
    let setup = r#"git init -q -b main . && mkdir -p .ci bin kvnode/src/storage && cp "$0"/.ci/changed.sh "$0"/.ci/parts.txt .ci &&
        printf '#!/bin/sh\necho "ran $*"\n' >bin/make && chmod +x bin/make && echo old >kvnode/src/storage/old.rs &&
        git add . && git -c user.name=test -c user.email=test@example.com commit -qm first"#;
    let cases = [
        ("true", ""),
        ("touch LICENSE", "test"),
        ("touch README.md", "test, test-deep PARTS=readme"),
        ("mkdir -p kvctl/mirrored && touch 'kvctl/mirrored/a b'", "test, test-rest"),
        (
            "mkdir -p kvctl/src/data && touch kvctl/src/data/mirror.rs",
            "test, test-rest, test-deep PARTS=resume commands upgrade mirror",
        ),
        (r#"echo '#[ignore = "deep: aws-commands"]' >new.rs"#, "test, test-deep PARTS=aws-commands"),
        (
            "git mv kvnode/src/storage/old.rs new.rs",
            "test, test-rest, test-deep PARTS=storage kvsim faults churn daemon upgrade",
        ),
    ];
    for (change, expected) in cases {
        let home = TestHome::new();
        let script = format!("{setup} && {change} && PATH=$PWD/bin:$PATH sh .ci/changed.sh main");
        let mut shell = Command::new("sh");
        let output =
            shell.args(["-c", &script]).arg(repository_root()).current_dir(home.path()).output().expect("sh runs");

        assert!(output.status.success(), "{change}: {output:?}");
        let printed = String::from_utf8_lossy(&output.stdout);
        let runs: Vec<_> = printed.lines().filter_map(|line| line.trim_end().strip_prefix("ran ")).collect();
        assert_eq!(runs.join(", "), expected, "{change}");
    }
}
