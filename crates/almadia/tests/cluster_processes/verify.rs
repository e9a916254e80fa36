//! Tests the output of `verify` and `check` against three processes.
//!
//! Both commands must also detect failures.

use crate::deployment::{Deployment, PATIENCE, PROGRAM, STABLE_LEADER, almadia_at, succeeded};
use crate::self_managed::StatefulSet;
use almadia_test_support::skipped;
use serde_json::Value;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const FLAG: &str = "--enable-fault-injection";

/// The expected output; `#` stands for a number.
const LINES: &str = "\
TestPrimerasPruebas/T1:soloArranqueYparada .....
..... TestPrimerasPruebas/T1:soloArranqueYparada Superado
TestPrimerasPruebas/T2:ElegirPrimerLider .....
Probando lider en curso
..... TestPrimerasPruebas/T2:ElegirPrimerLider Superado
TestPrimerasPruebas/T3:FalloAnteriorElegirNuevoLider .....
Lider: #, mandato: #
Lider: #, mandato: #
..... TestPrimerasPruebas/T3:FalloAnteriorElegirNuevoLider Superado
TestPrimerasPruebas/T4:tresOperacionesComprometidasEstable .....
..... TestPrimerasPruebas/T4:tresOperacionesComprometidasEstable Superado
TestAcuerdosConFallos/T5:AcuerdoAPesarDeDesconexionesDeSeguidor_ .....
Desconecto a: 0
BIEN: 1
BIEN: 2
Reconectando 0
BIEN: 0
BIEN: 1
BIEN: 2
..... TestAcuerdosConFallos/T5:AcuerdoAPesarDeDesconexionesDeSeguidor_ Superado
TestAcuerdosConFallos/T5:SinAcuerdoPorFallos_ .....
Desconecto a: 0
Desconecto a: 2
El nodo 1 no tiene todas las entradas comprometidas
Reconectando 0
Reconectando 2
BIEN: 0
BIEN: 1
BIEN: 2
..... TestAcuerdosConFallos/T5:SinAcuerdoPorFallos_ Superado
TestAcuerdosConFallos/T5:SometerConcurrentementeOperaciones_ .....
BIEN: 0
BIEN: 1
BIEN: 2
..... TestAcuerdosConFallos/T5:SometerConcurrentementeOperaciones_ Superado
superadas: 7, omitidas: 0, falladas: 0
PASS
";

/// Replaces numbers in lines about leaders, which differ from run to run, by `#`.
fn without_numbers(text: &str) -> String {
    let line = |line: &str| match line.starts_with("Lider: ") {
        false => line.to_owned(),
        true => line
            .split(' ')
            .map(|word| match word.trim_end_matches(',').parse::<u64>() {
                Ok(_) if word.ends_with(',') => "#,",
                Ok(_) => "#",
                Err(_) => word,
            })
            .collect::<Vec<_>>()
            .join(" "),
    };
    text.lines().map(|each| line(each) + "\n").collect()
}

