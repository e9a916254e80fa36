//! Benchmarks the overhead of call metrics.
//! Prints the result and asserts nothing. Set `ALMADIA_MEASURE_CALLS` to the number of calls for a longer run.

use super::Metrics;
use std::hint::black_box;
use std::time::{Duration, Instant};
use tonic::body::Body;
use tonic::codegen::http::{self, HeaderMap, HeaderName, HeaderValue};

const PUT: &str = "/etcdserverpb.KV/Put";

/// Returns the headers that etcd's clients send with each call.
fn headers() -> HeaderMap {
    HeaderMap::from_iter([(
        HeaderName::from_static("client-api-version"),
        HeaderValue::from_static("3.6"),
    )])
}

/// Records all metrics of a unary call in the same order as the router: start, client version, duration and status.
fn count(metrics: &Metrics, headers: &HeaderMap) {
    let method = metrics.begin(black_box(PUT)).expect("it is a method");
    let known = metrics.note_version(black_box(headers), method.is_stream());
    known.expect("the version is text");
    let unanswered = method.unanswered();
    let begun = Instant::now();
    method.note_time(begun.elapsed());
    unanswered.end();
    black_box(method.note(http::Response::new(Body::empty()), ()));
}

fn calls() -> u32 {
    let asked = std::env::var("ALMADIA_MEASURE_CALLS").ok();
    asked.map_or(1000, |calls| {
        calls.parse().expect("ALMADIA_MEASURE_CALLS is a number")
    })
}

fn tell(name: &str, took: Duration, calls: u32) {
    println!("{name}: {:.0} ns", took.as_secs_f64() * 1e9 / f64::from(calls));
}

fn measured(name: &str, calls: u32, mut once: impl FnMut()) {
    let begun = Instant::now();
    for _ in 0..calls {
        once();
    }
    tell(name, begun.elapsed(), calls);
}

#[test]
fn measure_call_counting_overhead() {
    let calls = calls();
    let (metrics, headers) = (Metrics::default(), headers());
    let method = metrics.begin(PUT).expect("it is a method");
    measured("one call, all of it", calls, || count(&metrics, &headers));
    measured(
        "of that: finding the method, counting that it begins",
        calls,
        || {
            black_box(metrics.begin(black_box(PUT)));
        },
    );
    measured("of that: the version of its client", calls, || {
        let known = metrics.note_version(black_box(&headers), false);
        known.expect("the version is text");
    });
    measured("of that: reading the clock twice", calls, || {
        black_box(Instant::now().elapsed());
    });
    measured("of that: both histograms of how long it took", calls, || {
        method.note_time(black_box(Duration::from_micros(350)));
    });
    let begun = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| (0..calls).for_each(|_| count(&metrics, &headers)));
        }
    });
    tell(
        "one call while another thread counts, too",
        begun.elapsed(),
        calls,
    );
    let (counted, _) = metrics.handled(PUT);
    assert_eq!(counted, 3 * u64::from(calls), "everything was counted");
}
