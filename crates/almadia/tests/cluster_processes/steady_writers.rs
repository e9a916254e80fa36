//! Writes without retries, over both persistent and new connections.
//!
//! It finds failures that a client with retries would hide.

use crate::deployment::PATIENCE;
use almadia_client::cluster::{connect, request};
use almadia_client::global::{Address, address};
use almadia_client::tls::{Dialer, Security, TlsArguments};
use almadia_etcd::proto::etcdserverpb::PutRequest;
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};

/// Clients that write until they are stopped.
pub struct SteadyWriters {
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<Vec<String>>>,
    dials: Vec<Arc<AtomicU32>>,
    writes: Arc<AtomicU32>,
}

impl SteadyWriters {
    /// Writes sequentially on one persistent connection per member.
    pub async fn on_kept_connections(urls: &[String], tls: &TlsArguments) -> Self {
        let mut steady = Self::idle();
        for url in urls {
            let (address, dials) = (of(url, tls), Arc::new(AtomicU32::new(0)));
            let dialer = CountingConnector {
                dialer: Dialer::new(&address).unwrap(),
                dials: dials.clone(),
            };
            let endpoint = Endpoint::from_shared(address.url.clone()).unwrap();
            let channel = endpoint.connect_with_connector(dialer).await.unwrap();
            steady.dials.push(dials);
            let (writes, mut stopped) = (steady.writes.clone(), steady.stop.subscribe());
            let key = format!("kept/{}", address.authority);
            steady.tasks.push(tokio::spawn(async move {
                let mut failed = Vec::new();
                while !*stopped.borrow_and_update() {
                    failed.extend(put(&channel, &key, &writes).await.err());
                }
                failed
            }));
        }
        steady
    }

    /// Writes on a new connection each time, to each member in turn.
    pub fn newcomers(urls: &[String], tls: &TlsArguments) -> Self {
        let mut steady = Self::idle();
        let (writes, mut stopped) = (steady.writes.clone(), steady.stop.subscribe());
        let (urls, tls) = (urls.to_vec(), tls.clone());
        steady.tasks.push(tokio::spawn(async move {
            let mut failed = Vec::new();
            for url in urls.iter().cycle() {
                if *stopped.borrow_and_update() {
                    break;
                }
                // The certificates are read anew each time, as by a new process, so that no session is resumed.
                let came = match connect(&of(url, &tls), PATIENCE).await {
                    Ok(channel) => put(&channel, "newcomer", &writes).await,
                    Err(reason) => Err(reason),
                };
                failed.extend(came.err().map(|reason| format!("{url}: {reason}")));
            }
            failed
        }));
        steady
    }

    fn idle() -> Self {
        Self {
            stop: watch::Sender::new(false),
            tasks: Vec::new(),
            dials: Vec::new(),
            writes: Arc::default(),
        }
    }

    /// Stops the clients. Asserts that writes were made, none failed, and no persistent connection was dropped.
    pub async fn nothing_failed(self) -> u32 {
        self.stop.send_replace(true);
        for task in self.tasks {
            assert_eq!(task.await.unwrap(), Vec::<String>::new());
        }
        for dials in &self.dials {
            assert_eq!(dials.load(Ordering::Relaxed), 1, "a connection was lost");
        }
        let writes = self.writes.load(Ordering::Relaxed);
        assert!(writes > 0, "there were no writes");
        writes
    }
}

fn of(url: &str, tls: &TlsArguments) -> Address {
    address(url, &Security::new(tls)).unwrap()
}

/// One write, without a retry.
async fn put(channel: &Channel, key: &str, writes: &AtomicU32) -> Result<(), String> {
    let put = PutRequest {
        key: key.to_owned().into(),
        value: "v".into(),
        ..PutRequest::default()
    };
    let done = KvClient::new(channel.clone()).put(request(put)).await;
    done.map_err(|status| status.to_string())?;
    writes.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

/// A connector that counts connections, in order to detect reconnects.
#[derive(Clone)]
struct CountingConnector {
    dialer: Dialer,
    dials: Arc<AtomicU32>,
}

impl Service<Uri> for CountingConnector {
    type Response = <Dialer as Service<Uri>>::Response;
    type Error = <Dialer as Service<Uri>>::Error;
    type Future = <Dialer as Service<Uri>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.dialer.poll_ready(context)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        self.dials.fetch_add(1, Ordering::Relaxed);
        self.dialer.call(uri)
    }
}
