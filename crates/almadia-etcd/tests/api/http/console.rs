//! Tests the console's static files and data endpoints.

use super::client::{HttpResponse, StreamingResponse, ask, get, post};
use crate::server::TestServer;
use almadia_etcd::Config;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Returns the files that the page references.
async fn files(at: SocketAddr) -> Vec<String> {
    let page = get(at, "/").await.body;
    let named = |attribute: &str| -> Vec<String> {
        let parts = page.split(attribute).skip(1);
        let paths = parts.filter_map(|rest| rest.split('"').next());
        paths
            .filter(|path| path.starts_with("console/"))
            .map(|path| format!("/{path}"))
            .collect()
    };
    let mut files = named("href=\"");
    files.extend(named("src=\""));
    files
}

/// Asserts that the response forbids browsers to load external resources.
#[track_caller]
pub fn assert_guarded(answer: &HttpResponse) {
    let policy = answer.header("content-security-policy").expect("a policy");
    for part in [
        "default-src 'none'",
        "script-src 'self'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
    ] {
        assert!(policy.contains(part), "{policy}");
    }
    assert!(!policy.contains("unsafe"), "{policy}");
    assert_eq!(answer.header("x-content-type-options"), Some("nosniff"));
    assert_eq!(answer.header("referrer-policy"), Some("no-referrer"));
    assert_eq!(
        answer.header("access-control-allow-origin"),
        None,
        "pages of others read nothing here, whatever --cors says"
    );
}

#[tokio::test]
async fn serves_page_and_referenced_files() {
    let server = TestServer::new().await;
    let at = server.address;
    let page = get(at, "/").await;
    assert_eq!(
        (page.status, page.header("content-type")),
        (200, Some("text/html; charset=utf-8"))
    );
    assert_guarded(&page);
    let files = files(at).await;
    assert!(files.len() >= 6, "{files:?}");
    for path in files {
        let file = get(at, &path).await;
        let expected = match path.rsplit_once('.').expect("files have endings").1 {
            "js" => "text/javascript; charset=utf-8",
            "css" => "text/css; charset=utf-8",
            "svg" => "image/svg+xml",
            other => panic!("{path} is of a kind without a type: {other}"),
        };
        assert_eq!(
            (file.status, file.header("content-type")),
            (200, Some(expected)),
            "{path}"
        );
        assert_guarded(&file);
    }
    // Files that the scripts import are served too.
    for path in ["/console/line-chart.js", "/console/state.js", "/console/api.js"] {
        assert_eq!(get(at, path).await.status, 200, "{path}");
    }
    for path in [
        "/console",
        "/console/",
        "/console/none.js",
        "/index.html",
        "/console/../index.html",
        "/console/style",
    ] {
        assert_eq!(get(at, path).await.status, 404, "{path}");
    }
    for method in ["POST", "PUT", "DELETE"] {
        let answer = ask(at, method, "/", &[], "").await;
        assert_eq!(
            (answer.status, answer.header("allow")),
            (405, Some("GET")),
            "{method}"
        );
    }
}

#[tokio::test]
async fn files_are_revalidated_by_etag() {
    let server = TestServer::new().await;
    let at = server.address;
    let first = get(at, "/console/main.js").await;
    let tag = first.header("etag").expect("a tag").to_owned();
    assert_eq!(first.header("cache-control"), Some("no-cache"));
    assert_eq!(first.header("vary"), Some("Accept-Encoding"));
    assert_ne!(
        get(at, "/console/live.js").await.header("etag"),
        Some(tag.as_str())
    );
    for known in [
        tag.clone(),
        format!("W/{tag}"),
        format!("\"other\", {tag}"),
        "*".to_owned(),
    ] {
        let again = ask(at, "GET", "/console/main.js", &[("If-None-Match", &known)], "").await;
        assert_eq!((again.status, again.body.as_str()), (304, ""), "{known}");
        assert_eq!(again.header("etag"), Some(tag.as_str()));
    }
    let other = ask(
        at,
        "GET",
        "/console/main.js",
        &[("If-None-Match", "\"other\"")],
        "",
    )
    .await;
    assert_eq!((other.status, other.body), (200, first.body));
}

