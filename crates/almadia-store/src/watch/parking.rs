//! Bounds the events that streams keep in memory while they wait for their clients.
//!
//! A stream parks the events of a large response between two chunks. Above the limit, the oldest parked events are
//! dropped and later reloaded on demand, so no stream ever waits for memory held by another.

use super::event::EventBatch;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The parked events of all streams of a store.
#[derive(Debug, Default)]
pub(super) struct ParkedEvents(Mutex<ParkedEventsState>);

#[derive(Debug, Default)]
struct ParkedEventsState {
    /// Parked batches by ticket number, which is the arrival order. Numbers are nonzero and never reused.
    parked: BTreeMap<u64, ParkedBatch>,
    last_number: u64,
    bytes: u64,
}

/// A parked batch. Its memory is counted once, even if several streams parked it.
#[derive(Debug)]
struct ParkedBatch {
    event_batch: Arc<EventBatch>,
    tickets: usize,
}

/// A handle to a parked batch. The batch is freed when its last ticket is dropped.
#[derive(Debug)]
pub(super) struct ParkedBatchHandle {
    parking: Arc<ParkedEvents>,
    number: u64,
}

impl ParkedEvents {
    /// Parks `event_batch` and drops older batches to stay within `bytes_max`. The newest batch is always kept.
    pub(super) fn park(self: &Arc<Self>, event_batch: Arc<EventBatch>, bytes_max: u64) -> ParkedBatchHandle {
        let mut dropped = Vec::new();
        let mut state = self.state();
        let mut number = event_batch.ticket_number.load(Ordering::Relaxed);
        if let Some(parked) = state.parked.get_mut(&number) {
            parked.tickets += 1;
        } else {
            state.last_number += 1;
            number = state.last_number;
            event_batch.ticket_number.store(number, Ordering::Relaxed);
            state.bytes += event_batch.memory_bytes();
            while state.bytes > bytes_max
                && let Some((_, oldest)) = state.parked.pop_first()
            {
                state.bytes -= oldest.event_batch.memory_bytes();
                dropped.push(oldest);
            }
            state.parked.insert(
                number,
                ParkedBatch {
                    event_batch,
                    tickets: 1,
                },
            );
        }
        ParkedBatchHandle {
            parking: self.clone(),
            number,
        }
    }

    /// Returns the memory used by all parked events.
    pub(super) fn bytes(&self) -> u64 {
        self.state().bytes
    }

    fn state(&self) -> MutexGuard<'_, ParkedEventsState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ParkedBatchHandle {
    /// Returns the batch, unless it was dropped to free memory.
    pub(super) fn redeem(self) -> Option<Arc<EventBatch>> {
        let state = self.parking.state();
        state
            .parked
            .get(&self.number)
            .map(|parked| parked.event_batch.clone())
    }
}

impl Drop for ParkedBatchHandle {
    fn drop(&mut self) {
        let mut state = self.parking.state();
        let Some(parked) = state.parked.get_mut(&self.number) else {
            return;
        };
        parked.tickets -= 1;
        if parked.tickets == 0 {
            let bytes = parked.event_batch.memory_bytes();
            state.bytes -= bytes;
            state.parked.remove(&self.number);
        }
    }
}
