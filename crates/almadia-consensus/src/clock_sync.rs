//! Sets the cluster clock from the voters' wall clocks while this member is the leader.

use crate::clock::rules::{AGREEMENT_MS, ClockRules, ClockSyncRound};
use crate::clock::{STAMP_WAIT_MAX, to_ms};
use crate::idle::Ticker;
use crate::raft_handle::RaftHandle;
use almadia_command::Term;
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Intervals between the leader's clock comparisons, normally and before the first result.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
const FIRST_ROUND_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum wait for the remaining voters if the clocks disagree and the cluster clock is not set yet.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Compares the voters' clocks whenever this member leads, until consensus ends.
pub(crate) async fn run(handle: RaftHandle, ticker: Ticker) {
    while let Some(term) = handle.next_leadership().await {
        let (mut rules, elected_at) = (ClockRules::default(), Instant::now());
        if handle.clock().anchor().is_none() && handle.clock().wall_ms().is_some() {
            handle.send_heartbeats().await;
        }
        while handle.leads_in(term) {
            let is_first = handle.clock().anchor().is_none();
            let is_overdue = elected_at.elapsed() >= RESPONSE_WAIT_MAX;
            let has_time = compare_clocks(&handle, &mut rules, term, is_overdue);
            if !has_time && elected_at.elapsed() >= STAMP_WAIT_MAX && handle.view().applied().1 == term {
                handle.clock().set_unavailable(term);
            }
            if is_first && has_time {
                handle.send_heartbeats().await;
            }
            let is_urgent = !has_time && !is_overdue && handle.clock().wall_ms().is_some();
            match is_urgent {
                true => sleep(FIRST_ROUND_INTERVAL).await,
                false => ticker.next_tick(ROUND_INTERVAL).await,
            }
        }
    }
}

/// Runs one synchronization round and returns whether the cluster clock is set.
fn compare_clocks(handle: &RaftHandle, rules: &mut ClockRules, term: Term, is_overdue: bool) -> bool {
    let (clock, anchor, view) = (handle.clock(), handle.clock().anchor(), handle.view());
    let membership = handle.raft.metrics().borrow_watched().membership_config.clone();
    let mut round = ClockSyncRound {
        voters_count: 0,
        readings: Vec::new(),
        is_overdue,
        log_time_ms: view.time_ms(),
        is_log_applied: view.applied().1 == term,
        monotonic_ms: clock.monotonic_ms(),
    };
    let mut has_voter_without_clock = false;
    for voter in membership.voter_ids() {
        round.voters_count += 1;
        if voter == handle.own.0 {
            round.readings.extend(clock.wall_ms());
        } else if let Some(response) = handle.last_heartbeat(voter, term) {
            has_voter_without_clock |= response.wall_clock_ms.is_none();
            // The peer read its clock at an unknown moment of the round trip. Assuming the end never overestimates.
            let is_useful = anchor.is_none() || to_ms(response.round_trip()) <= AGREEMENT_MS;
            let age_ms = to_ms(response.received_at.elapsed());
            let reading = response.wall_clock_ms.filter(|_| is_useful);
            round.readings.extend(reading.map(|ms| ms.saturating_add(age_ms)));
        }
    }
    let next = rules.next(anchor, &round);
    match next {
        Some(anchor) => clock.set_anchor(anchor),
        None if has_voter_without_clock && !round.has_majority() => clock.set_unavailable(term),
        None => {}
    }
    next.is_some()
}
