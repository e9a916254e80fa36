//! Tests the guarantees to clients of a healthy cluster.

use crate::deployment::{Deployment, PATIENCE, STABLE_LEADER, almadia_at, succeeded};
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_etcd::proto::etcdserverpb::{PutRequest, RangeRequest};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use tonic::Request;
use tonic::transport::Endpoint;

/// Also checks that there is one leader, and that each member logs its readiness.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_through_any_member_is_readable_on_all() {
    let (deployment, leader) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    for (ordinal, url) in deployment.urls.iter().enumerate() {
        let ready = format!("almadia almadia-{ordinal} is ready: clients {url}, ");
        deployment.says(ordinal, &ready).await;
    }
    let all = deployment.statuses().await;
    let leaders = all.iter().filter(|status| {
        status
            .header
            .as_ref()
            .is_some_and(|header| header.member_id == status.leader)
            && status.raft_term == leader.term
    });
    assert_eq!(leaders.count(), 1, "one leader in term {}", leader.term);
    let mut last_revision = 0;
    for writer in 0..3 {
        for reader in 0..3 {
            let (key, value) = (
                format!("k/{writer}/{reader}"),
                format!("from {writer} to {reader}"),
            );
            let revision = deployment.client(writer).await.put(&key, &value).await.unwrap();
            assert!(
                revision > last_revision,
                "revision {revision} after {last_revision}"
            );
            last_revision = revision;
            let pair = deployment
                .client(reader)
                .await
                .get(&key)
                .await
                .unwrap()
                .expect("just written");
            assert_eq!(
                (pair.value.as_ref(), pair.mod_revision),
                (value.as_bytes(), revision)
            );
        }
    }
}

/// One request returns the member ID, term, leader, commit index and applied index, via gRPC, the gateway or the CLI.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_member_reports_its_identity_and_position() {
    let (deployment, leader) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    deployment.client(0).await.put("k", "v").await.unwrap();
    deployment.caught_up().await;
    let all = deployment.statuses().await;
    let mut ids = Vec::new();
    for status in &all {
        assert_eq!((status.leader, status.raft_term), (leader.member, leader.term));
        assert!(
            status.raft_index >= 2 && status.raft_applied_index >= 2,
            "{status:?}"
        );
        // Tools that defragment take the difference between the sizes for garbage.
        assert!(
            status.db_size_in_use > 0 && status.db_size >= status.db_size_in_use,
            "{status:?}"
        );
        ids.push(status.header.as_ref().unwrap().member_id);
    }
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 3, "ids are distinct");
    let text = succeeded(&almadia_at(
        &deployment.urls[..1],
        &["status", "--cluster", "-o", "json"],
    ));
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    let members = json["members"].as_array().unwrap();
    assert_eq!(members.len(), 3, "{json}");
    for (member, (url, status)) in members.iter().zip(deployment.urls.iter().zip(&all)) {
        let by_gateway = post(url, "/v3/maintenance/status");
        let id = status.header.as_ref().unwrap().member_id;
        assert_eq!(member["id"], format!("{id:x}"), "{json}");
        assert_eq!(member["leader"], id == leader.member, "am I the leader? {json}");
        assert_eq!(member["leader_id"], format!("{:x}", leader.member), "{json}");
        assert_eq!(member["term"], leader.term, "{json}");
        assert!(member["committed"].as_u64() >= Some(2) && member["applied"].as_u64() >= Some(2));
        // The gateway writes 64-bit numbers as text, like etcd's.
        assert_eq!(by_gateway["header"]["member_id"], id.to_string(), "{by_gateway}");
        assert_eq!(by_gateway["leader"], leader.member.to_string(), "{by_gateway}");
        assert_eq!(by_gateway["raftTerm"], leader.term.to_string(), "{by_gateway}");
        for index in ["raftIndex", "raftAppliedIndex"] {
            let index: u64 = by_gateway[index].as_str().unwrap().parse().unwrap();
            assert!(index >= 2, "{by_gateway}");
        }
    }
}

/// Sends an empty object to the JSON gateway.
fn post(url: &str, path: &str) -> serde_json::Value {
    let authority = url.strip_prefix("http://").unwrap();
    let stream = std::net::TcpStream::connect(authority).unwrap();
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: {authority}\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{{}}"
    );
    let answer = said(stream, &request);
    let (from, to) = (answer.find('{').unwrap(), answer.rfind('}').unwrap());
    serde_json::from_str(&answer[from..=to]).unwrap()
}

