//! Tests the console's key history, including deletions and deleted keys.

use super::client::{HttpResponse, ask, get, post};
use super::console::{assert_guarded, enable_auth};
use crate::server::TestServer;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// The history URL for the key `foo`.
const HISTORY: &str = "/console/history?key=Zm9v";

async fn put(at: SocketAddr, value: &str) {
    let answer = post(
        at,
        "/v3/kv/put",
        &format!(r#"{{"key":"Zm9v","value":"{value}"}}"#),
    )
    .await;
    assert_eq!(answer.status, 200, "{answer:?}");
}

async fn delete(at: SocketAddr) {
    let answer = post(at, "/v3/kv/deleterange", r#"{"key":"Zm9v"}"#).await;
    assert_eq!(answer.status, 200, "{answer:?}");
}

/// Formats each change as its revision and version, with `-` for a deletion.
fn changes(answer: &HttpResponse) -> Vec<String> {
    assert_eq!(answer.status, 200, "{answer:?}");
    let json = answer.json();
    let shown = |change: &Value| match change["deleted"].as_bool() {
        Some(true) => format!("{} -", change["revision"]),
        _ => format!("{} v{}", change["revision"], change["version"]),
    };
    json["changes"]
        .as_array()
        .expect("changes")
        .iter()
        .map(shown)
        .collect()
}

#[tokio::test]
async fn history_includes_deletions_and_creations() {
    let server = TestServer::new().await;
    let at = server.address;
    assert_eq!(
        get(at, HISTORY).await.json(),
        json!({"compacted": 0, "changes": [], "more": false})
    );
    put(at, "YQ==").await;
    put(at, "Yg==").await;
    delete(at).await;
    let gone = get(at, HISTORY).await;
    assert_guarded(&gone);
    assert_eq!(changes(&gone), ["4 -", "3 v2", "2 v1"]);
    put(at, "Yw==").await;
    let again = get(at, HISTORY).await;
    assert_eq!(changes(&again), ["5 v1", "4 -", "3 v2", "2 v1"]);
    let newest =
        json!({"revision": 5, "deleted": false, "version": 1, "lease": null, "bytes": 1, "value": "Yw"});
    assert_eq!(again.json()["changes"][0], newest);
    assert_eq!(
        again.json()["changes"][1],
        json!({"revision": 4, "deleted": true})
    );
    let compact = post(at, "/v3/kv/compaction", r#"{"revision":"3"}"#).await;
    assert_eq!(compact.status, 200, "{compact:?}");
    let left = get(at, HISTORY).await;
    assert_eq!(changes(&left), ["5 v1", "4 -", "3 v2"]);
    assert_eq!(left.json()["compacted"], 3);
}

#[tokio::test]
async fn long_history_is_paginated() {
    let server = TestServer::new().await;
    let at = server.address;
    for _ in 0..12 {
        put(at, "YQ==").await;
        delete(at).await;
    }
    let mut all = Vec::new();
    let mut path = HISTORY.to_owned();
    loop {
        let page = get(at, &path).await;
        let shown = changes(&page);
        assert!(shown.len() <= 10, "bounded: {shown:?}");
        all.extend(shown);
        let json = page.json();
        if json["more"] == false {
            break;
        }
        let last = json["changes"]
            .as_array()
            .expect("changes")
            .last()
            .expect("one")
            .clone();
        path = format!("{HISTORY}&below={}", last["revision"]);
    }
    let expected: Vec<String> = (2..26)
        .rev()
        .map(|revision| {
            if revision % 2 == 0 {
                format!("{revision} v1")
            } else {
                format!("{revision} -")
            }
        })
        .collect();
    assert_eq!(all, expected);
}

#[tokio::test]
async fn history_includes_time_author_and_previous_version() {
    let server = TestServer::new().await;
    let at = server.address;
    server.backend.begin_history(1000);
    for _ in 0..11 {
        put(at, "YQ==").await;
    }
    let page = get(at, HISTORY).await.json();
    let newest = &page["changes"][0];
    assert_eq!(newest["time_ms"], 1000);
    assert_eq!(newest["author"]["cause"], "request");
    assert!(
        newest["author"]["address"]
            .as_str()
            .unwrap()
            .starts_with("127.0.0.1:")
    );
    assert_eq!(page["changes"][9]["revision"], 3);
    assert_eq!(page["next"]["revision"], 2);
}

#[tokio::test]
async fn history_requires_read_permission() {
    let server = TestServer::new().await;
    let at = server.address;
    put(at, "YQ==").await;
    for wrong in [
        "/console/history",
        "/console/history?key=%",
        "/console/history?key=Zm9v&below=x",
    ] {
        let answer = get(at, wrong).await;
        assert_eq!(answer.status, 400, "{wrong}: {answer:?}");
        assert_guarded(&answer);
    }
    // Ann may only read foo, and does not have the role root.
    let [root, ann, _] = enable_auth(at).await;
    let nobody = get(at, HISTORY).await;
    assert_eq!(nobody.status, 400, "no user: {nobody:?}");
    let hers = ask(at, "GET", HISTORY, &[("Authorization", &ann)], "").await;
    assert_eq!(changes(&hers), ["2 v1"]);
    let other = "/console/history?key=Zm9vZA";
    let refused = ask(at, "GET", other, &[("Authorization", &ann)], "").await;
    assert_eq!(refused.status, 403, "{refused:?}");
    let all = ask(at, "GET", other, &[("Authorization", &root)], "").await;
    assert_eq!(changes(&all), [""; 0]);
}

#[tokio::test]
async fn recent_changes_are_paged_without_gaps() {
    let server = TestServer::new().await;
    let at = server.address;
    for _ in 0..20 {
        put(at, "dg==").await;
        delete(at).await;
    }
    for (deleted, step) in [(false, 1), (true, 2)] {
        let (mut below, mut revisions) = (Some(i64::MAX), Vec::new());
        while let Some(revision) = below {
            let page = get(
                at,
                &format!("/console/changes?deleted={deleted}&below={revision}"),
            )
            .await
            .json();
            revisions.extend(
                page["changes"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|change| change["revision"].as_i64().unwrap()),
            );
            below = page["below"].as_i64();
        }
        assert_eq!(revisions, Vec::from_iter((2..=41).rev().step_by(step)));
    }
    let nothing = get(at, &format!("/console/changes?below={}", i64::MIN)).await;
    assert_eq!(nothing.json(), json!({"changes": [], "below": null}));
}
