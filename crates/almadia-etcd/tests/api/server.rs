//! Serves a fake backend on a loopback socket, and connects clients to it.

use almadia_etcd::Config;
use almadia_etcd::proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_etcd::spans::Tracer;
use almadia_member::Phase;
use almadia_test_server::{FakeBackend, listen, serve, serve_starting};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};

/// A test server with connected clients.
pub struct TestServer {
    pub backend: Arc<FakeBackend>,
    pub address: SocketAddr,
    pub kv: KvClient<Channel>,
    pub maintenance: MaintenanceClient<Channel>,
    pub cluster: ClusterClient<Channel>,
    stop: Option<oneshot::Sender<()>>,
    server: JoinHandle<()>,
}

impl TestServer {
    /// Starts a server with the default settings.
    pub async fn new() -> Self {
        Self::with(Config::default()).await
    }

    /// Starts a server with the given settings.
    pub async fn with(config: Config) -> Self {
        Self::traced(config, None).await
    }

    /// Starts a server with the given settings and an optional tracer.
    pub async fn traced(config: Config, tracer: Option<Arc<dyn Tracer>>) -> Self {
        let backend = FakeBackend::new();
        let (address, incoming) = listen().await;
        let (stop, stopped) = oneshot::channel();
        let stopped = Box::pin(async { drop(stopped.await) });
        let server = tokio::spawn(if tracer.is_none() {
            serve(backend.clone(), config, incoming, stopped)
        } else {
            let member = Box::pin(std::future::ready((backend.clone(), config.clone())));
            let status = Arc::new(|| (Phase::Starting, String::new()));
            serve_starting(member, status, config, tracer, incoming, stopped)
        });
        let channel = connect(&format!("http://{address}")).await;
        Self {
            backend,
            address,
            kv: kv_client(channel.clone()),
            maintenance: MaintenanceClient::new(channel.clone()),
            cluster: ClusterClient::new(channel),
            stop: Some(stop),
            server,
        }
    }

    /// Opens another connection to the server.
    pub async fn channel(&self) -> Channel {
        connect(&format!("http://{}", self.address)).await
    }

    /// Stops gracefully; returns when every connection is closed.
    pub async fn stop(mut self) {
        drop(self.stop.take());
        drop((self.kv, self.maintenance, self.cluster));
        self.server.await.expect("the server ends without panic");
    }
}

/// Opens a connection.
pub async fn connect(url: &str) -> Channel {
    let endpoint = Endpoint::from_shared(url.to_owned()).expect("the address is a URL");
    endpoint.connect().await.expect("the server takes connections")
}

/// Returns a client that sends and receives messages of up to 64 MiB.
pub fn kv_client(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel)
        .max_decoding_message_size(64 << 20)
        .max_encoding_message_size(64 << 20)
}
