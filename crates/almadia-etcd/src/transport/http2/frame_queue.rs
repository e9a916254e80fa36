//! Queues the payloads of DATA frames, in memory proportional to their length.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::VecDeque;

/// Maximum size of a buffer of small payloads. The next payload starts another one.
const PACKED_BYTES_MAX: usize = 4096;

/// A queue that keeps the frame boundaries, so that a message in a frame of its own never counts as a partial message.
#[derive(Default)]
pub(super) struct FrameQueue {
    /// A payload that arrived in an empty queue. Most requests have no other, and so allocate nothing.
    first: Option<Bytes>,
    rest: VecDeque<QueuedPayloads>,
}

enum QueuedPayloads {
    Large(Bytes),
    /// One or more payloads, each after a byte with its length.
    Packed(BytesMut),
}

impl FrameQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none() && self.rest.is_empty()
    }

    pub(super) fn push(&mut self, payload: Bytes) {
        if self.is_empty() {
            self.first = Some(payload);
            return;
        }
        let Ok(len) = u8::try_from(payload.len()) else {
            return self.rest.push_back(QueuedPayloads::Large(payload));
        };
        let mut packed = match self.rest.pop_back() {
            Some(QueuedPayloads::Packed(packed)) if packed.len() + payload.len() < PACKED_BYTES_MAX => packed,
            last => {
                self.rest.extend(last);
                BytesMut::new()
            }
        };
        packed.put_u8(len);
        packed.put_slice(&payload);
        self.rest.push_back(QueuedPayloads::Packed(packed));
    }

    pub(super) fn pop(&mut self) -> Option<Bytes> {
        self.first.take().or_else(|| match self.rest.pop_front()? {
            QueuedPayloads::Large(payload) => Some(payload),
            QueuedPayloads::Packed(mut packed) => {
                let len = packed.get_u8();
                let payload = packed.split_to(len.into()).freeze();
                if !packed.is_empty() {
                    self.rest.push_front(QueuedPayloads::Packed(packed));
                }
                Some(payload)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn behaves_like_a_plain_queue(steps in prop::collection::vec(prop::option::of(0..300usize), 0..200)) {
            let (mut queue, mut model) = (FrameQueue::default(), VecDeque::new());
            for (step, byte) in steps.into_iter().zip(0u8..) {
                if let Some(payload) = step.map(|len| Bytes::from(vec![byte; len])) {
                    queue.push(payload.clone());
                    model.push_back(payload);
                } else {
                    prop_assert_eq!(queue.pop(), model.pop_front());
                }
                prop_assert_eq!(queue.is_empty(), model.is_empty());
            }
        }
    }

    #[test]
    fn frames_of_one_byte_take_two() {
        let mut queue = FrameQueue::default();
        (0..10 * PACKED_BYTES_MAX).for_each(|_| queue.push(Bytes::from_static(b"x")));
        assert_eq!(queue.rest.len(), 20);
    }
}
