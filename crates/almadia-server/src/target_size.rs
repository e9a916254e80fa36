//! Watches a file or a StatefulSet for the cluster's target size.
//!
//! The leader adjusts the membership when the size changes.

mod file;
mod statefulset;

#[doc(hidden)]
pub use crate::released::WishedSize;
pub use statefulset::{size_after, size_of};

use crate::config::{Ordinals, ServerConfig, TargetSizeSource};
use almadia_identity::MEMBERS_MAX;
use almadia_member::node::TargetSize;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Timeout of the final size lookup during shutdown.
const REFRESH_MAX: Duration = Duration::from_secs(1);

/// The target size, kept up to date until this is dropped.
#[derive(Debug)]
pub struct TargetSizeWatch {
    source: TargetSizeSource,
    tell: watch::Sender<Option<u32>>,
    following: Option<JoinHandle<()>>,
}

impl TargetSizeWatch {
    /// Creates a watch from the configuration. Without ordinals, the size is that of `--initial-cluster`.
    pub(crate) fn new(config: &ServerConfig) -> Self {
        match &config.ordinals {
            Some(ordinals) if config.is_replica_of_set() => Self::of(ordinals.wished.clone(), MEMBERS_MAX),
            Some(ordinals) => Self::follow(ordinals),
            None => Self::fixed(u32::try_from(config.initial_cluster.len()).expect("a handful of members")),
        }
    }

    /// Starts watching the configured source on the current runtime.
    pub fn follow(ordinals: &Ordinals) -> Self {
        Self::of(ordinals.wished.clone(), ordinals.size)
    }

    /// Creates a watch with a constant size.
    pub fn fixed(size: u32) -> Self {
        Self::of(TargetSizeSource::Fixed, size)
    }

    fn of(source: TargetSizeSource, fixed: u32) -> Self {
        let tell = watch::Sender::new(None);
        let following = match &source {
            TargetSizeSource::Fixed => {
                tell.send_replace(Some(fixed));
                None
            }
            TargetSizeSource::File(path) => Some(tokio::spawn(file::follow(path.clone(), tell.clone()))),
            TargetSizeSource::StatefulSet(set) => {
                Some(tokio::spawn(statefulset::follow(set.clone(), tell.clone())))
            }
        };
        Self {
            source,
            tell,
            following,
        }
    }

    /// Subscribes to the target size, which is `None` until first read.
    pub fn size(&self) -> watch::Receiver<Option<u32>> {
        self.tell.subscribe()
    }

    /// Waits until the target size is known.
    pub async fn known(&self) -> Option<u32> {
        let mut size = self.size();
        let known = size.wait_for(Option::is_some).await;
        known.ok().and_then(|known| *known)
    }

    /// Refreshes the size immediately.
    pub async fn refresh(&self) {
        let looked = async {
            match &self.source {
                TargetSizeSource::Fixed => Ok(()),
                TargetSizeSource::File(path) => file::look(path, &self.tell).await,
                TargetSizeSource::StatefulSet(set) => statefulset::get(set, &self.tell).await,
            }
        };
        let looked = timeout(REFRESH_MAX, looked).await;
        match looked.unwrap_or_else(|_| Err("the request timed out".to_owned())) {
            Ok(()) => {}
            Err(reason) => tracing::warn!(
                reason,
                "failed to read the target size (--target-size); keeping the \
                previous value"
            ),
        }
    }
}

impl TargetSize for TargetSizeWatch {
    fn size(&self) -> watch::Receiver<Option<u32>> {
        self.size()
    }

    fn refresh(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.refresh())
    }
}

impl Drop for TargetSizeWatch {
    fn drop(&mut self) {
        if let Some(following) = &self.following {
            following.abort();
        }
    }
}

/// Publishes and logs the size if it has changed.
fn tell_if_new(tell: &watch::Sender<Option<u32>>, size: u32, from: &str) {
    let is_new = tell.send_if_modified(|known| {
        let is_new = *known != Some(size);
        *known = Some(size);
        is_new
    });
    if is_new {
        tracing::info!(size, from, "target cluster size changed");
    }
}
