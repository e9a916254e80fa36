//! Tests the cluster clock against wrong, stepping and missing wall clocks.

use super::*;
use proptest::prelude::*;

const SECOND: i64 = 1000;
const HOUR: i64 = 3600 * SECOND;
const YEAR: i64 = 365 * 24 * HOUR;
const START: i64 = 56 * YEAR;

/// A simulated cluster that appends an entry after each synchronization round.
struct Cluster {
    rules: ClockRules,
    anchor: Option<ClockAnchor>,
    log_time_ms: u64,
    elapsed_ms: i64,
}

impl Cluster {
    /// Creates a cluster whose log time is off by `log_error`, or whose log has no timestamp if it is `None`.
    fn start(log_error: Option<i64>) -> Self {
        Self {
            rules: ClockRules::default(),
            anchor: None,
            log_time_ms: log_error.map_or(0, |error| (START + error) as u64),
            elapsed_ms: 0,
        }
    }

    fn round(&self, voters_count: usize, errors: &[i64]) -> ClockSyncRound {
        let reading = |error: &i64| (START + self.elapsed_ms + error) as u64;
        ClockSyncRound {
            voters_count,
            readings: errors.iter().map(reading).collect(),
            is_overdue: true,
            log_time_ms: self.log_time_ms,
            is_log_applied: true,
            monotonic_ms: self.elapsed_ms as u64,
        }
    }

    /// Advances by `ms`, runs a round with the given clock errors, and returns the error of the next timestamp.
    fn after(&mut self, ms: i64, voters_count: usize, errors: &[i64]) -> Option<i64> {
        self.elapsed_ms += ms;
        let round = self.round(voters_count, errors);
        self.anchor = self.rules.next(self.anchor, &round);
        let time_ms = self.anchor?.time_at(round.monotonic_ms);
        self.log_time_ms = self.log_time_ms.max(time_ms);
        Some(time_ms as i64 - START - self.elapsed_ms)
    }
}

/// Returns all rotations of a list of clock errors in which `wrong_count` are `error`. Index 0 is the leader.
fn placements(responding_count: usize, wrong_count: usize, error: i64) -> Vec<Vec<i64>> {
    let mut errors = vec![0; responding_count];
    errors[..wrong_count].fill(error);
    let rotated = |_| {
        errors.rotate_right(1);
        errors.clone()
    };
    (0..responding_count).map(rotated).collect()
}

/// Test cases, as (voters, responding voters, responding voters with a wrong clock).
const MINORITIES: [(usize, usize, usize); 7] = [
    (2, 2, 1),
    (3, 3, 1),
    (3, 2, 1),
    (5, 5, 1),
    (5, 5, 2),
    (5, 4, 2),
    (5, 3, 2),
];

#[test]
fn restart_ignores_wrong_clocks_of_minority() {
    for (voters, responding, wrong) in MINORITIES {
        for errors in [YEAR, -YEAR, -START]
            .into_iter()
            .flat_map(|e| placements(responding, wrong, e))
        {
            // The second log is that of a restored backup.
            for log_error in [-SECOND, -90 * 24 * HOUR] {
                let error = Cluster::start(Some(log_error)).after(0, voters, &errors);
                assert_eq!(error, Some(0), "{voters} voters, {errors:?}, log {log_error}");
            }
        }
    }
}

#[test]
fn ignores_clock_steps_of_minority() {
    for (voters, responding, wrong) in MINORITIES {
        for errors in [YEAR, -YEAR, HOUR]
            .into_iter()
            .flat_map(|e| placements(responding, wrong, e))
        {
            let mut cluster = Cluster::start(None);
            assert_eq!(cluster.after(0, voters, &vec![0; voters]), Some(0));
            for pause in [100, HOUR, 100] {
                let error = cluster.after(pause, voters, &errors);
                assert_eq!(error, Some(0), "{voters} voters, {errors:?}");
            }
        }
    }
}

#[test]
fn new_cluster_uses_majority_or_earliest_clock() {
    for (voters, errors, expected) in [
        (1, &[0][..], 0),
        (2, &[YEAR, 0], 0),
        (2, &[0, -YEAR], -YEAR),
        (3, &[YEAR, 0], 0),
        (3, &[YEAR, 0, 0], 0),
        (3, &[-YEAR, 0, 0], 0),
        (3, &[300, -200, YEAR], 300),
        (5, &[-YEAR, YEAR, 0, 0, 0], 0),
    ] {
        let mut cluster = Cluster::start(None);
        assert_eq!(cluster.after(0, voters, errors), Some(expected), "{errors:?}");
        assert_eq!(cluster.after(HOUR, voters, &vec![0; voters]), Some(0));
    }
}

