//! Tests the client commands end to end against fake members.

use crate::client::process::{almadia, outcome, unused_address};
use almadia_test_server::{FakeBehavior, FakeMember};

/// Runs a failing command, and returns its one-line error and exit code.
fn complaint(endpoints: &[&str], words: &[&str]) -> (String, i32) {
    let output = almadia(endpoints, words);
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(text.lines().count(), 1, "one line, not: {text}");
    (text, output.status.code().unwrap())
}

#[test]
fn put_get_and_del_round_trip() {
    let member = FakeMember::start();
    let run = |words: &[&str]| outcome(&almadia(&[&member.address], words));
    assert_eq!(
        run(&["put", "color", "red"]),
        (
            "OK: revision 2, log index 17, term 3, leader almadia-1\n".to_owned(),
            0
        )
    );
    assert_eq!(run(&["get", "color"]), ("red\n".to_owned(), 0));
    assert_eq!(run(&["get", "--prefix", "", "--count"]), ("1\n".to_owned(), 0));
    assert!(
        run(&["put", "color", "blue", "--prev"])
            .0
            .ends_with("before: color\tred\n")
    );
    let (json, _) = run(&["get", "color", "-o", "json"]);
    assert!(
        json.contains(r#""key":"color""#) && json.contains(r#""value":"blue""#),
        "{json}"
    );
    assert_eq!(run(&["del", "color"]), ("1\n".to_owned(), 0));
    let (text, code) = complaint(&[&member.address], &["get", "color"]);
    assert!(code == 4 && text.contains("key 'color' not found"), "{text}");
}

/// The output must match exactly, including the ordinal of the leader's pod.
#[test]
fn check_prints_expected_output() {
    let member = FakeMember::start();
    let (text, code) = outcome(&almadia(&[&member.address], &["check", "--lang", "es"]));
    let expected = "\
--- INICIO DE PRUEBAS DE CLIENTE ---
-> Escritura OK: idx=17, mandato=3, lider=1
-> Lectura OK: 'valor_inicial_1' == 'valor_inicial_1' (Esperado)
-> Escritura OK: idx=18, mandato=3, lider=1
-> Lectura OK: 'valor_inicial_2' == 'valor_inicial_2' (Esperado)
-> Escritura OK: idx=19, mandato=3, lider=1
-> Lectura OK: 'valor_inicial_3' == 'valor_inicial_3' (Esperado)
PRUEBA DE SOBRESCRITURA
-> Escritura OK: idx=20, mandato=3, lider=1
-> Lectura OK: 'VALOR_ACTUALIZADO' == 'VALOR_ACTUALIZADO' (Esperado)
--- TODAS LAS PRUEBAS COMPLETADAS CON ÉXITO ---
";
    assert_eq!((text.as_str(), code), (expected, 0));
}

#[test]
fn failed_check_does_not_report_success() {
    let (text, code) = outcome(&almadia(
        &[&unused_address()],
        &["check", "--lang", "es", "--timeout", "300ms"],
    ));
    assert!(
        code != 0 && text.contains("ERROR") && !text.contains("ÉXITO"),
        "{text}"
    );
}

/// The client skips members that are down or have no leader, for writes too.
#[test]
fn client_fails_over_to_next_member() {
    let (down, leaderless) = (unused_address(), FakeMember::with(FakeBehavior::NoLeader));
    let serving = FakeMember::start();
    let endpoints = [
        down.as_str(),
        leaderless.address.as_str(),
        serving.address.as_str(),
    ];
    assert_eq!(outcome(&almadia(&endpoints, &["put", "a", "1"])).1, 0);
    assert_eq!(
        outcome(&almadia(&endpoints, &["get", "a"])),
        ("1\n".to_owned(), 0)
    );
    assert_eq!((leaderless.count("Put"), serving.count("Put")), (0, 1));
}

#[test]
fn write_with_unknown_outcome_is_reported_and_not_retried() {
    let (failing, serving) = (
        FakeMember::with(FakeBehavior::UnknownOutcome),
        FakeMember::start(),
    );
    let (text, code) = complaint(&[&failing.address, &serving.address], &["put", "a", "1"]);
    assert!(code == 5 && text.contains("unknown"), "{text}");
    assert_eq!((failing.count("Put"), serving.count("Put")), (1, 0));
}

#[test]
fn errors_are_one_line_with_exit_code() {
    let (text, code) = complaint(&[&unused_address()], &["get", "a", "--timeout", "200ms"]);
    assert!(
        code == 3 && text.contains("cannot reach the cluster") && text.contains("--endpoints"),
        "{text}"
    );
    // Each rejection takes 62 ms, plus the client's pauses: after three seconds a ninth attempt would be in flight.
    let leaderless = FakeMember::with(FakeBehavior::NoLeader);
    let (text, code) = complaint(&[&leaderless.address], &["put", "a", "1", "--timeout", "3s"]);
    assert!(
        code == 3 && text.contains("no leader") && text.contains("nothing was changed"),
        "{text}"
    );
    let serving = FakeMember::start();
    let (text, code) = complaint(&[&serving.address], &["compact", "99"]);
    assert!(code == 1 && text.contains("future revision"), "{text}");
    for words in [
        &["get", "b", "a"][..],
        &["del", "--prefix", ""],
        &["get", "a", "--endpoints", "x"],
        &["get", "a", "--frm"],
        &["put"],
        &["serve"],
        &["bench", "putt"],
    ] {
        let (text, code) = complaint(&[], words);
        assert_eq!(code, 2, "{text}");
    }
}

#[test]
fn completions_include_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let (script, code) = outcome(&almadia(&["127.0.0.1:1"], &["completions", shell]));
        assert!(
            code == 0 && script.contains("members") && script.contains("failover"),
            "{shell}"
        );
    }
}

/// Examples must keep their line breaks.
#[test]
fn help_is_wrapped_to_terminal_width() {
    let help = |words: &[&str]| {
        let (text, code) = outcome(&almadia(&["127.0.0.1:1"], words));
        assert_eq!(code, 0, "{text}");
        text
    };
    // The quoted phrases span a line break in the source, which the help must not keep.
    let lock = help(&["lock", "--help"]);
    assert!(lock.contains("you press Ctrl-C"), "{lock}");
    assert!(
        lock.contains("\n\nExamples:\n  almadia lock backup   ")
            && lock.contains("\n  almadia lock backup -- ./backup.sh"),
        "{lock}"
    );
    let restore = help(&["snapshot", "restore", "--help"]);
    assert!(restore.contains("is verified first"), "{restore}");
}
