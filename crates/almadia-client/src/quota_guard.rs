//! Stops a command's writes before they exhaust the storage quota of any member.
//!
//! One member of etcd that reaches its quota raises NOSPACE, which rejects the puts of all clients until an operator
//! disarms it. A member that reports no size is left out with a warning, so that a degraded cluster can be repaired.

use std::collections::VecDeque;
use std::ops::AddAssign;
use std::time::Duration;

use almadia_diagnosis::internal::{Alarm, MemberReport, SizeReport, status_alarms};
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{StatusRequest, StatusResponse};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::global::Address;
use crate::output::{size, tell_line};
use crate::{collector, members};

const ETCD_DEFAULT_QUOTA_BYTES: i64 = 2 << 30;
/// A twentieth of etcd's quota, but no more than this, is left for what other clients write between two measurements.
const RESERVE_BYTES_MAX: i64 = 32 << 20;
/// The page size of etcd's database, and what it stores beside a key and its value.
const PAGE_BYTES: usize = 4096;
const RECORD_BYTES: usize = 64;
/// How long a write may be missing from a member's size. etcd commits every 100 ms.
const SIZE_LAG: Duration = Duration::from_millis(500);
/// After this time or this many bytes, the members are measured again.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
const MEASURE_BYTES: i64 = 256 << 10;
/// Maximum wait for a member's size. The member is then left out for `SILENT_PAUSE`.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(5);
const SILENT_PAUSE: Duration = Duration::from_secs(30);
/// Almadia reports no flag for a configured quota, but its size in use is then this close to that of the live data.
const LIVE_MARGIN_BYTES: f64 = 1024.0 * 1024.0;

/// The space that writes take, in each of the ways that servers count it.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteSize {
    page_bytes: i64,
    history_bytes: i64,
    /// Negative if the writes shrink the live keys and values.
    live_bytes: i64,
}

/// Measures the members before and between writes. The default has no members, and admits everything.
#[derive(Default)]
pub struct QuotaGuard {
    members: Vec<GuardedMember>,
    /// The admitted writes that the last measurement may lack.
    recent: VecDeque<(Instant, WriteSize)>,
    /// The time of the last measurement, and the bytes admitted since.
    measured: Option<(Instant, i64)>,
}