#[test]
fn initial_time_waits_for_majority_and_tie_breaker() {
    let cluster = Cluster::start(None);
    let first = |errors: &[i64], is_overdue| {
        let round = ClockSyncRound {
            is_overdue,
            ..cluster.round(3, errors)
        };
        ClockRules::default().next(None, &round).is_some()
    };
    let replaying = ClockSyncRound {
        is_log_applied: false,
        ..cluster.round(2, &[-YEAR, 0])
    };
    assert_eq!(ClockRules::default().next(None, &replaying), None);
    assert!(!first(&[0], true));
    assert!(!first(&[-YEAR, 0], false));
    assert!(first(&[-YEAR, 0], true) && first(&[0, 0], false) && first(&[-YEAR, 0, YEAR], false));
}

#[test]
fn isolated_leader_follows_monotonic_clock() {
    let mut cluster = Cluster::start(None);
    cluster.after(0, 3, &[0, 0, 0]);
    assert_eq!(cluster.after(HOUR, 3, &[YEAR]), Some(0));
}

/// The unavailable voter's clock was the furthest ahead of three accurate clocks.
#[test]
fn prefers_slightly_slow_clock_to_one_far_ahead() {
    let mut cluster = Cluster::start(Some(500));
    assert_eq!(cluster.after(0, 3, &[YEAR, 0]), Some(500));
    assert_eq!(cluster.after(100, 3, &[YEAR, 0]), Some(490));
    assert_eq!(cluster.after(SECOND, 3, &[YEAR, 0]), Some(0));
}

#[test]
fn log_time_ahead_of_clocks_advances_until_they_catch_up() {
    for voters in [1, 2, 3, 5] {
        let (mut cluster, correct) = (Cluster::start(None), vec![0; voters]);
        assert_eq!(cluster.after(0, voters, &vec![YEAR; voters]), Some(YEAR));
        assert_eq!(cluster.after(0, voters, &correct), Some(YEAR));
        for _ in 0..1000 {
            cluster.after(1, voters, &correct);
        }
        assert_eq!(cluster.after(0, voters, &correct), Some(YEAR - 100));
        // A restart loses the anchor.
        cluster.anchor = None;
        assert_eq!(cluster.after(0, voters, &correct), Some(YEAR - 100));
        assert_eq!(cluster.after(SECOND, voters, &correct), Some(YEAR - 200));
        assert_eq!(cluster.after(2 * YEAR, voters, &correct), Some(0));
    }
}

#[test]
fn wrong_time_is_discarded_if_not_yet_in_log() {
    let mut cluster = Cluster::start(Some(-SECOND));
    cluster.anchor = cluster.rules.next(None, &cluster.round(3, &[YEAR; 3]));
    assert_eq!(cluster.after(SECOND, 3, &[0; 3]), Some(0));
}

#[test]
fn sole_voter_accepts_large_step_only_if_it_persists() {
    let confirmation = STEP_CONFIRMATION_MS as i64;
    let mut cluster = Cluster::start(None);
    cluster.after(0, 1, &[0]);
    for _ in 0..2 {
        assert_eq!(cluster.after(SECOND, 1, &[YEAR]), Some(0));
        assert_eq!(cluster.after(confirmation - 1, 1, &[YEAR]), Some(0));
        assert_eq!(cluster.after(SECOND, 1, &[0]), Some(0));
    }
    assert_eq!(cluster.after(SECOND, 1, &[-YEAR]), Some(0));
    assert_eq!(cluster.after(SECOND, 1, &[-YEAR]), Some(-100));
    // As after a suspended machine resumes.
    assert_eq!(cluster.after(SECOND, 1, &[72 * HOUR]), Some(72 * HOUR));
    cluster.after(SECOND, 1, &[YEAR]);
    assert_eq!(cluster.after(confirmation, 1, &[YEAR]), Some(YEAR));
}

proptest! {
    #[test]
    fn time_is_monotonic_and_bounded_by_clocks_or_elapsed_time(
        voters in 1_usize..=5,
        rounds in proptest::collection::vec(
            (0..HOUR, proptest::collection::vec(proptest::sample::select(vec![0, 300, -HOUR, YEAR, -YEAR]), 1..=5)),
            1..30,
        ),
    ) {
        let mut cluster = Cluster::start(None);
        let mut last: Option<i64> = None;
        for (pause, mut errors) in rounds {
            errors.truncate(voters);
            let error = cluster.after(pause, voters, &errors);
            if let Some(last) = last {
                let error = error.unwrap();
                prop_assert!(error + pause >= last, "it went backwards");
                prop_assert!(error <= last.max(*errors.iter().max().unwrap()) + 1);
            }
            last = error;
        }
    }
}
