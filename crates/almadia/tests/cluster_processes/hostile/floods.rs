//! Floods a member with watches, and with leases that expire together.

use super::{MemberUnderAttack, sized};
use crate::deployment::PATIENCE;
use almadia_etcd::proto::etcdserverpb::lease_client::LeaseClient;
use almadia_etcd::proto::etcdserverpb::watch_client::WatchClient;
use almadia_etcd::proto::etcdserverpb::{LeaseGrantRequest, WatchCreateRequest, WatchRequest, watch_request};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tonic::Code;
use tonic::codegen::tokio_stream;
use tonic::transport::Channel;

/// Maximum memory per idle watch.
const WATCH_BYTES_MAX: u64 = 2048;

/// Maximum memory per lease without keys, including the log entry that grants or revokes it.
const LEASE_BYTES_MAX: u64 = 4096;

/// The default of `--max-watches`.
const WATCHES_MAX: usize = 500_000;

/// Connections that grant leases, and concurrent grants on each.
const GRANTERS: usize = 4;
const GRANTS_AT_ONCE: usize = 32;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_flood_uses_bounded_memory() {
    let victim = MemberUnderAttack::new().await;
    let watches = sized(10_000, 1_000_000);
    let channel = victim.client().await.channel();
    let attack = async {
        let (mut made, mut streams) = (0, Vec::new());
        for _ in 0..watches / 5_000 {
            let create = |number: usize| WatchRequest {
                request_union: Some(watch_request::RequestUnion::CreateRequest(WatchCreateRequest {
                    key: format!("watched/{number}").into(),
                    ..Default::default()
                })),
            };
            let requests = tokio_stream::iter((0..5_000).map(create));
            let answers = WatchClient::new(channel.clone()).watch(requests).await;
            let mut answers = answers.expect("the stream begins").into_inner();
            for _ in 0..5_000 {
                let answer = answers.message().await.unwrap().expect("each is answered");
                assert!(!answer.canceled || answer.cancel_reason.contains("--max-watches"));
                made += usize::from(!answer.canceled);
            }
            streams.push(answers);
        }
        made
    };
    let what = format!("{watches} watches");
    let bytes = watches.min(WATCHES_MAX) as u64 * WATCH_BYTES_MAX;
    let (seen, made) = victim.watched(&what, bytes, Instant::now(), attack).await;
    println!(
        "watches made: {made}, {} bytes each",
        seen.grown_bytes / made as u64
    );
    assert_eq!(made, watches.min(WATCHES_MAX));
    tokio::time::timeout(Duration::from_secs(60), victim.client())
        .await
        .expect("it lives");
}

/// Clients grant leases until an error names the limit's flag. All leases then expire in the same second while another
/// client writes, after which grants must succeed again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_flood_is_limited_and_expires() {
    let (leases_max, time) = sized((2_000, 15), (1_000_000, 300));
    let victim = MemberUnderAttack::with(&["--max-leases", &leases_max.to_string()]).await;
    let end = Instant::now() + Duration::from_secs(time);
    let mut channels = Vec::new();
    for _ in 0..GRANTERS {
        channels.push(victim.client().await.channel());
    }
    let flood = Arc::new(LeaseFlood {
        next: AtomicU64::new(1),
        refused: AtomicU64::new(0),
        end,
    });
    let attack = async {
        let mut granting = JoinSet::new();
        for number in 0..GRANTERS * GRANTS_AT_ONCE {
            let (channel, flood) = (channels[number % GRANTERS].clone(), flood.clone());
            granting.spawn(async move { flood.grant_until_refused(channel).await });
        }
        let granted = granting.join_all().await;
        granted.into_iter().sum::<u64>()
    };
    let what = format!("{} clients that grant leases", GRANTERS * GRANTS_AT_ONCE);
    let bytes = leases_max * LEASE_BYTES_MAX;
    let (_, granted) = victim.watched(&what, bytes, Instant::now(), attack).await;
    // The member counts what it has applied: the grants in flight may exceed the limit.
    let at_once = (GRANTERS * GRANTS_AT_ONCE) as u64;
    assert!(
        (leases_max..=leases_max + at_once).contains(&granted),
        "{granted} of {leases_max}"
    );
    assert_eq!(flood.refused.load(Ordering::Relaxed), at_once, "all heard it");
    assert_eq!(victim.gauge("almadia_leases ").await, granted as f64);
    assert!(victim.gauge("almadia_leases_refused_total ").await >= at_once as f64);
    println!(
        "{granted} leases granted, {:.1?} before they all end",
        end.saturating_duration_since(Instant::now())
    );
    let expiry = async {
        // Each expires between `end` and a second later.
        loop {
            let live = victim.gauge("almadia_leases ").await;
            assert!(
                live == granted as f64 || Instant::now() >= end,
                "{live} of {granted} are left before the end"
            );
            if live == 0.0 {
                break;
            }
            assert!(end.elapsed() < 5 * PATIENCE, "they are revoked");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        end.elapsed()
    };
    let what = format!("{granted} leases that end together");
    let (_, took) = victim
        .watched(&what, bytes, end - Duration::from_secs(1), expiry)
        .await;
    println!("the last was revoked {took:.1?} after the end");
    let grant = LeaseGrantRequest { id: 0, ttl: 60 };
    let granted = LeaseClient::new(channels.remove(0)).lease_grant(grant).await;
    granted.expect("there is room again");
}

struct LeaseFlood {
    next: AtomicU64,
    refused: AtomicU64,
    /// The common expiry time, so later leases get a shorter TTL.
    end: Instant,
}

impl LeaseFlood {
    /// Grants leases until one is rejected; returns their number.
    async fn grant_until_refused(&self, channel: Channel) -> u64 {
        let (mut client, mut granted) = (LeaseClient::new(channel), 0);
        loop {
            let id = self.next.fetch_add(1, Ordering::Relaxed) as i64;
            let left = self
                .end
                .saturating_duration_since(Instant::now())
                .as_secs_f64()
                .ceil();
            assert!(left > 3.0, "the bound is reached in time");
            let grant = LeaseGrantRequest { id, ttl: left as i64 };
            match client.lease_grant(grant).await {
                Ok(_) => granted += 1,
                Err(refused) => {
                    assert_eq!(refused.code(), Code::ResourceExhausted);
                    assert!(refused.message().contains("--max-leases"), "{refused}");
                    self.refused.fetch_add(1, Ordering::Relaxed);
                    return granted;
                }
            }
        }
    }
}
