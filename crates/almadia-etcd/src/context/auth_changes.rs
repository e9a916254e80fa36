//! Wakes idle streams and waiting calls when users or roles change.
//!
//! No data depends on this signal for its protection, because each message is authorized before it is sent.

use super::ServiceContext;
use crate::backend::ApiBackend;
use almadia_store::View;
use futures_util::future::BoxFuture;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// One task polls the view, so that applying a command costs nothing extra.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The auth revision and the enabled flag. Enabling authentication does not change the revision.
pub(super) type AuthVersion = (u64, bool);

pub(super) fn auth_version(view: &View) -> AuthVersion {
    (view.auth().revision(), view.auth().is_enabled())
}

impl<B: ApiBackend> ServiceContext<B> {
    /// Resolves soon after the next change of users or roles, or after one that has just happened.
    pub(crate) fn auth_changed(&self) -> BoxFuture<'static, ()> {
        let versions = self.auth_versions.get_or_init(|| {
            let (tx, rx) = watch::channel(auth_version(&self.backend.unchecked.view()));
            tokio::spawn(publish(Arc::downgrade(&self.backend.unchecked), tx));
            rx
        });
        let mut versions = versions.clone();
        versions.mark_unchanged();
        Box::pin(async move {
            if versions.changed().await.is_err() {
                std::future::pending().await
            }
        })
    }
}

async fn publish<B: ApiBackend>(backend: Weak<B>, tx: watch::Sender<AuthVersion>) {
    while let Some(version) = backend.upgrade().map(|backend| auth_version(&backend.view())) {
        // No change can end a call while authentication stays disabled.
        tx.send_if_modified(|known| (known.1 || version.1) && std::mem::replace(known, version) != version);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
