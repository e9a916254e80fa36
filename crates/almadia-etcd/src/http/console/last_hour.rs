//! Samples this member's load, errors and resources, and serves `/console/hour` for all members.
//!
//! The samples are only in memory. They carry their age, so the members' clocks need not agree.

use super::frame::{self, READS, WRITES};
use super::latency::quantiles;
use super::process_stats::own_report;
use crate::backend::ApiBackend;
use crate::context::{MemberQuery, RootPermit, ServiceContext};
use crate::metrics::symptoms::ReasonCounts;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(5);

/// One hour. The oldest sample is dropped at the limit.
const SAMPLES_MAX: usize = 720;

/// The reads and writes of an interval, their 99th percentiles, and the longest recent wait for a sync, in microseconds.
/// Then the resident memory and the free space of the data volume, in bytes. An earlier release has fewer values.
type LoadSample = [Option<u64>; 7];

/// The samples of this member, oldest first.
#[derive(Default)]
pub(crate) struct LastHour(Mutex<VecDeque<(Instant, LoadSample, ReasonCounts)>>);

impl LastHour {
    /// Encodes each sample as `[age_ms, [values]]`.
    pub(crate) fn load_json(&self) -> String {
        self.json(|load, _| json!(load))
    }

    /// Encodes each sample as `[age_ms, {reason: count}]`.
    pub(crate) fn errors_json(&self) -> String {
        self.json(|_, errors| json!(errors))
    }

    fn json(&self, part: fn(&LoadSample, &ReasonCounts) -> Value) -> String {
        let samples = self.samples();
        let samples = samples
            .iter()
            .map(|(at, load, errors)| json!([at.elapsed().as_millis() as u64, part(load, errors)]));
        Value::from_iter(samples).to_string()
    }

    fn push(&self, sample: LoadSample, errors: ReasonCounts) {
        let mut samples = self.samples();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((Instant::now(), sample, errors));
    }

    fn samples(&self) -> MutexGuard<'_, VecDeque<(Instant, LoadSample, ReasonCounts)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Takes samples until it is dropped.
pub(crate) async fn record<B: ApiBackend>(shared: &ServiceContext<B>) {
    let read = || {
        (
            [&READS[..], &WRITES[..]].map(|paths| frame::handled(shared, paths)),
            shared.metrics.latency(),
        )
    };
    let mut before = read();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = read();
        let count = |kind: usize| now.0[kind].checked_sub(before.0[kind]);
        let p99 = |kind: usize| quantiles(&before.1[kind], &now.1[kind]).map(|found| found.p99_us as u64);
        let sync_us = shared.backend.health().sync_latency.as_micros() as u64;
        let bytes = own_report(shared).bytes;
        let [memory, free] = [bytes.resident_memory, bytes.data_volume_free].map(|size| Some(size? as u64));
        let load = [count(0), count(1), p99(0), p99(1), Some(sync_us), memory, free];
        shared
            .last_hour
            .push(load, shared.metrics.symptoms().take_counts());
        before = now;
    }
}

pub(super) async fn json<B: ApiBackend>(shared: &ServiceContext<B>, root: &RootPermit) -> String {
    let now_ms = crate::auth::now_ms();
    let ask = |query| shared.query_members(root, query, true);
    let (responses, errors) = tokio::join!(ask(MemberQuery::LastHour), ask(MemberQuery::LastHourErrors));
    let members = responses.into_iter().map(|(member, response)| {
        let samples = response
            .and_then(|response| serde_json::from_slice::<Vec<(u64, Vec<Option<u64>>)>>(&response).ok());
        let errors = errors.iter().find(|(peer, _)| peer.id == member.id);
        let errors = errors
            .and_then(|(_, json)| serde_json::from_slice::<Vec<(u64, ReasonCounts)>>(json.as_ref()?).ok());
        json!({ "name": member.info.name, "samples": samples, "errors": errors })
    });
    json!({ "now_ms": now_ms, "interval_ms": INTERVAL.as_millis() as u64, "members": Value::from_iter(members) }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn keeps_one_hour() {
        let hour = LastHour::default();
        for number in 0..1000 {
            hour.push([Some(number); 7], ReasonCounts::new());
            tokio::time::advance(INTERVAL).await;
        }
        assert!(hour.load_json().starts_with("[[3600000,[280,"));
    }
}