#[tokio::test]
async fn files_are_gzipped_if_accepted() {
    let server = TestServer::new().await;
    let path = "/console/line-chart.js";
    let plain = get(server.address, path).await;
    assert_eq!(plain.header("content-encoding"), None);
    let mut talk =
        StreamingResponse::begin(server.address, "GET", path, &[("Accept-Encoding", "gzip")], "").await;
    let encoding = talk.headers.iter().find(|(name, _)| name == "content-encoding");
    assert_eq!(encoding.map(|(_, value)| value.as_str()), Some("gzip"));
    let mut packed = Vec::new();
    while let Some(piece) = talk.piece().await {
        packed.extend(piece);
    }
    assert!(packed.len() * 2 < plain.body.len(), "{} bytes", packed.len());
    let mut unpacked = String::new();
    std::io::Read::read_to_string(
        &mut flate2::read::GzDecoder::new(packed.as_slice()),
        &mut unpacked,
    )
    .expect("it is gzip");
    assert_eq!(unpacked, plain.body);
}

/// Covers `--enable-console=false`.
#[tokio::test]
async fn console_can_be_disabled() {
    let server = TestServer::with(Config {
        console: false,
        ..Config::default()
    })
    .await;
    for path in [
        "/",
        "/console/main.js",
        "/console/stream",
        "/console/watchers",
        "/console/slow",
    ] {
        assert_eq!(get(server.address, path).await.status, 404, "{path}");
    }
    assert_eq!(get(server.address, "/health").await.status, 200);
}

/// An incremental reader of server-sent events.
struct SseReader {
    talk: StreamingResponse,
    text: String,
}

impl SseReader {
    async fn begin(at: SocketAddr, headers: &[(&str, &str)]) -> Self {
        let talk = StreamingResponse::begin(at, "GET", "/console/stream", headers, "").await;
        Self {
            talk,
            text: String::new(),
        }
    }

    /// Returns the next event's name and data; `None` when the stream has ended.
    async fn next(&mut self) -> Option<(String, Value)> {
        loop {
            if let Some((event, rest)) = self.text.split_once("\n\n") {
                let (name, data) = event.split_once('\n').expect("a name and data");
                let name = name.strip_prefix("event: ").expect("a name").to_owned();
                let data = data.strip_prefix("data: ").expect("data");
                let data = serde_json::from_str(data).expect("JSON");
                self.text = rest.to_owned();
                return Some((name, data));
            }
            let piece = self.talk.piece().await?;
            self.text.push_str(std::str::from_utf8(&piece).expect("text"));
        }
    }

    async fn look(&mut self) -> Value {
        loop {
            let (name, data) = self.next().await.expect("the stream goes on");
            if name == "look" {
                return data;
            }
        }
    }
}

