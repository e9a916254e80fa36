//! Publishes this member's name, detects its removal, and promotes new voters on the leader.

use super::change_service::ChangeService;
use super::drain::leave;
use super::request::{Change, Publish};
use crate::member::Member;
use bytes::Bytes;
use std::time::Duration;

/// Polling interval.
const TICK: Duration = Duration::from_millis(100);

/// Interval between status requests to the leader.
const CALL: Duration = Duration::from_secs(5);

/// The attributes that a member publishes to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedInfo {
    /// The member name.
    pub name: String,
    /// The advertised client URLs.
    pub client_urls: Vec<String>,
}

/// Runs membership maintenance until consensus stops.
pub async fn run(member: Member, change_service: ChangeService) {
    tokio::select! {
        () = look(&member) => {}
        () = publish(&member) => {}
        () = give_votes(&member, &change_service) => {}
        () = call(&member) => {}
        () = leave(&member) => {}
        _ = member.ended() => {}
    }
}

/// Checks the latest applied membership for this member's removal.
async fn look(member: &Member) {
    let mut ticks = member.consensus().ticks(TICK);
    let mut seen = Bytes::new();
    loop {
        ticks.tick().await;
        let now = member.view().membership().clone();
        if now == seen {
            continue;
        }
        seen = now;
        member.note_history();
        if member.is_removed(member.id()) {
            member.note_removed();
        }
    }
}

/// Publishes the member's attributes at each start, like etcd, but writes an entry only if they changed.
async fn publish(member: &Member) {
    let published_info = &member.inner.membership.info;
    let mut ticks = member.consensus().ticks(TICK);
    // The newest membership with the correct information about this member: comparing is cheaper than decoding it ten times a second.
    let mut known = Bytes::new();
    loop {
        ticks.tick().await;
        let now = member.view().membership().clone();
        if now == known && !now.is_empty() {
            continue;
        }
        // The first snapshot is being installed. A new membership would make the leader cancel and repeat its transfer.
        if now.is_empty() && member.committed().0 > 0 {
            continue;
        }
        if !member.must_publish() {
            known = now;
            continue;
        }
        let publish = Publish {
            member: member.id().0,
            name: published_info.name.clone(),
            client_urls: published_info.client_urls.clone(),
        };
        match member.change(Change::Publish(publish)).await {
            Ok(_) => tracing::info!(
                name = published_info.name,
                "published this member's name and client URLs to the cluster"
            ),
            Err(error) => {
                tracing::debug!(%error, "failed to publish this member's name and client URLs; retrying")
            }
        }
    }
}

/// Polls the leader periodically. This is how a member learns of its removal if it was partitioned or never campaigns:
/// its connection is closed, and the next one is rejected with the reason. It also passes the membership history to
/// future leaders.
async fn call(member: &Member) {
    let mut ticks = member.consensus().ticks(CALL);
    loop {
        ticks.tick().await;
        // Errors can be ignored, because a removed member gets the reason when it reconnects.
        if let Ok(cluster_status) = member.leaders_cluster_status().await {
            member.learn_history(cluster_status.history);
        }
    }
}

async fn give_votes(member: &Member, change_service: &ChangeService) {
    let mut ticks = member.consensus().ticks(TICK);
    loop {
        ticks.tick().await;
        change_service.give_votes().await;
        change_service.reconciler().work(|| member.draw_new_id()).await;
    }
}
