//! Compacts the newest revision between the requests of a running command.

use std::process::Output;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde_json::json;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::UndoFixture;
use crate::deployment::succeeded;

const OBJECT: &str = "/registry/configmaps/shop/web";
const UNDO: &str = "kube undo cm/web -n shop --settle 0s --yes";

/// The length of HTTP/2's preface, and the type of the frame that starts a request.
const PREFACE_BYTES: u64 = 24;
const HEADERS_FRAME: u8 = 1;

/// Runs a command through a proxy, which holds each request back until `before_request` has returned.
async fn run_disturbed(site: &UndoFixture, line: &str, before_request: impl AsyncFn(u32)) -> (Output, u32) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut command = site.command_at(line, &listener.local_addr().unwrap().to_string());
    let mut running = tokio::task::spawn_blocking(move || command.output().unwrap());
    let count = std::cell::Cell::new(0);
    let counted = async || before_request(count.replace(count.get() + 1)).await;
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            output = &mut running => return (output.unwrap(), count.get()),
            client = listener.accept() => connections.push(relay(client.unwrap().0, &site.0.urls[0], &counted)),
            Some(_) = connections.next() => {}
        }
    }
}

async fn relay(mut client: TcpStream, url: &str, before_request: impl AsyncFn()) -> io::Result<u64> {
    let mut server = TcpStream::connect(url.trim_start_matches("http://")).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let requests = async {
        let (mut len, mut header) = (PREFACE_BYTES, [0; 9]);
        loop {
            io::copy(&mut (&mut from_client).take(len), &mut to_server).await?;
            from_client.read_exact(&mut header).await?;
            if header[3] == HEADERS_FRAME {
                before_request().await;
            }
            to_server.write_all(&header).await?;
            len = u32::from_be_bytes([0, header[0], header[1], header[2]]).into();
        }
    };
    tokio::select! {
        outcome = requests => outcome,
        outcome = io::copy(&mut from_server, &mut to_client) => outcome,
    }
}

async fn write(site: &UndoFixture, data: &str) -> i64 {
    let object = json!({"metadata": {"uid": "w"}, "data": data, "status": 0});
    site.put(OBJECT, &object.to_string()).await
}

async fn read(site: &UndoFixture) -> serde_json::Value {
    serde_json::from_slice(&site.0.client(0).await.get(OBJECT).await.unwrap().unwrap().value).unwrap()
}

async fn update_status(site: &UndoFixture) -> i64 {
    let mut object = read(site).await;
    object["status"] = 1.into();
    site.put(OBJECT, &object.to_string()).await
}

#[tokio::test]
async fn commands_work_with_a_compaction_before_every_request() {
    let site = UndoFixture::start(&[]).await;
    write(&site, "good").await;
    site.put("/app/a", "good").await;
    site.run_all(&["snapshot save good.db", "del / --prefix"]);
    for (line, expected) in [
        (&*format!("{UNDO} --from good.db"), "1 restored"),
        ("undo /app/a --from good.db --plan-revision 4 --yes", "1 restored"),
        ("kube get cm/web -n shop --full", "good"),
    ] {
        let (output, _) = run_disturbed(&site, line, async |_| site.compact().await).await;
        assert!(succeeded(&output).contains(expected), "{line}: {output:?}");
    }
}

/// A new status is no conflict, even if the version before it is compacted.
#[tokio::test]
async fn status_update_and_compaction_at_any_request_do_not_stop_a_revert() {
    let site = UndoFixture::start(&[]).await;
    write(&site, "good").await;
    site.run_all(&["snapshot save good.db"]);
    for chosen in 0.. {
        write(&site, "bad").await;
        let disturb = async |number| {
            if number == chosen {
                update_status(&site).await;
                site.compact().await;
            }
        };
        let (output, count) = run_disturbed(&site, &format!("{UNDO} --from good.db"), disturb).await;
        assert!(output.status.success(), "{chosen}: {output:?}");
        assert_eq!(read(&site).await["data"], "good", "{chosen}");
        if chosen >= count {
            break;
        }
    }
}

#[tokio::test]
async fn changes_that_are_compacted_meanwhile_are_read_from_the_archive() {
    let site = UndoFixture::start(&[]).await;
    let _follower = site.follow("/none").await;
    write(&site, "good").await;
    write(&site, "bad").await;
    let disturb = async |number| {
        if number == 0 {
            let revision = update_status(&site).await;
            site.until_archived(OBJECT, "version 3").await;
            site.run_all(&[&format!("compact {revision}")]);
        }
    };
    succeeded(
        &run_disturbed(&site, &format!("{UNDO} --from archive"), disturb)
            .await
            .0,
    );
    assert_eq!(read(&site).await["data"], "good");
}

#[tokio::test]
async fn compaction_during_history_is_a_notice() {
    let site = UndoFixture::start(&[]).await;
    for chosen in 0.. {
        let line = format!("history /app/a --from-revision {}", site.put("/app/a", "1").await);
        let disturb = async |number| {
            if number == chosen {
                site.compact().await;
            }
        };
        let (output, count) = run_disturbed(&site, &line, disturb).await;
        let has_notice = String::from_utf8_lossy(&output.stderr).contains("is compacted");
        assert_ne!(
            succeeded(&output).contains("put /app/a"),
            has_notice,
            "{output:?}"
        );
        if chosen >= count {
            break;
        }
    }
}