/// Runs all seven tests against a running cluster through one address. The suite must delete its keys afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_passes_with_expected_output() {
    let (deployment, _) = Deployment::of_three_with(&[FLAG]).await;
    let output = almadia_at(&deployment.urls[..1], &["verify"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    println!("{text}");
    assert_eq!(without_numbers(&text), LINES, "{}", deployment.log_tails());
    succeeded(&output);
    let terms: Vec<u64> = text
        .lines()
        .filter_map(|line| line.strip_prefix("Lider: ")?.rsplit(' ').next()?.parse().ok())
        .collect();
    assert!(terms.len() == 2 && terms[1] > terms[0], "{terms:?}");
    let left = succeeded(&deployment.almadia(&["get", "--prefix", "almadia-verify/"]));
    assert_eq!(left, "");
}

#[test]
fn verify_starts_and_stops_local_cluster() {
    let place = tempfile::tempdir().unwrap();
    let output = Command::new(PROGRAM)
        .args([
            "verify", "--local", "--lang", "en", "--only", "T1", "--only", "T2",
        ])
        .env("TMPDIR", place.path())
        .output()
        .unwrap();
    let expected = "\
TestPrimerasPruebas/T1:soloArranqueYparada .....
..... TestPrimerasPruebas/T1:soloArranqueYparada Passed
TestPrimerasPruebas/T2:ElegirPrimerLider .....
Looking for the current leader
..... TestPrimerasPruebas/T2:ElegirPrimerLider Passed
passed: 2, left out: 0, failed: 0
PASS
";
    assert_eq!(succeeded(&output), expected);
    assert_eq!(
        std::fs::read_dir(place.path()).unwrap().count(),
        0,
        "data is left behind"
    );
}

/// The suite's local members are killed, isolated, wiped, scaled and run out of disk space under write load.
#[test]
fn disruptive_verify_loses_no_writes_on_local_cluster() {
    let place = tempfile::tempdir().unwrap();
    let output = Command::new(PROGRAM)
        .args(["verify", "--local", "--disruptive", "--lang", "en", "-o", "json"])
        .args(["--only", "TestPerturbaciones"])
        .env("TMPDIR", place.path())
        .output()
        .unwrap();
    println!("{}", String::from_utf8_lossy(&output.stderr));
    let summary: Value = serde_json::from_str(&succeeded(&output)).unwrap();
    let tests = summary["tests"].as_array().unwrap();
    assert_eq!(tests.len(), 5, "{summary}");
    for test in tests {
        let reason = test["reason"].as_str().unwrap_or_default();
        // Some machines do not let users mount anything.
        if test["result"] == "left out" && reason.contains("no small disk can be made here") {
            skipped(&test["name"].to_string(), reason);
            continue;
        }
        assert_eq!(test["result"], "passed", "{summary}");
        let last = test["lines"].as_array().unwrap().iter().rev().nth(1).unwrap();
        let acknowledged = last
            .as_str()
            .unwrap()
            .strip_prefix("Acknowledged writes: ")
            .unwrap();
        let (count, rest) = acknowledged.split_once(';').unwrap();
        assert!(
            count.parse::<u64>().unwrap() > 0 && rest.starts_with(" lost: 0;"),
            "{last}"
        );
    }
    assert_eq!(
        std::fs::read_dir(place.path()).unwrap().count(),
        0,
        "data is left behind"
    );
}

/// A step without a configured command is skipped with the name of its flag. Commands receive the member name, and
/// their faults are repaired when the suite aborts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_skips_unconfigured_faults_and_repairs_injected_ones() {
    let (deployment, _) = Deployment::of_three().await;
    let place = tempfile::tempdir().unwrap();
    let recorded = place.path().join("told");
    let note = |word: &str| format!("echo {word} $MEMBER $ORDINAL >>{}", recorded.display());
    let output = deployment.almadia(&[
        "verify",
        "--disruptive",
        "--lang=en",
        "-o=json",
        "--only=P3",
        "--only=P4",
        "--only=P5",
        "--fill-command",
        &format!("{}; exit 3", note("fill")),
        "--free-command",
        &note("free"),
    ]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    let tests = summary["tests"].as_array().unwrap();
    for (test, flag) in tests.iter().zip(["--wipe-command", "--scale-command"]) {
        assert_eq!(test["result"], "left out", "{summary}");
        assert!(test["reason"].as_str().unwrap().contains(flag), "{summary}");
    }
    assert_eq!(tests[2]["result"], "failed", "{summary}");
    assert!(
        tests[2]["reason"]
            .as_str()
            .unwrap()
            .contains("exited with code 3"),
        "{summary}"
    );
    let recorded = std::fs::read_to_string(&recorded).unwrap();
    let lines: Vec<&str> = recorded.lines().collect();
    let [fill, free] = lines[..] else {
        panic!("{recorded}")
    };
    let member = fill.strip_prefix("fill ").unwrap();
    assert_eq!(free.strip_prefix("free "), Some(member), "{recorded}");
    let (name, ordinal) = member.split_once(' ').unwrap();
    assert_eq!(name, format!("almadia-{ordinal}"));
}

/// Operator commands kill, wipe and scale members of an existing cluster, which must end up healthy. The test simulates
/// the platform that the commands call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disruptive_verify_uses_operator_commands() {
    let mut set = StatefulSet::of(3, 5).await;
    let place = tempfile::tempdir().unwrap();
    let errand = place.path().join("errand");
    let asks = |what: &str| {
        let file = errand.display();
        let recorded = format!("echo {what} $ORDINAL$SIZE >{file}.new && mv {file}.new {file}");
        format!("--{what}-command={recorded} && while [ -e {file} ]; do sleep 0.02; done")
    };
    let mut suite = Command::new(PROGRAM)
        .args(["verify", "--disruptive", "--lang=en", "-o=json"])
        .args(["--only=P1", "--only=P3", "--only=P4"])
        .args(["kill", "start", "wipe", "scale"].map(asks))
        .args(["--endpoints", &set.deployment.urls[..3].join(",")])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (began, mut done) = (Instant::now(), Vec::new());
    while suite.try_wait().unwrap().is_none() {
        if let Ok(recorded) = std::fs::read_to_string(&errand) {
            set.does(&recorded).await;
            done.push(recorded.split(' ').next().unwrap().to_owned());
            std::fs::remove_file(&errand).unwrap();
        }
        assert!(began.elapsed() < 3 * PATIENCE, "{}", set.deployment.log_tails());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("{done:?} in {:?}", began.elapsed());
    let summary: Value = serde_json::from_str(&succeeded(&suite.wait_with_output().unwrap())).unwrap();
    let tests = summary["tests"].as_array().unwrap();
    let passed = tests.iter().filter(|test| test["result"] == "passed");
    assert_eq!((passed.count(), tests.len()), (3, 3), "{summary}");
    assert_eq!(done, ["kill", "start", "wipe", "scale", "scale"]);
}

/// After Ctrl-C during a partition, the suite must reconnect the members before it exits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_verify_heals_partition() {
    use std::io::{BufRead, BufReader, Read};
    let (deployment, _) = Deployment::of_three_with(&[FLAG]).await;
    let mut suite = Command::new(PROGRAM)
        .args([
            "verify",
            "--only",
            "SinAcuerdo",
            "--endpoints",
            &deployment.urls[1],
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(suite.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    assert!(
        lines.any(|line| line == "Desconecto a: 2"),
        "it did not get there"
    );
    let isolated = |count| {
        let text = succeeded(&almadia_at(
            &deployment.urls[1..2],
            &["fault", "status", "-o", "json"],
        ));
        let status: Value = serde_json::from_str(&text).unwrap();
        let members = status["members"].as_array().unwrap();
        let cut = members
            .iter()
            .filter(|member| member["cut_off_from"] == "all")
            .count();
        (cut == count).then_some(()).ok_or(text)
    };
    let deadline = Instant::now() + PATIENCE;
    while let Err(status) = isolated(2) {
        assert!(Instant::now() < deadline, "{status}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let sent = Command::new("kill")
        .args(["-INT", &suite.id().to_string()])
        .status();
    assert!(sent.unwrap().success());
    let mut complaint = String::new();
    suite
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut complaint)
        .unwrap();
    assert!(!suite.wait().unwrap().success());
    assert!(complaint.contains("interrupted"), "{complaint}");
    assert_eq!(lines.last().as_deref(), Some("FAIL"));
    isolated(0).unwrap();
    deployment.caught_up().await;
}

/// The remaining steps must pass. This is what `helm test` runs by default.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_skips_disruptive_steps_without_fault_injection() {
    let (deployment, leader) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    let output = deployment.almadia(&["verify", "-o", "json"]);
    let summary: Value = serde_json::from_str(&succeeded(&output)).unwrap();
    let results: Vec<&str> = summary["tests"]
        .as_array()
        .unwrap()
        .iter()
        .map(|test| test["result"].as_str().unwrap())
        .collect();
    let expected = [
        "passed", "passed", "left out", "passed", "left out", "left out", "passed",
    ];
    assert_eq!(results, expected, "{summary}");
    assert!(
        summary["tests"][2]["reason"].as_str().unwrap().contains(FLAG),
        "{summary}"
    );
    let progress = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        progress.contains("OMITIDA") && progress.ends_with("PASS\n"),
        "{progress}"
    );
    assert_eq!(
        deployment.leader_above(0).await,
        leader,
        "no member was disturbed"
    );
}

/// This includes tests that would isolate members. An unknown test name fails too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_fails_if_member_is_down() {
    let (mut deployment, leader) = Deployment::of_three().await;
    let dead = (leader.ordinal + 1) % 3;
    deployment.cluster.kill(&[dead]);
    let alive = &deployment.urls[leader.ordinal..=leader.ordinal];
    let output = almadia_at(alive, &["verify", "--only", "T1"]);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(
        text.ends_with("FAIL\n") && !text.contains("Superado") && text.contains("FALLO"),
        "{text}"
    );
    let cutting = almadia_at(alive, &["verify", "--only", "T3", "--lang", "en"]);
    let text = String::from_utf8_lossy(&cutting.stdout).into_owned();
    assert!(
        text.contains("T3:FalloAnteriorElegirNuevoLider LEFT OUT"),
        "{text}"
    );
    assert!(text.contains(FLAG) && text.ends_with("FAIL\n"), "{text}");
    let unanswered = almadia_at(&deployment.urls[dead..=dead], &["verify", "--timeout", "2s"]);
    assert_ne!(unanswered.status.code(), Some(0));
    assert_eq!(String::from_utf8_lossy(&unanswered.stdout), "FAIL\n");
    let unknown = almadia_at(alive, &["verify", "--only", "T9"]);
    assert_eq!(unknown.status.code(), Some(2));
}

/// Through one address, the check must finish in under 5 s with exactly the expected output.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_finishes_in_time_after_leader_kill() {
    let (mut deployment, leader) = Deployment::of_three().await;
    let follower = (leader.ordinal + 1) % 3;
    let one = deployment.urls[follower..=follower].to_vec();
    deployment.cluster.kill(&[leader.ordinal]);
    let began = Instant::now();
    let output = almadia_at(&one, &["check", "--lang", "es"]);
    let took = began.elapsed();
    let text = succeeded(&output);
    println!("{took:?}\n{text}");
    assert!(took < Duration::from_secs(5), "{took:?}");
    let now = deployment.leader_above(leader.term).await;
    let written = |line: &str| {
        let numbers = line.strip_prefix("-> Escritura OK: idx=").unwrap();
        let (index, rest) = numbers.split_once(", mandato=").unwrap();
        let (term, leader) = rest.split_once(", lider=").unwrap();
        let term: u64 = term.parse().unwrap();
        // A busy machine may have had another election since.
        assert!(term < now.term || leader == now.ordinal.to_string(), "{line}");
        (index.parse::<u64>().unwrap(), term)
    };
    let lines: Vec<&str> = text.lines().collect();
    let read = |value: &str| format!("-> Lectura OK: '{value}' == '{value}' (Esperado)");
    assert_eq!(lines.len(), 11, "{text}");
    assert_eq!(lines[0], "--- INICIO DE PRUEBAS DE CLIENTE ---");
    for number in 1..=3 {
        assert_eq!(lines[2 * number], read(&format!("valor_inicial_{number}")));
    }
    assert_eq!(lines[7], "PRUEBA DE SOBRESCRITURA");
    assert_eq!(lines[9], read("VALOR_ACTUALIZADO"));
    assert_eq!(lines[10], "--- TODAS LAS PRUEBAS COMPLETADAS CON ÉXITO ---");
    let places: Vec<(u64, u64)> = [1, 3, 5, 8].map(|at| written(lines[at])).to_vec();
    assert!(places.windows(2).all(|pair| pair[0].0 < pair[1].0), "{places:?}");
    assert!(places.iter().all(|(_, term)| *term > leader.term), "{places:?}");
}
