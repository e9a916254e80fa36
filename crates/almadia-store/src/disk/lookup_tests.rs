//! Tests how often a read of evicted records waits for the device.

use super::*;
use crate::disk::{Keeper, Options};
use crate::{Paging, View};
use almadia_command::{Kind, LogIndex, Put, Range, Term};
use almadia_disk::{DiskError, MemDisk};
use std::collections::BTreeSet;
use std::sync::Mutex;

/// A device behind a page cache. One wait completes all reads that are in flight.
#[derive(Debug, Default)]
struct Device {
    cached: BTreeSet<(u64, u64)>,
    in_flight: BTreeSet<(u64, u64)>,
    in_flight_max: usize,
    prefetches: usize,
    waits: usize,
}

#[derive(Debug)]
struct DeviceFile {
    segment: Arc<OpenSegment>,
    device: Arc<Mutex<Device>>,
}

impl DiskFile for DeviceFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        let device = &mut *self.device.lock().unwrap();
        device.waits += 1;
        device.in_flight_max = device.in_flight_max.max(device.in_flight.len());
        device.cached.append(&mut device.in_flight);
        device.cached.insert((self.segment.info.generation, offset));
        self.segment.file.read_at(offset, buffer)
    }

    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let device = self.device.lock().unwrap();
        device.cached.contains(&(self.segment.info.generation, offset))
            && self.segment.file.read_at(offset, buffer).is_ok()
    }

    fn prefetch(&self, offset: u64, _: u64) -> bool {
        let mut device = self.device.lock().unwrap();
        device.prefetches += 1;
        device.in_flight.insert((self.segment.info.generation, offset))
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.segment.file.len()
    }

    fn write_at(&self, _: u64, _: &[u8]) -> Result<(), DiskError> {
        unreachable!("a segment is immutable")
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        unreachable!("a segment is immutable")
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        unreachable!("a segment is immutable")
    }

    fn set_len(&self, _: u64) -> Result<(), DiskError> {
        unreachable!("a segment is immutable")
    }
}

/// A store with one block for each of its 1000 records, in which every tenth key begins with the same digit.
fn cold_view() -> (View, Arc<Mutex<Device>>) {
    let paging = Paging::new(256 << 10, |work| work());
    let options = Options {
        block_bytes: 1000,
        ..Options::deterministic()
    };
    let (mut keeper, mut store) =
        Keeper::open_paged(Arc::new(MemDisk::new()), options, Some(&paging)).unwrap();
    for number in 1..=1000 {
        let put = Put {
            key: format!("{}/{number}", number % 10).into(),
            value: vec![0; 8000].into(),
            ..Put::default()
        };
        assert!(store.apply_unheard(LogIndex(number), Term(1), &Kind::Put(put).into()));
        if number % 250 == 0 {
            keeper.checkpoint(&store.publish()).unwrap();
            while store.compact_slice(64) {}
        }
    }
    let (mut view, device) = (View::clone(&store.publish()), Arc::<Mutex<Device>>::default());
    let segments = &mut view.paged.as_mut().unwrap().segments;
    let on_device = |segment: &Arc<OpenSegment>| OpenSegment {
        info: segment.info,
        blocks: segment.blocks.clone(),
        file: Box::new(DeviceFile {
            segment: segment.clone(),
            device: device.clone(),
        }),
    };
    *segments = Arc::new(Segments {
        revision: segments.revision,
        open: segments.open.iter().map(on_device).map(Arc::new).collect(),
    });
    (view, device)
}

fn count_records(view: &View, key: &'static str, range_end: &'static str) -> usize {
    let range = Range {
        key: key.into(),
        range_end: range_end.into(),
        ..Range::default()
    };
    view.range(&range).unwrap().records.len()
}

#[test]
fn scattered_blocks_are_read_concurrently_and_cached_ones_are_not_prefetched() {
    let (view, device) = cold_view();
    for _ in 0..2 {
        assert_eq!(count_records(&view, "3", "4"), 100);
        let device = device.lock().unwrap();
        assert!((3..=4).contains(&device.waits), "{} waits", device.waits);
        assert_eq!(device.in_flight_max, PREFETCH_BLOCKS_MAX);
        assert_eq!(device.prefetches + device.waits, device.cached.len());
    }
}

#[test]
fn consecutive_blocks_are_left_to_read_ahead() {
    let (view, device) = cold_view();
    assert_eq!(count_records(&view, "0", "a"), 1000);
    let device = device.lock().unwrap();
    assert!(device.cached.len() > 950, "{} blocks", device.cached.len());
    assert!(device.prefetches < 25, "{} prefetches", device.prefetches);
}
