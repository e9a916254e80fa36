//! Tests the root password, backups, and the automatic restore of a self-managed cluster.
//!
//! `scripts/interop/backup.sh` uses a real S3 store.

use crate::deployment::{Deployment, PROGRAM, almadia_at, failed, succeeded};
use almadia_member::Phase;
use almadia_metrics::MetricsWriter;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Output};

fn run(deployment: &Deployment, line: &str) -> Output {
    deployment.almadia(&line.split(' ').chain(["--timeout=60s"]).collect::<Vec<_>>())
}

#[test]
fn root_password_blocks_anonymous_access_from_start() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "first\r\n").unwrap();
    let mut deployment =
        Deployment::planned_with(3, &["--root-password-file", file.path().to_str().unwrap()]);
    // These clients try from before the first listener is open.
    let early = deployment
        .cluster
        .client_urls()
        .into_iter()
        .map(|url| std::thread::spawn(|| almadia_at(&[url], &["get", "k", "--timeout=60s"])));
    let early: Vec<_> = early.collect();
    deployment.cluster.start_all().unwrap();
    for client in early {
        assert!(failed(&client.join().unwrap()).contains("user name is empty"));
    }
    let mut put = Command::new(PROGRAM);
    put.args([
        "put",
        "k",
        "v",
        "--user=root",
        "--timeout=60s",
        "--endpoints",
        &deployment.cluster.client_urls()[0],
    ]);
    succeeded(&put.env("ALMADIA_PASSWORD_FILE", file.path()).output().unwrap());

    // Neither a restart nor another file changes a cluster that has access control.
    std::fs::write(&file, "second").unwrap();
    deployment.cluster.kill_all();
    deployment.cluster.start_all().unwrap();
    succeeded(&run(&deployment, "get k --user=root:first"));
}

/// Starts a fake metrics endpoint that reports the next phase on each request.
fn member_in(phases: &'static [Phase]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for phase in phases {
            let (mut stream, mut metrics) = (listener.accept().unwrap().0, MetricsWriter::default());
            BufReader::new(&stream)
                .lines()
                .map(Result::unwrap)
                .find(String::is_empty);
            phase.write(&mut metrics);
            write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", metrics.into_text()).unwrap();
        }
    });
    url
}

#[test]
fn only_first_member_of_empty_cluster_restores_newest_backup() {
    let mut deployment = Deployment::planned(1);
    deployment.cluster.start_all().unwrap();
    let root = deployment.directory();
    let (place, data) = (root.join("backups").display().to_string(), root.join("restored"));
    for key in 0..3 {
        succeeded(&run(&deployment, &format!("put {key} v")));
        succeeded(&run(&deployment, &format!("backup create {place} --keep 2")));
    }
    assert_eq!(std::fs::read_dir(&place).unwrap().count(), 2);

    let restore = format!("backup restore {place} --data-dir {}", data.display());
    let in_set = |name, other| {
        let output = run(
            &deployment,
            &format!(
                "{restore} --name {name} --cluster-size 2 --metrics-pattern {}",
                member_in(other)
            ),
        );
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(in_set("a-1", &[]).contains("from the leader"));
    assert!(
        in_set("a-0", &[Phase::Starting, Phase::Admission, Phase::Member])
            .contains("the cluster already exists")
    );
    assert!(!data.exists());
    // The directory may be left by a killed restore of an earlier release, or belong to the operator.
    std::fs::create_dir_all(root.join("restored.restoring/.data")).unwrap();
    std::fs::write(root.join("restored.restoring/.data/half"), "").unwrap();
    assert!(in_set("a-0", &[Phase::Starting, Phase::Founding]).contains("with 3 keys"));
    assert!(root.join("restored.restoring/.data/half").exists());
    assert!(in_set("a-0", &[]).contains("has data"));
    assert!(failed(&run(&deployment, &restore)).contains("is not empty"));
}

fn start_with_variable(deployment: &mut Deployment, name: &str, value: &str) {
    for ordinal in 0..deployment.urls.len() {
        let mut command = deployment.cluster.command(ordinal);
        command.env(name, value);
        deployment.cluster.start_as(ordinal, command).unwrap();
    }
}

#[test]
fn root_password_variables_protect_new_store() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "s3cret\n").unwrap();
    for (members, name, value) in [
        (3, "ETCD_ROOT_PASSWORD", "s3cret"),
        (1, "ETCD_ROOT_PASSWORD_FILE", file.path().to_str().unwrap()),
    ] {
        let mut deployment = Deployment::planned(members);
        start_with_variable(&mut deployment, name, value);
        assert!(failed(&run(&deployment, "get k")).contains("user name is empty"));
        succeeded(&run(&deployment, "get k --user=root:s3cret --count-only"));
    }
}

#[tokio::test]
async fn root_password_variable_reports_existing_store_without_auth() {
    let mut deployment = Deployment::planned(1);
    deployment.cluster.start_all().unwrap();
    succeeded(&run(&deployment, "put k v"));
    deployment.cluster.kill_all();
    start_with_variable(&mut deployment, "ETCD_ROOT_PASSWORD", "s3cret");
    let log = deployment.says(0, "ETCD_ROOT_PASSWORD is set, but authentication is DISABLED");
    assert!(!log.await.contains("s3cret"));
    succeeded(&run(&deployment, "get k"));
}
