//! Serves `/console/stream`: the state of all members twice a second, as server-sent events.
//!
//! Each subscriber has a small message buffer. A subscriber is dropped if it stops reading or loses its permission.

use super::broadcaster::{SUBSCRIBERS_MAX, Subscriber};
use super::frame::{self, FrameContext};
use super::latency::{Latencies, LatencyWindow};
use crate::auth::now_ms;
use crate::backend::ApiBackend;
use crate::context::{Caller, RootPermit, ServiceContext};
use crate::http::errors;
use crate::transport::activity::in_flight;
use crate::transport::activity::{InFlightRequests, StreamGuard};
use almadia_member::access::Freshness;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, MissedTickBehavior};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Response, header, request::Parts};

/// Interval between messages.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Timeout for the linearizable read probe, after which the read is shown as unconfirmed.
const CONFIRMED_WITHIN: Duration = Duration::from_millis(400);

/// Capacity of the channel between a subscriber's task and its connection.
const READY_MAX: usize = 2;

/// Time after which a subscriber that does not read is dropped.
const TAKES_WITHIN: Duration = Duration::from_secs(10);

/// Returns the event stream for an authorized caller.
pub(super) fn respond<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    parts: &Parts,
    root: &RootPermit,
    caller: Caller,
) -> Response<Body> {
    let greet = |events: &_| frame::event("welcome", &frame::welcome(shared, events));
    let begin = |sender| drop(tokio::spawn(run(Arc::clone(shared), root.clone(), sender)));
    let Some(subscriber) = shared.console.subscribe(greet, begin) else {
        let text =
            format!("too many open consoles on this member (limit {SUBSCRIBERS_MAX}); close one and retry");
        return errors::respond(&Status::resource_exhausted(text));
    };
    let (ready, messages) = mpsc::channel(READY_MAX);
    let asked = Arc::clone(shared);
    tokio::spawn(async move {
        let stop = asked.stop.begun();
        let may_look = || async { asked.root_permit(&caller, Freshness::Local).await.is_ok() };
        tokio::select! {
            () = hand_over(subscriber, ready, may_look) => {}
            () = stop => {}
        }
    });
    let open = in_flight(&parts.extensions).map(InFlightRequests::open);
    let mut response = Response::new(Body::new(EventStreamBody {
        messages,
        _open: open,
    }));
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/event-stream"),
    );
    // A buffering proxy would delay the events.
    headers.insert(
        header::HeaderName::from_static("x-accel-buffering"),
        HeaderValue::from_static("no"),
    );
    response
}

/// Sends the state of the members until the server stops or no subscriber is left.
async fn run<B: ApiBackend>(
    shared: Arc<ServiceContext<B>>,
    root: RootPermit,
    sender: broadcast::Sender<Bytes>,
) {
    let stop = shared.stop.begun();
    tokio::select! {
        () = broadcast_state(&shared, &root, sender) => {}
        () = stop => {}
    }
}

async fn broadcast_state<B: ApiBackend>(
    shared: &ServiceContext<B>,
    root: &RootPermit,
    sender: broadcast::Sender<Bytes>,
) {
    let mut cluster_monitor = shared.backend.cluster_monitor(root);
    let mut recent = LatencyWindow::default();
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (seen, read_took) = tokio::join!(cluster_monitor.look(), confirm_a_read(shared));
        let latencies: Latencies = recent.note(shared.metrics.latency());
        let moment = FrameContext {
            now_ms: now_ms(),
            read_took,
            latencies,
        };
        let events = frame::events(&seen, moment.now_ms);
        let message = frame::event("look", &frame::look(shared, &seen, &events, moment));
        if !shared.console.send(&sender, message, events) {
            return;
        }
    }
}

/// Measures the latency of confirming a linearizable read. Returns `None` on timeout.
async fn confirm_a_read<B: ApiBackend>(shared: &ServiceContext<B>) -> Option<Duration> {
    let began = Instant::now();
    let confirmed = tokio::time::timeout(CONFIRMED_WITHIN, shared.read_barrier()).await;
    matches!(confirmed, Ok(Ok(()))).then(|| began.elapsed())
}

