//! Tests the sampling of requests and the reports made from it.

use super::*;
use crate::proto::almadia_v1::Activity;
use std::time::Duration;

fn note(recent: &RecentRequests, kind: RequestKind, key: impl Fn() -> String, bytes: u64, port: u16) {
    let measures = RequestUsage {
        kind,
        count: 1,
        bytes,
        is_rejected: port == 0,
    };
    let address = SocketAddr::from(([10, 0, 0, 1], port));
    recent.note(measures, || {
        Sample::new(measures, key().as_bytes(), "ann", Some(address))
    });
}

fn row<'a>(rows: &'a [Activity], name: &str) -> &'a Activity {
    let found = rows.iter().find(|row| row.name == name);
    found.unwrap_or_else(|| panic!("{name} is not in {rows:?}"))
}

#[tokio::test(start_paused = true)]
async fn low_rate_is_counted_exactly_until_window_expires() {
    let recent = RecentRequests::new();
    for port in [0, 1, 1] {
        note(&recent, RequestKind::Write, || "/a/b/c".into(), 10, port);
        note(&recent, RequestKind::Read, || "job-17".into(), 5, 2);
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    let (interval_ms, samples) = recent.window();
    let top = report(&samples, 10);
    assert_eq!(interval_ms, 3000);
    let names = Vec::from_iter(top.prefixes.iter().map(|row| row.name.clone()));
    assert_eq!(names, ["/a/", "/a/b/", "job-"]);
    let written = row(&top.prefixes, "/a/");
    assert_eq!(
        (written.writes, written.written_bytes, written.rejected),
        (3, 30, 1)
    );
    assert_eq!(row(&top.keys, "job-17").read_bytes, 15);
    assert_eq!(row(&top.clients, "ann@10.0.0.1:1").writes, 2);
    assert_eq!(row(&top.clients, "ann@10.0.0.1").writes, 3);

    tokio::time::advance(Duration::from_secs(2)).await;
    assert_eq!(report(&recent.window().1, 10).total.unwrap().writes, 1);
}

/// The tolerance is more than seven standard deviations.
#[tokio::test(start_paused = true)]
async fn hot_prefix_is_found_in_fixed_memory() {
    let recent = RecentRequests::new();
    note(&recent, RequestKind::Write, || "/rare/large".into(), 100 << 20, 1);
    for number in 0..100_000 {
        note(
            &recent,
            RequestKind::Write,
            || format!("/t/{number}/k"),
            0,
            number as u16,
        );
        note(
            &recent,
            RequestKind::Write,
            || format!("/flood/ns/{number}"),
            0,
            0,
        );
    }
    note(&recent, RequestKind::Read, || "/quiet/k".into(), 0, 1);
    let (_, samples) = recent.window();
    assert_eq!(samples.len(), sampler::ITEMS_MAX + 1);
    let top = report(&samples, 3);
    let flood = row(&top.prefixes, "/flood/ns/");
    assert!((50_000..150_000).contains(&flood.writes), "{flood:?}");
    assert_eq!(flood.rejected, flood.writes);
    assert_eq!(row(&top.prefixes, "/rare/").written_bytes, 100 << 20);
    assert_eq!(row(&top.prefixes, "/quiet/").reads, 1);
}

/// The margins are more than seven standard deviations.
#[test]
fn sampling_skips_under_load_and_is_exact_afterwards() {
    let sampler = Sampler::default();
    let offer = |second, count| {
        let mut made = 0;
        (0..count).for_each(|_| sampler.offer(second, 1.0, || made += 1));
        made
    };
    offer(0, 50_000);
    assert!(offer(1, 50_000) < 2 * sampler::ITEMS_MAX);
    let estimate: f64 = sampler.window(1).iter().map(|((), scale)| scale).sum();
    assert!((70_000.0..140_000.0).contains(&estimate), "{estimate}");
    offer(2, 10);
    offer(3, 10);
    assert_eq!(sampler.window(6), [((), 1.0); 10]);
}

#[test]
fn prefixes_are_printable_and_stay_distinct() {
    let prefixes: [&[u8]; 4] = ["/é/".as_bytes(), b"\xff", br"\xff", b"\x1b\r\n"];
    assert_eq!(prefixes.map(printable), ["/é/", r"\xff", r"\\xff", r"\u{1b}\r\n"]);
}
