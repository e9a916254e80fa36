//! Tests the binary when invoked as `etcdctl` or `etcdutl`.
//!
//! The expected results are those of etcd 3.7.1's programs.

use std::io::{Seek, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use super::{done, json};
use crate::client::process::unused_address;
use almadia_test_server::FakeMember;

/// Standard output, standard error and the exit code.
type ProcessOutput = (String, String, i32);

/// Runs a command line, including the program name, in `directory` and with no usable temporary directory.
fn run_in(directory: &Path, endpoints: &str, line: &str, input: &str) -> ProcessOutput {
    let mut stdin = tempfile::tempfile().unwrap();
    stdin.write_all(input.as_bytes()).unwrap();
    stdin.rewind().unwrap();
    let mut words = line.split(' ');
    let output = Command::new(env!("CARGO_BIN_EXE_almadia"))
        .arg0(words.next().unwrap())
        .args(words)
        .current_dir(directory)
        .env_clear()
        .env("ETCDCTL_ENDPOINTS", endpoints)
        .env("TMPDIR", directory.join("absent"))
        .stdin(stdin)
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        text(output.stdout),
        text(output.stderr),
        output.status.code().unwrap(),
    )
}

fn run(endpoints: &str, line: &str, input: &str) -> ProcessOutput {
    run_in(Path::new("/"), endpoints, line, input)
}

#[track_caller]
fn succeeds(member: &FakeMember, line: &str, input: &str) -> String {
    let (output, errors, code) = run(&member.address, line, input);
    assert_eq!((code, errors.as_str()), (0, ""), "{line}");
    output
}

/// Under the name `almadia`, a dash still means standard input.
#[test]
fn put_stores_values_verbatim() {
    let member = FakeMember::start();
    for (line, key, value) in [
        ("etcdctl put a -", "a", "-"),
        ("etcdctl put a -- -", "a", "-"),
        ("etcdctl put a", "a", "input"),
        ("etcdctl put server -- -name", "server", "-name"),
        ("etcdctl put a -- --prev-kv=false", "a", "--prev-kv=false"),
        ("almadia put a -", "a", "input"),
    ] {
        succeeds(&member, line, "input");
        assert_eq!(done(&member, &["get", key]), format!("{value}\n"), "{line}");
    }
    assert_eq!(run(&member.address, "etcdctl put a --version", "").2, 1);
}

/// An empty script is an error too.
#[test]
fn truncated_txn_script_is_not_sent() {
    for script in ["", "\n", "\nput a 50", "\nput a 5000\n", "\nput a 5000\n\n"] {
        let (output, errors, code) = run(&unused_address(), "etcdctl txn", script);
        assert!(errors.starts_with("Error: EOF"), "{script:?}: {errors}");
        assert_eq!((output.as_str(), code), ("", 3), "{script:?}");
    }
}

/// Each endpoint gets its own line, even when all of them fail.
#[test]
fn failed_endpoints_are_listed_on_standard_error() {
    let member = FakeMember::start();
    let down = unused_address();
    for (command, failure) in [
        ("endpoint health", format!("{down} is unhealthy: ")),
        (
            "endpoint hashkv",
            format!("Failed to get the hash of endpoint {down} "),
        ),
        (
            "endpoint status --command-timeout 2s",
            format!("Failed to get the status of endpoint {down} "),
        ),
        ("defrag", format!("Failed to defragment etcd member[{down}]")),
    ] {
        for (first, healthy) in [(&member.address, 1), (&down, 0)] {
            let (output, errors, code) = run(&format!("{first},{down}"), &format!("etcdctl {command}"), "");
            let failed = errors.lines().filter(|line| line.starts_with(&failure)).count();
            assert_eq!(
                (output.lines().count(), failed, code),
                (healthy, 2 - healthy, 1),
                "{command}: {errors}"
            );
        }
    }
    assert_eq!(run(&down, "etcdctl endpoint hashkv -w json", "").0, "null\n");
    let (output, errors, code) = run(&down, "etcdctl endpoint health -w json", "");
    assert_eq!(json(&output)[0]["health"], false);
    assert_eq!((errors.as_str(), code), ("Error: unhealthy cluster\n", 1));
}

/// Flags may precede their command, be repeated, and have `=true`. An endpoint may omit its host.
#[test]
fn accepts_etcdctl_flag_syntax() {
    let member = FakeMember::start();
    member.put("a", "1");
    member.put("ab", "2");
    let port = member.address.rsplit_once(':').unwrap().1;
    for flags in [
        "--prefix=true get a",
        "get a --prefix=false --prefix",
        "get a b --prefix=false",
        "-w json --limit 1 get a --prefix --limit=0 -w table",
        "--command-timeout=1s --command-timeout 1m get a --prefix",
        "--user= --password= get a --prefix",
        &format!("--endpoints=:{port} get a --prefix"),
    ] {
        for name in ["etcdctl", "almadia"] {
            let output = succeeds(&member, &format!("{name} {flags} -w simple"), "");
            assert_eq!(output, "a\n1\nab\n2\n", "{name} {flags}");
        }
    }
    assert_eq!(
        succeeds(&member, "etcdctl put a 3 --prev-kv=true", ""),
        "OK\na\n1\n"
    );
    assert_eq!(succeeds(&member, "etcdctl lock l echo a --ttl 30", ""), "a\n");
    assert_eq!(
        succeeds(&member, "almadia lock l echo a --ttl 30", ""),
        "a --ttl 30\n"
    );
}

/// The password precedes the value. A new password must be non-empty and match its confirmation.
#[test]
fn passwords_can_be_piped() {
    let member = FakeMember::start();
    for (input, error) in [
        ("\n\n", "empty password"),
        ("a\nb\n", "given passwords are different"),
    ] {
        let outcome = run(&member.address, "etcdctl user add root", input);
        assert_eq!(outcome, (String::new(), format!("Error: {error}\n"), 128));
    }
    succeeds(&member, "etcdctl user add root", "-secret\n-secret\n");
    assert_eq!(member.password("root"), "-secret");
    let (_, warning, _) = run(
        &member.address,
        "etcdctl user passwd root --interactive=false",
        " \n",
    );
    assert!(
        member.password("root").is_empty() && warning.contains("cannot log in"),
        "{warning}"
    );
    member.require_login("root", "-secret");
    succeeds(&member, "etcdctl --user root put a", "-secret\nvalue");
    assert_eq!(
        succeeds(&member, "etcdctl --user root --password -secret get a", ""),
        "a\nvalue\n"
    );
    assert_eq!(run(&member.address, "etcdctl --user root get a", "wrong\n").2, 1);
}

#[test]
fn errors_escape_control_characters() {
    for name in ["almadia", "etcdctl", "etcdutl"] {
        for words in [
            "snapshot status a\n\x1b[2Jb",
            "a\n\x1b[2Jb",
            "version -w a\n\x1b[2Jb",
        ] {
            let (_, errors, code) = run(":1", &format!("{name} {words}"), "");
            assert!(code != 0 && errors.contains(r"a\n\u{1b}[2Jb"), "{name}: {errors}");
            assert!(!errors.trim_end().contains(char::is_control), "{errors:?}");
        }
    }
    let (_, errors, _) = run("", "almadia server --config-file a\n\x1b[2Jb", "");
    assert!(errors.contains(r"a\n\u{1b}[2Jb"), "{errors}");
}
