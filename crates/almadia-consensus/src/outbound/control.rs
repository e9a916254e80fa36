//! Sends votes and heartbeats to one peer over one connection, and matches responses by number.
//!
//! It dials when there is a request and no connection, at most once per [`REDIAL_DELAY`] while the peer is down.

use super::error::{RpcError, network_error, unreachable_peer};
use crate::network::{DialError, Lane, PIPE_FRAMES_MAX, PeerAddress, PeerNetwork, Pipe};
use crate::wire::control::{ControlRequest, ControlResponse, RequestKind, ResponseKind, decode, encode};
use arc_swap::ArcSwap;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Backoff after a failed dial. Without it, heartbeats would trigger 20 dials per second.
const REDIAL_DELAY: Duration = Duration::from_millis(100);

type PendingRequests = Arc<Mutex<BTreeMap<u64, oneshot::Sender<ResponseKind>>>>;

/// The control links by peer ID, created with openraft's clients and shared between clones.
#[derive(Clone, Default)]
pub struct ControlLinks(Arc<Mutex<BTreeMap<u64, Arc<ControlLink>>>>);

impl ControlLinks {
    /// Returns the link to a peer, if there is one.
    pub fn get(&self, peer: u64) -> Option<Arc<ControlLink>> {
        self.lock().get(&peer).cloned()
    }

    /// Returns the link to a peer, creating it if necessary. Its next connection goes to `address`.
    pub fn update(&self, address: &PeerAddress, network: &Arc<dyn PeerNetwork>) -> Arc<ControlLink> {
        let address = Arc::new(address.clone());
        let new = || {
            Arc::new(ControlLink {
                address: address.clone().into(),
                network: network.clone(),
                connection: Arc::default(),
            })
        };
        let link = self.lock().entry(address.member.0).or_insert_with(new).clone();
        link.address.store(address);
        link
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<ControlLink>>> {
        self.0.lock().expect("no panic while the links are locked")
    }
}

/// A shared connection for small requests.
pub struct ControlLink {
    address: ArcSwap<PeerAddress>,
    network: Arc<dyn PeerNetwork>,
    connection: Arc<tokio::sync::Mutex<LinkState>>,
}

#[derive(Default)]
struct LinkState {
    open: Option<OpenConnection>,
    failed: Option<(Instant, DialError)>,
    next_number: u64,
}

#[derive(Clone)]
struct OpenConnection {
    send: mpsc::Sender<Bytes>,
    pending: PendingRequests,
}

/// Whether a request can be sent without dialling.
enum LinkStatus {
    /// The open connection and the sequence number for the request.
    Connected(OpenConnection, u64),
    /// A dial failed less than [`REDIAL_DELAY`] ago.
    RecentlyFailed(RpcError),
    NeedsDial,
}

impl ControlLink {
    /// Sends a request and waits for its response. The caller sets the timeout.
    pub async fn send(&self, request: RequestKind) -> Result<ResponseKind, RpcError> {
        let (open, number) = self.connected().await?;
        let (tx, rx) = oneshot::channel();
        {
            let mut pending = open
                .pending
                .lock()
                .expect("no panic while the pending requests are locked");
            // With a slow peer, drop abandoned requests to free slots for new ones.
            pending.retain(|_, tx| !tx.is_closed());
            if pending.len() >= PIPE_FRAMES_MAX {
                return Err(network_error("too many requests to the peer are in flight"));
            }
            pending.insert(number, tx);
        }
        let frame = encode(&ControlRequest {
            number,
            kind: Some(request),
        });
        if open.send.send(frame).await.is_err() {
            return Err(network_error("the connection was closed"));
        }
        rx.await
            .map_err(|_| network_error("the connection was closed before the response arrived"))
    }

    /// Returns the connection, dialing if necessary. The dial continues if the caller is cancelled: a heartbeat waits
    /// only 50 ms, so slower DNS lookups or handshakes would otherwise never complete.
    async fn connected(&self) -> Result<(OpenConnection, u64), RpcError> {
        if let Ok(mut connection) = self.connection.try_lock() {
            match connection.status() {
                LinkStatus::Connected(open, number) => return Ok((open, number)),
                LinkStatus::RecentlyFailed(error) => return Err(error),
                LinkStatus::NeedsDial => {}
            }
        }
        let (connection, network, address) = (
            self.connection.clone(),
            self.network.clone(),
            PeerAddress::clone(&self.address.load()),
        );
        let dialled = tokio::spawn(async move {
            let mut connection = connection.lock().await;
            match connection.status() {
                LinkStatus::Connected(open, number) => Ok((open, number)),
                LinkStatus::RecentlyFailed(error) => Err(error),
                LinkStatus::NeedsDial => {
                    connection.on_dial_result(network.dial(address, Lane::Control).await)
                }
            }
        });
        dialled
            .await
            .unwrap_or_else(|_| Err(network_error("the member is stopping")))
    }
}

impl LinkState {
    /// Returns the open connection or its recent failure, without dialling.
    fn status(&mut self) -> LinkStatus {
        if let Some(open) = self.open.as_ref().filter(|open| !open.send.is_closed()) {
            self.next_number += 1;
            return LinkStatus::Connected(open.clone(), self.next_number);
        }
        match &self.failed {
            Some((at, error)) if at.elapsed() < REDIAL_DELAY => {
                LinkStatus::RecentlyFailed(unreachable_peer(error))
            }
            _ => LinkStatus::NeedsDial,
        }
    }

    fn on_dial_result(
        &mut self,
        dialled: Result<Pipe, DialError>,
    ) -> Result<(OpenConnection, u64), RpcError> {
        match dialled {
            Ok(pipe) => {
                let open = dispatch_responses(pipe);
                self.open = Some(open.clone());
                self.failed = None;
                self.next_number += 1;
                Ok((open, self.next_number))
            }
            Err(error) => {
                let unreachable = unreachable_peer(&error);
                self.open = None;
                self.failed = Some((Instant::now(), error));
                Err(unreachable)
            }
        }
    }
}

fn dispatch_responses(pipe: Pipe) -> OpenConnection {
    let Pipe { send, mut receive } = pipe;
    let pending = PendingRequests::default();
    let open = OpenConnection {
        send,
        pending: pending.clone(),
    };
    tokio::spawn(async move {
        while let Some(frame) = receive.recv().await {
            let Ok(ControlResponse {
                number,
                kind: Some(response),
            }) = decode::<ControlResponse>(frame)
            else {
                tracing::warn!("failed to decode a Raft response from a peer; closing the connection");
                break;
            };
            let tx = pending
                .lock()
                .expect("no panic while the pending requests are locked")
                .remove(&number);
            if let Some(tx) = tx {
                // The caller may have given up meanwhile.
                let _ = tx.send(response);
            }
        }
        // Callers that still wait learn that the connection is gone.
        pending
            .lock()
            .expect("no panic while the pending requests are locked")
            .clear();
    });
    open
}
