//! Sends a large message of a JSON stream as one HTTP/1 chunk.
//!
//! Clients such as etcd3gw decode each chunk separately. hyper makes one chunk of each frame and queues it without a
//! copy, so the frame itself holds the permit until its last byte is written.

use super::activity::{Activity, CloseReason};
use super::response_budget::{ResponseBudget, ResponsePermit};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::AbortHandle;

struct BudgetedText {
    text: Vec<u8>,
    _permit: ResponsePermit,
    watchdog: AbortHandle,
}

/// Builds the frame. The connection is closed if its client reads nothing for `timeout` and other responses wait for
/// memory. Otherwise the client may pause indefinitely.
pub(crate) fn frame(
    text: Vec<u8>,
    permit: ResponsePermit,
    budget: Arc<ResponseBudget>,
    connection: Activity,
    timeout: Duration,
) -> Bytes {
    let watchdog = tokio::spawn(async move {
        loop {
            let written = connection.written();
            tokio::time::sleep(timeout).await;
            if connection.written() == written && budget.has_waiters() {
                return connection.end(CloseReason::Untaken);
            }
        }
    });
    Bytes::from_owner(BudgetedText {
        text,
        _permit: permit,
        watchdog: watchdog.abort_handle(),
    })
}

impl AsRef<[u8]> for BudgetedText {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Drop for BudgetedText {
    fn drop(&mut self) {
        self.watchdog.abort();
    }
}