#[tokio::test]
async fn stream_reports_cluster_state() {
    let server = TestServer::new().await;
    post(server.address, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
    let mut events = SseReader::begin(server.address, &[]).await;
    let kind = events
        .talk
        .headers
        .iter()
        .find(|(name, _)| name == "content-type");
    assert_eq!(kind.map(|(_, value)| value.as_str()), Some("text/event-stream"));
    let (name, welcome) = events.next().await.expect("a welcome");
    assert_eq!(
        (name.as_str(), &welcome["member"]),
        ("welcome", &json!("8e9e05c52164694d"))
    );
    let look = events.look().await;
    let members = look["members"].as_array().expect("members");
    assert_eq!(members.len(), 2);
    assert_eq!(members[0]["name"], "almadia-0");
    assert_eq!(
        (&members[0]["report"]["role"], &members[0]["report"]["term"]),
        (&json!("leader"), &json!(3))
    );
    let report = &members[0]["report"];
    assert_eq!(
        (&report["cut_from"], &report["isolated"], &report["hears_leader"]),
        (&json!(["7"]), &json!(false), &json!(true))
    );
    assert_eq!(members[1]["report"], Value::Null, "it has never answered");
    assert_eq!(look["served"]["writes"], 1);
    assert!(look["read_us"].is_u64(), "a read was confirmed: {look}");
    assert_eq!(look["events"][0]["kind"], "leader");
    // Each subscriber receives an event once; later subscribers receive it again.
    assert_eq!(events.look().await["events"], json!([]));
    let mut later = SseReader::begin(server.address, &[]).await;
    let (_, welcome) = later.next().await.expect("a welcome");
    assert_eq!(welcome["events"][0]["kind"], "leader");
    drop((events, later));
    server.stop().await;
}

/// Latencies cover only the last few seconds, and are absent if there were no requests.
#[tokio::test]
async fn stream_reports_request_latency() {
    let server = TestServer::new().await;
    let at = server.address;
    let mut events = SseReader::begin(at, &[]).await;
    let nothing = json!({"read": null, "write": null});
    assert_eq!(events.look().await["served"]["latency"], nothing);
    for _ in 0..3 {
        post(at, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
    }
    let told = async {
        loop {
            let latency = events.look().await["served"]["latency"].clone();
            if latency["write"]["count"] == 3 {
                return latency;
            }
        }
    };
    let latency = tokio::time::timeout(Duration::from_secs(10), told)
        .await
        .expect("the writes are seen");
    let [half, nearly_all] =
        ["p50_us", "p99_us"].map(|name| latency["write"][name].as_f64().expect("a time"));
    assert!(0.0 < half && half <= nearly_all && nearly_all < 10e6, "{latency}");
    assert_eq!(latency["read"], Value::Null, "nothing was read");
}

#[tokio::test]
async fn slow_requests_are_listed_with_time_breakdown() {
    let server = TestServer::with(Config {
        slow_request_threshold: Some(Duration::ZERO),
        ..Config::default()
    })
    .await;
    let at = server.address;
    for _ in 0..60 {
        post(at, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
    }
    post(at, "/v3/kv/range", r#"{"key":"Zm9v"}"#).await;
    // A request ends when its response was read, which may be a moment after the client has it.
    let told = async {
        loop {
            let told = get(at, "/console/slow").await;
            if told.json()["recent"][0]["method"] == "etcdserverpb.KV/Range" {
                return told;
            }
        }
    };
    let told = tokio::time::timeout(Duration::from_secs(10), told)
        .await
        .expect("it is told");
    assert_guarded(&told);
    assert_eq!(told.header("cache-control"), Some("no-store"));
    let told = told.json();
    assert_eq!(told["threshold_ms"], 0.0);
    let counted: u64 = told["counts"]
        .as_array()
        .expect("counts")
        .iter()
        .filter_map(|one| one["count"].as_u64())
        .sum();
    assert_eq!(counted, 61);
    let recent = told["recent"].as_array().expect("requests");
    assert_eq!(recent.len(), 50, "bounded");
    let put = &recent[1];
    assert_eq!(
        (&put["method"], &put["key"]),
        (&json!("etcdserverpb.KV/Put"), &json!("foo"))
    );
    let parts = put["parts_us"].as_object().expect("parts");
    let sum: u64 = parts.values().filter_map(Value::as_u64).sum();
    let took = put["took_us"].as_u64().expect("a time");
    // Each part is rounded down to whole microseconds.
    assert!(sum <= took && took - sum <= parts.len() as u64, "{put}");
    assert_eq!(parts.len(), almadia_etcd::slow::PARTS.len());
    assert!(put["words"].as_str().is_some_and(|words| !words.is_empty()));
}

#[tokio::test]
async fn slow_log_is_disabled_without_threshold() {
    let server = TestServer::with(Config {
        slow_request_threshold: None,
        ..Config::default()
    })
    .await;
    post(server.address, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
    let told = get(server.address, "/console/slow").await.json();
    assert_eq!(
        (&told["threshold_ms"], &told["recent"]),
        (&Value::Null, &json!([]))
    );
}

/// All subscribers share one cluster monitor, which starts with the first subscriber and stops with the last.
#[tokio::test]
async fn monitor_runs_only_while_subscribed() {
    let server = TestServer::new().await;
    let counts = server.backend.monitors.clone();
    get(server.address, "/").await;
    assert_eq!(counts.open.load(Ordering::SeqCst), 0);
    let mut viewers = Vec::new();
    for _ in 0..3 {
        let mut viewer = SseReader::begin(server.address, &[]).await;
        viewer.look().await;
        viewers.push(viewer);
    }
    assert_eq!(counts.open.load(Ordering::SeqCst), 1);
    drop(viewers);
    let gone = async {
        while counts.open.load(Ordering::SeqCst) > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), gone)
        .await
        .expect("the cluster monitor ends with the last viewer");
    let looks = counts.looks.load(Ordering::SeqCst);
    // A later subscriber gets a new one.
    SseReader::begin(server.address, &[]).await.look().await;
    assert!(counts.looks.load(Ordering::SeqCst) > looks);
}

#[tokio::test]
async fn subscriber_count_is_limited() {
    let server = TestServer::new().await;
    let mut viewers = Vec::new();
    let refused = loop {
        let viewer = SseReader::begin(server.address, &[]).await;
        if viewer.talk.status != 200 {
            break viewer.talk.status;
        }
        viewers.push(viewer);
    };
    assert_eq!((refused, viewers.len()), (429, 16));
    // Existing subscribers are still served, and a disconnect frees a slot.
    viewers.last_mut().expect("there are some").look().await;
    viewers.pop();
    let freed = async {
        while SseReader::begin(server.address, &[]).await.talk.status != 200 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), freed)
        .await
        .expect("a place is free again");
}

#[tokio::test]
async fn stream_ends_on_shutdown() {
    let server = TestServer::new().await;
    let mut events = SseReader::begin(server.address, &[]).await;
    events.look().await;
    let reading = async { while events.next().await.is_some() {} };
    tokio::time::timeout(Duration::from_secs(10), async {
        tokio::join!(server.stop(), reading)
    })
    .await
    .expect("the server does not wait for subscribers");
}

/// Enables auth with root, a user that may read one key, and another user with the root role; returns their tokens.
pub async fn enable_auth(at: SocketAddr) -> [String; 3] {
    for (path, body) in [
        ("auth/user/add", r#"{"name":"root","password":"r"}"#),
        ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("auth/role/add", r#"{"name":"reader"}"#),
        (
            "auth/role/grant",
            r#"{"name":"reader","perm":{"permType":"READ","key":"Zm9v"}}"#,
        ),
        ("auth/user/add", r#"{"name":"ann","password":"a"}"#),
        ("auth/user/grant", r#"{"user":"ann","role":"reader"}"#),
        ("auth/user/add", r#"{"name":"bob","password":"b"}"#),
        ("auth/user/grant", r#"{"user":"bob","role":"root"}"#),
        ("auth/enable", "{}"),
    ] {
        let answer = post(at, &format!("/v3/{path}"), body).await;
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
    }
    let mut tokens = Vec::new();
    for body in [
        r#"{"name":"root","password":"r"}"#,
        r#"{"name":"ann","password":"a"}"#,
        r#"{"name":"bob","password":"b"}"#,
    ] {
        let answer = post(at, "/v3/auth/authenticate", body).await;
        let token = answer.json()["token"].as_str().expect("a token").to_owned();
        tokens.push(token);
    }
    tokens.try_into().expect("three users")
}

#[tokio::test]
async fn console_data_requires_root_when_auth_is_enabled() {
    let server = TestServer::new().await;
    let at = server.address;
    let [root, ann, bob] = enable_auth(at).await;
    assert_eq!(get(at, "/").await.status, 200, "files are everybody's");
    for path in ["/console/stream", "/console/watchers", "/console/slow"] {
        let nobody = get(at, path).await;
        assert_eq!(nobody.status, 400, "no user: {nobody:?}");
        assert_guarded(&nobody);
        let forged = ask(at, "GET", path, &[("Authorization", "forged")], "").await;
        assert_eq!(forged.status, 401, "{forged:?}");
        let other = ask(at, "GET", path, &[("Authorization", &ann)], "").await;
        assert_eq!(other.status, 403, "{other:?}");
    }
    let allowed = ask(at, "GET", "/console/watchers", &[("Authorization", &root)], "").await;
    assert_eq!(
        (allowed.status, allowed.json()),
        (200, json!({"live": 0, "ranges": []}))
    );
    let mut events = SseReader::begin(at, &[("Authorization", &bob)]).await;
    events.look().await;
    // The permission is checked for every message.
    let revoke = r#"{"name":"bob","role":"root"}"#;
    let revoked = ask(
        at,
        "POST",
        "/v3/auth/user/revoke",
        &[("Authorization", &root)],
        revoke,
    )
    .await;
    assert_eq!(revoked.status, 200, "{revoked:?}");
    let ended = async { while events.next().await.is_some() {} };
    tokio::time::timeout(Duration::from_secs(10), ended)
        .await
        .expect("the stream ends with the permission");
}

#[tokio::test]
async fn watchers_are_grouped_by_range() {
    let server = TestServer::new().await;
    let at = server.address;
    let mut watches = Vec::new();
    for create in [
        r#"{"create_request":{"key":"Zm9v"}}"#,
        r#"{"create_request":{"key":"Zm9v"}}"#,
        r#"{"create_request":{"key":"YQ==","range_end":"Yg=="}}"#,
        r#"{"create_request":{"key":"PHNjcmlwdD4=","range_end":"AA=="}}"#,
    ] {
        let mut watch = StreamingResponse::begin(at, "POST", "/v3/watch", &[], create).await;
        assert_eq!(watch.next().await["result"]["created"], true);
        watches.push(watch);
    }
    let expected = json!({"live": 4, "ranges": [
        {"key": "foo", "end": null, "watchers": 2},
        {"key": "<script>", "end": "", "watchers": 1},
        {"key": "a", "end": "b", "watchers": 1},
    ]});
    let shown = async {
        loop {
            let answer = get(at, "/console/watchers").await;
            assert_eq!(answer.header("content-type"), Some("application/json"));
            if answer.json() == expected {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), shown)
        .await
        .expect("all four are live");
}
