//! Measures the cost of overwriting random keys in batches.
//!
//! Like the state machine, it publishes a view after each batch and drops the previous view. It runs first without
//! compaction, then with a compaction slice after each batch.
//!
//! `cargo run --release -p almadia-store --example overwrite [keys] [puts] [batch]`. CPU time is read from `/proc` for
//! the current thread. This is not a test, because the result depends on the machine.

mod common;

use almadia_command::{Command, Compact, Kind, LogIndex, Put, Range, Term};
use almadia_store::{Store, View};
use almadia_test_support::TestRng;
use bytes::Bytes;
use common::{cpu_ns, key, resident_bytes};
use std::hint::black_box;
use std::sync::Arc;

const VALUE_BYTES: usize = 256;
/// Number of puts to prepare at a time, so that preparing them barely affects the measurements.
const MADE: usize = 8192;
/// Number of revisions that compaction retains, and the number between compactions.
const READABLE: i64 = 10_000;
/// Number of revisions per compaction slice. One slice runs after each batch.
const SLICE: usize = 500;

struct Bench {
    store: Store,
    view: Arc<View>,
    applied: u64,
    batch: usize,
    value: Bytes,
}

/// CPU time of the puts (with publishing) and of the compaction after them.
#[derive(Default)]
struct CpuTimes {
    puts: u64,
    compaction: u64,
}

impl Bench {
    fn apply(&mut self, command: &Command) {
        self.applied += 1;
        let outcome = self.store.apply(LogIndex(self.applied), Term(1), command);
        outcome.result.expect("nothing here is refused");
    }

    /// Writes the numbered keys. If `compacting` is set, runs a compaction slice after each batch.
    fn put_all(&mut self, mut numbers: impl Iterator<Item = u64>, compacting: bool) -> CpuTimes {
        let mut spent = CpuTimes::default();
        loop {
            let puts: Vec<Command> = numbers
                .by_ref()
                .take(MADE)
                .map(|number| {
                    Command::from(Kind::Put(Put {
                        key: key(number),
                        value: self.value.clone(),
                        ..Put::default()
                    }))
                })
                .collect();
            if puts.is_empty() {
                return spent;
            }
            for batch in puts.chunks(self.batch) {
                let start = cpu_ns();
                batch.iter().for_each(|put| self.apply(put));
                self.view = self.store.publish();
                let between = cpu_ns();
                spent.puts += between - start;
                if compacting {
                    self.compact_some();
                    spent.compaction += cpu_ns() - between;
                }
            }
        }
    }

    fn compact_some(&mut self) {
        let upto = self.store.revision().0 - READABLE;
        if upto >= self.view.compacted().0 + READABLE {
            self.compact(upto);
        }
        if self.view.compaction_pending() {
            self.store.compact_slice(SLICE);
            self.view = self.store.publish();
        }
    }

    fn compact(&mut self, revision: i64) {
        self.apply(&Command::from(Kind::Compact(Compact {
            revision,
            physical: false,
        })));
        self.view = self.store.publish();
    }

    /// Reads 500 keys from random positions, at a revision (0: the current one).
    fn ranges(&self, rng: &mut TestRng, keys: u64, revision: i64) -> u64 {
        let times = if revision == 0 { 2000 } else { 10 };
        let starts: Vec<Bytes> = (0..times).map(|_| key(rng.below(keys))).collect();
        let start = cpu_ns();
        for key in starts {
            let range = Range {
                key,
                range_end: Bytes::from_static(b"/registry/pods0"),
                limit: 500,
                revision,
                ..Range::default()
            };
            drop(black_box(
                self.view.range(&range).expect("the revision is readable"),
            ));
        }
        (cpu_ns() - start) / times
    }

    fn gets(&self, rng: &mut TestRng, keys: u64, revision: i64) -> u64 {
        const TIMES: u64 = 200_000;
        let keys: Vec<Bytes> = (0..TIMES).map(|_| key(rng.below(keys))).collect();
        let start = cpu_ns();
        for key in keys {
            let range = Range {
                key,
                revision,
                ..Range::default()
            };
            drop(black_box(
                self.view.range(&range).expect("the revision is readable"),
            ));
        }
        (cpu_ns() - start) / TIMES
    }
}

fn reads(bench: &Bench, rng: &mut TestRng, keys: u64, old: i64) {
    for (what, revision) in [("now", 0), ("old", old)] {
        println!(
            "  get, {what:3}                        {:>9} ns",
            bench.gets(rng, keys, revision)
        );
        println!(
            "  range of 500, {what:3}               {:>9} ns",
            bench.ranges(rng, keys, revision)
        );
    }
}

fn main() {
    let mut arguments = std::env::args()
        .skip(1)
        .map(|argument| argument.parse().expect("a number"));
    let keys: u64 = arguments.next().unwrap_or(100_000);
    let puts: u64 = arguments.next().unwrap_or(1_000_000);
    let store = Store::empty();
    let mut bench = Bench {
        view: store.views().load(),
        store,
        applied: 0,
        batch: arguments.next().unwrap_or(64) as usize,
        value: Bytes::from(vec![b'v'; VALUE_BYTES]),
    };
    let mut rng = TestRng::new(1);
    let before = resident_bytes();
    let memory = || resident_bytes().saturating_sub(before) / 1024;

    let mut order: Vec<u64> = (0..keys).collect();
    for at in 1..order.len() {
        order.swap(at, rng.below(at as u64 + 1) as usize);
    }
    let spent = bench.put_all(order.into_iter(), false);
    println!("{keys} keys, batches of {}", bench.batch);
    println!("put, new key                       {:>9} ns", spent.puts / keys);
    println!(
        "  memory                           {:>9} B a key",
        memory() * 1024 / keys
    );
    reads(&bench, &mut rng, keys, 0);

    let loaded = bench.store.revision().0;
    let spent = bench.put_all((0..puts).map(|_| rng.below(keys)), false);
    println!("put over a key, no compaction      {:>9} ns", spent.puts / puts);
    println!(
        "  memory                           {:>9} B a version",
        memory() * 1024 / (keys + puts)
    );
    reads(&bench, &mut rng, keys, loaded);

    let start = cpu_ns();
    bench.compact(bench.store.revision().0);
    while bench.store.compact_slice(SLICE) {
        bench.view = bench.store.publish();
    }
    println!(
        "compaction, a revision             {:>9} ns",
        (cpu_ns() - start) / (keys + puts)
    );
    println!(
        "  memory                           {:>9} B a key",
        memory() * 1024 / keys
    );

    let spent = bench.put_all((0..puts).map(|_| rng.below(keys)), true);
    println!("put over a key, compaction behind  {:>9} ns", spent.puts / puts);
    println!(
        "  compaction, for each put         {:>9} ns",
        spent.compaction / puts
    );
    println!(
        "  memory                           {:>9} B a key",
        memory() * 1024 / keys
    );
    reads(&bench, &mut rng, keys, bench.store.revision().0 - READABLE / 2);
}