/// Forwards messages until the subscriber disconnects, falls behind or loses its permission.
async fn hand_over<M: Future<Output = bool>>(
    subscriber: Subscriber,
    ready: mpsc::Sender<Bytes>,
    may_look: impl Fn() -> M,
) {
    let Subscriber {
        welcome,
        mut messages,
    } = subscriber;
    for message in welcome {
        if !give(&ready, message).await {
            return;
        }
    }
    loop {
        let message = tokio::select! {
            message = messages.recv() => message,
            () = ready.closed() => return,
        };
        let message = match message {
            Ok(message) => message,
            Err(RecvError::Closed) => return,
            Err(RecvError::Lagged(_)) => {
                tracing::debug!("disconnected a console client that was reading too slowly");
                return;
            }
        };
        // Checked for each message, because the permission may be revoked.
        if !may_look().await || !give(&ready, message).await {
            return;
        }
    }
}

async fn give(ready: &mpsc::Sender<Bytes>, message: Bytes) -> bool {
    matches!(
        tokio::time::timeout(TAKES_WITHIN, ready.send(message)).await,
        Ok(Ok(()))
    )
}

/// The body of the stream.
struct EventStreamBody {
    messages: mpsc::Receiver<Bytes>,
    /// Keeps the connection from counting as idle.
    _open: Option<StreamGuard>,
}

impl HttpBody for EventStreamBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let message = self.messages.poll_recv(context);
        message.map(|message| message.map(|message| Ok(Frame::data(message))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look() -> Bytes {
        Bytes::from_static(b"event: look\ndata: {}\n\n")
    }

    fn subscriber(capacity: usize) -> (broadcast::Sender<Bytes>, Subscriber) {
        let (sender, messages) = broadcast::channel(capacity);
        let welcome = vec![look()];
        (sender, Subscriber { welcome, messages })
    }

    /// The subscriber must be dropped even if there are no new events.
    #[tokio::test(start_paused = true)]
    async fn stalled_subscriber_is_dropped() {
        let (sender, subscriber) = subscriber(64);
        let (ready, mut taken) = mpsc::channel(READY_MAX);
        for _ in 0..READY_MAX {
            sender.send(look()).expect("there is a subscriber");
        }
        hand_over(subscriber, ready, || std::future::ready(true)).await;
        assert_eq!(sender.receiver_count(), 0, "its subscriber is free again");
        let mut count = 0;
        while taken.recv().await.is_some() {
            count += 1;
        }
        assert_eq!(count, READY_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn lagging_subscriber_is_dropped() {
        let (sender, subscriber) = subscriber(2);
        for _ in 0..5 {
            sender.send(look()).expect("there is a subscriber");
        }
        let (ready, mut taken) = mpsc::channel(64);
        hand_over(subscriber, ready, || std::future::ready(true)).await;
        assert!(taken.recv().await.is_some());
        assert!(taken.recv().await.is_none(), "nothing with a gap in it");
    }

    #[tokio::test(start_paused = true)]
    async fn unauthorized_subscriber_is_dropped() {
        let (sender, subscriber) = subscriber(8);
        sender.send(look()).expect("there is a subscriber");
        let (ready, mut taken) = mpsc::channel(64);
        hand_over(subscriber, ready, || std::future::ready(false)).await;
        assert!(taken.recv().await.is_some(), "the welcome");
        assert!(taken.recv().await.is_none());
    }

    #[tokio::test]
    async fn forwarding_stops_when_subscriber_disconnects() {
        let (sender, subscriber) = subscriber(8);
        let (ready, mut taken) = mpsc::channel(64);
        let handing = tokio::spawn(hand_over(subscriber, ready, || std::future::ready(true)));
        taken.recv().await.expect("the welcome");
        drop(taken);
        handing.await.expect("it ends");
        assert_eq!(sender.receiver_count(), 0);
    }
}