struct GuardedMember {
    client: Cluster,
    /// The cluster ID and the member ID, if the user may read the status.
    ids: Option<(u64, u64)>,
    /// The last scrape. It has the quota of etcd 3.5, and the size if only root may read the status.
    metrics: Option<SizeReport>,
    space: Option<MemberSpace>,
    asked_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemberSpace {
    accounting: QuotaAccounting,
    total_bytes: i64,
    in_use_bytes: i64,
    /// `None` if the member does not tell.
    quota_bytes: Option<i64>,
    has_alarm: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QuotaAccounting {
    /// etcd counts its file, with history and free pages.
    Pages,
    /// Almadia without a quota is limited by its volume.
    History,
    /// Almadia's quota counts live keys and values.
    Live,
}

impl WriteSize {
    /// A put whose key and value have `bytes`, or a deletion if that is 0, of a pair that had `replaced_bytes`.
    pub fn new(bytes: usize, replaced_bytes: usize) -> Self {
        let record = if bytes == 0 { 0 } else { bytes + RECORD_BYTES };
        // A leaf takes whole pages. It is filled to 90 %, but has at least two records.
        let leaf_records = (PAGE_BYTES * 9 / 10 / record.max(1)).max(2);
        Self {
            page_bytes: ((leaf_records * record).next_multiple_of(PAGE_BYTES) / leaf_records) as i64,
            history_bytes: record as i64,
            live_bytes: bytes as i64 - replaced_bytes as i64,
        }
    }
}

impl AddAssign for WriteSize {
    fn add_assign(&mut self, other: Self) {
        self.page_bytes += other.page_bytes;
        self.history_bytes += other.history_bytes;
        self.live_bytes += other.live_bytes;
    }
}

impl QuotaGuard {
    /// Measures the endpoints, and the other members at their advertised addresses.
    pub async fn open(cluster: &Cluster) -> Self {
        let open = |address| GuardedMember::open(cluster, address);
        let mut guarded = join_all(cluster.addresses().iter().cloned().map(open)).await;
        let (cluster_ids, member_ids): (Vec<_>, Vec<_>) = guarded.iter().filter_map(|one| one.ids).unzip();
        let mut others = members::list(cluster, false).await.unwrap_or_else(|error| {
            tell_line(&format!(
                "almadia: warning: the quota is checked only at the endpoints: {error}"
            ));
            Vec::new()
        });
        let is_alone = others.len() == 1;
        others.retain(|member| !is_alone && !member_ids.contains(&member.id));
        let mut addresses = members::client_addresses(&others, cluster.security());
        addresses.retain(|address| cluster.addresses().iter().all(|known| known.url != address.url));
        // From this machine, an advertised address such as localhost may lead to another cluster.
        let is_own = |one: &GuardedMember| one.ids.is_none_or(|(id, _)| cluster_ids.contains(&id));
        guarded.extend(
            join_all(addresses.into_iter().map(open))
                .await
                .into_iter()
                .filter(is_own),
        );
        Self {
            members: guarded,
            measured: Some((Instant::now(), 0)),
            ..Self::default()
        }
    }

    /// Says why a whole plan does not fit. It may use the free pages of etcd's file.
    pub fn objection(&self, plan: WriteSize) -> Option<String> {
        self.first_objection(plan, true)
    }

    /// Fails unless the next request fits, even if etcd's free pages are too scattered for it.
    pub async fn admit(&mut self, request: WriteSize) -> Result<(), CommandError> {
        if request.history_bytes == 0 {
            return Ok(());
        }
        if self
            .measured
            .is_none_or(|(at, bytes)| at.elapsed() > MEASURE_INTERVAL || bytes > MEASURE_BYTES)
        {
            self.measure().await;
        }
        let mut pending = request;
        self.recent.iter().for_each(|(_, size)| pending += *size);
        // Recent writes may have been counted twice.
        if self.first_objection(pending, false).is_some() {
            sleep(SIZE_LAG).await;
            self.measure().await;
            if let Some(objection) = self.first_objection(request, false) {
                return Err(CommandError::failed(objection));
            }
        }
        self.recent.push_back((Instant::now(), request));
        self.measured
            .iter_mut()
            .for_each(|(_, bytes)| *bytes += request.page_bytes);
        Ok(())
    }

    async fn measure(&mut self) {
        self.recent.retain(|(at, _)| at.elapsed() < SIZE_LAG);
        let is_due = |one: &&mut GuardedMember| one.space.is_some() || one.asked_at.elapsed() > SILENT_PAUSE;
        join_all(self.members.iter_mut().filter(is_due).map(GuardedMember::measure)).await;
        self.measured = Some((Instant::now(), 0));
    }

    fn first_objection(&self, writes: WriteSize, reuses_pages: bool) -> Option<String> {
        self.members.iter().find_map(|member| {
            let (name, cause) = (
                member.client.names(),
                member.space?.objection(writes, reuses_pages)?,
            );
            Some(format!(
                "the member at {name} {cause}; --ignore-quota writes anyway"
            ))
        })
    }
}

impl GuardedMember {
    async fn open(cluster: &Cluster, address: Address) -> Self {
        let mut member = Self {
            client: cluster.at(vec![address]),
            ids: None,
            metrics: None,
            space: None,
            asked_at: Instant::now(),
        };
        member.measure().await;
        if member.space.is_some_and(|space| space.quota_bytes.is_none()) {
            member.warn("does not report its quota, so etcd's default is assumed");
        }
        member
    }

    async fn measure(&mut self) {
        let status = self
            .client
            .ask(RetryPolicy::Freely, StatusRequest {}, MaintenanceClient::status);
        let status = timeout(RESPONSE_WAIT_MAX, status).await.ok().and_then(Result::ok);
        let status = status.map(tonic::Response::into_inner);
        if status.is_none() || self.space.is_none() {
            self.metrics = scrape(&self.client.addresses()[0]).await;
        }
        let header = status.as_ref().and_then(|status| status.header.as_ref());
        self.ids = header.map(|header| (header.cluster_id, header.member_id));
        self.space = MemberSpace::new(status.as_ref(), self.metrics.unwrap_or_default());
        self.asked_at = Instant::now();
        if self.space.is_none() {
            self.warn("does not report its size, so its quota is not checked");
        }
    }

    fn warn(&self, text: &str) {
        tell_line(&format!(
            "almadia: warning: the member at {} {text}",
            self.client.names()
        ));
    }
}

impl MemberSpace {
    fn new(status: Option<&StatusResponse>, metrics: SizeReport) -> Option<Self> {
        let read = |field: fn(&StatusResponse) -> i64, metric: Option<f64>| {
            status
                .map(field)
                .filter(|bytes| *bytes != 0)
                .or(metric.map(|bytes| bytes as i64))
        };
        let total_bytes = read(|status| status.db_size, metrics.database)?;
        let in_use_bytes = read(|status| status.db_size_in_use, metrics.in_use);
        Some(Self {
            accounting: match metrics.live.zip(metrics.in_use) {
                None => QuotaAccounting::Pages,
                Some((live, in_use)) if (in_use - live).abs() > LIVE_MARGIN_BYTES => QuotaAccounting::History,
                Some(_) => QuotaAccounting::Live,
            },
            total_bytes,
            in_use_bytes: in_use_bytes.unwrap_or(total_bytes),
            quota_bytes: read(|status| status.db_size_quota, metrics.quota),
            has_alarm: status
                .is_some_and(|status| status_alarms(status).any(|alarm| alarm == Alarm::NoSpace)),
        })
    }

    fn objection(self, writes: WriteSize, reuses_pages: bool) -> Option<String> {
        let quota = self.quota_bytes.unwrap_or(ETCD_DEFAULT_QUOTA_BYTES);
        // Almadia needs no reserve: it rejects the write that does not fit, and its alarm clears itself.
        let (needed, reserve, remedy) = match self.accounting {
            QuotaAccounting::Pages => (
                writes.page_bytes,
                RESERVE_BYTES_MAX.min(quota / 20),
                "raise --quota-backend-bytes, or save a snapshot and then compact and defragment",
            ),
            QuotaAccounting::History => (writes.history_bytes, 0, "enlarge its volume"),
            QuotaAccounting::Live => (
                writes.live_bytes,
                0,
                "raise --quota-backend-bytes, or delete keys",
            ),
        };
        let occupied = if reuses_pages {
            self.in_use_bytes
        } else {
            self.total_bytes
        };
        let projected = self.total_bytes.max(occupied.saturating_add(needed));
        if needed <= 0 {
            return None;
        } else if self.has_alarm {
            return Some(format!(
                "has the alarm NOSPACE: {remedy}, and run 'almadia alarm disarm'"
            ));
        }
        // A negative quota disables etcd's check.
        (quota > 0 && projected > quota - reserve).then(|| {
            let [total, limit, needed, free] =
                [self.total_bytes, quota, needed, (quota - reserve - self.total_bytes).max(0)].map(size);
            format!("uses {total} of its quota of {limit} and can spare {free}, but the writes need {needed}: {remedy}")
        })
    }
}

/// Returns a member's quota, which etcd 3.5 reports only as a metric.
pub(crate) async fn quota_bytes(address: &Address, status: &StatusResponse) -> Option<i64> {
    match status.db_size_quota {
        0 => Some(scrape(address).await?.quota? as i64),
        bytes => Some(bytes),
    }
}

async fn scrape(address: &Address) -> Option<SizeReport> {
    let (_, samples) = collector::scrape(address, Instant::now() + RESPONSE_WAIT_MAX).await?;
    Some(MemberReport::from_samples(samples).bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_counted_as_the_member_counts_them() {
        use QuotaAccounting::*;
        // In MiB: the file, the part in use, the quota, the written pair and the replaced pair.
        for (accounting, sizes, has_alarm, expected) in [
            (Pages, [50, 50, 100, 44, 0], false, [true, true]),
            (Pages, [50, 50, 100, 46, 46], false, [false, false]),
            (Pages, [90, 10, 100, 50, 0], false, [true, false]),
            (Pages, [99, 10, 100, 1, 0], false, [false, false]),
            (Pages, [50, 50, -1, 90, 0], false, [true, true]),
            (Pages, [1, 1, 100, 1, 0], true, [false, false]),
            (Pages, [101, 101, 100, 0, 1], true, [true, true]),
            (Live, [90, 90, 100, 50, 41], false, [true, true]),
            (Live, [90, 90, 100, 50, 39], false, [false, false]),
            (History, [90, 90, 100, 50, 50], false, [false, false]),
        ] {
            let [total_bytes, in_use_bytes, quota, written, replaced] = sizes.map(|mib: i64| mib << 20);
            let space = MemberSpace {
                accounting,
                total_bytes,
                in_use_bytes,
                quota_bytes: Some(quota),
                has_alarm,
            };
            let writes = WriteSize::new(written as usize, replaced as usize);
            let fits = [true, false].map(|reuses_pages| space.objection(writes, reuses_pages).is_none());
            assert_eq!(fits, expected, "{accounting:?} {sizes:?}");
        }
    }
}