/// Sends a raw request and reads the response until EOF.
fn said(mut stream: impl Read + Write, request: &str) -> String {
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// The position consists of the log index, term and leader, and is omitted by default.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_returns_log_position_on_request() {
    let (deployment, leader) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    let mut last_index = 0;
    for ordinal in 0..3 {
        let mut client = KvClient::new(deployment.client(ordinal).await.channel());
        let put = PutRequest {
            key: "k".into(),
            value: "v".into(),
            ..PutRequest::default()
        };
        let mut asking = Request::new(put.clone());
        asking
            .metadata_mut()
            .insert("almadia-position", "1".parse().unwrap());
        let answer = client.put(asking).await.unwrap();
        let text = |name| {
            answer
                .metadata()
                .get(name)
                .map(|value| value.to_str().unwrap().to_owned())
        };
        let index: u64 = text("almadia-log-index").expect("asked for").parse().unwrap();
        assert!(index > last_index, "log index {index} after {last_index}");
        last_index = index;
        assert_eq!(text("almadia-term"), Some(leader.term.to_string()));
        assert_eq!(text("almadia-leader"), Some(format!("{:x}", leader.member)));
        assert_eq!(
            text("almadia-leader-name"),
            Some(format!("almadia-{}", leader.ordinal))
        );
        let silent = client.put(put).await.unwrap();
        assert!(
            silent.metadata().get("almadia-log-index").is_none(),
            "without a request for it"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_serializable_reads_succeed_without_quorum() {
    let (mut deployment, leader) = Deployment::of_three().await;
    deployment
        .client(leader.ordinal)
        .await
        .put("k", "v")
        .await
        .unwrap();
    deployment.caught_up().await;
    let left = (leader.ordinal + 1) % 3;
    let others: Vec<usize> = (0..3).filter(|ordinal| *ordinal != left).collect();
    deployment.cluster.kill(&others);
    let mut client = KvClient::new(deployment.client(left).await.channel());
    let linearizable = RangeRequest {
        key: "k".into(),
        ..RangeRequest::default()
    };
    let stale = RangeRequest {
        serializable: true,
        ..linearizable.clone()
    };
    let answer = tokio::time::timeout(PATIENCE, client.range(linearizable))
        .await
        .expect("it gives up by itself");
    assert!(answer.is_err(), "alone, it cannot know what is new: {answer:?}");
    let answer = client.range(stale).await.unwrap().into_inner();
    assert_eq!(answer.kvs[0].value.as_ref(), b"v");
}

/// The logs of all members must be equal up to the commit index.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_compare_confirms_identical_logs() {
    let (mut deployment, leader) = Deployment::of_three().await;
    for number in 0..20 {
        deployment
            .client(number % 3)
            .await
            .put(&format!("k/{number}"), "v")
            .await
            .unwrap();
    }
    deployment.cluster.kill(&[leader.ordinal]);
    deployment.leader_above(leader.term).await;
    deployment
        .client((leader.ordinal + 1) % 3)
        .await
        .put("after", "v")
        .await
        .unwrap();
    deployment.cluster.start(leader.ordinal).unwrap();
    deployment.caught_up().await;
    let text = succeeded(&deployment.almadia(&["log", "--compare"]));
    for name in ["almadia-0", "almadia-1", "almadia-2"] {
        assert!(text.contains(name), "{text}");
    }
    let compared = succeeded(&deployment.almadia(&["log", "--compare", "-o", "json"]));
    let compared: serde_json::Value = serde_json::from_str(&compared).unwrap();
    assert_eq!(
        (&compared["same"], &compared["all_asked"]),
        (&true.into(), &true.into())
    );
    // The comparison must cover the whole log: the 21 puts and the entries of two leaders.
    let [from, to] = ["from", "to"].map(|place| compared[place].as_u64());
    assert!(from <= Some(2) && to >= Some(23), "{compared}");
    assert!(
        from.is_some() && compared["members"].as_array().map(Vec::len) == Some(3),
        "{compared}"
    );
}

/// Covers the CLI, other gRPC clients and HTTP. If no member listens on the socket, the error names its path.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unix_socket_is_served_alongside_tcp_port() {
    let mut deployment = Deployment::planned(1);
    let path = deployment.directory().join("a.sock");
    let socket = format!("unix://{}", path.display());
    let mut command = deployment.cluster.command(0);
    command.args([
        "--listen-client-urls",
        &format!("{},{socket}", deployment.urls[0]),
    ]);
    deployment.cluster.start_as(0, command).unwrap();
    deployment.leader_above(0).await;
    let by_socket = |words: &[&str]| almadia_at(std::slice::from_ref(&socket), words);
    succeeded(&by_socket(&["put", "color", "red"]));
    assert_eq!(succeeded(&by_socket(&["get", "color"])), "red\n");
    let by_port = deployment.client(0).await;
    assert_eq!(by_port.get("color").await.unwrap().unwrap().value, "red");

    let channel = Endpoint::from_shared(socket.clone()).unwrap().connect().await;
    let put = PutRequest {
        key: "color".into(),
        value: "blue".into(),
        ..PutRequest::default()
    };
    KvClient::new(channel.unwrap()).put(put).await.unwrap();
    assert_eq!(by_port.get("color").await.unwrap().unwrap().value, "blue");
    let request = "GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let answer = said(UnixStream::connect(&path).unwrap(), request);
    assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");

    let wrong = format!("{socket}.other");
    let refused = almadia_at(std::slice::from_ref(&wrong), &["get", "color", "--timeout", "1s"]);
    assert_eq!(refused.status.code(), Some(3), "no member was reached");
    let complaint = String::from_utf8_lossy(&refused.stderr);
    assert!(
        complaint.contains(&format!("{wrong}: No such file or directory")),
        "{complaint}"
    );
}

/// Runs the client commands against a real cluster, through one address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_works_through_single_follower() {
    let (deployment, leader) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    let follower = &deployment.urls[(leader.ordinal + 1) % 3..][..1];
    succeeded(&almadia_at(follower, &["put", "color", "red"]));
    assert_eq!(succeeded(&almadia_at(follower, &["get", "color"])), "red\n");
    assert_eq!(succeeded(&almadia_at(follower, &["del", "color"])), "1\n");
    let members = succeeded(&almadia_at(follower, &["members"]));
    assert!(
        (0..3).all(|ordinal| members.contains(&format!("almadia-{ordinal}"))),
        "{members}"
    );
    let check = succeeded(&almadia_at(follower, &["check", "--lang", "es"]));
    assert!(
        check.contains(&format!("lider={}", leader.ordinal)) && check.contains("CON ÉXITO"),
        "{check}"
    );
    deployment.all_serve().await;
}
