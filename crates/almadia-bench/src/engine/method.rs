//! Defines gRPC method descriptors and the state of long-lived streams.
//!
//! This module performs no I/O.

#[doc(hidden)]
pub use self::StreamingMode as Style;

/// A gRPC method's path and streaming mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Method {
    /// `/package.Service/Method`.
    pub path: &'static str,
    /// The method's streaming mode.
    pub style: StreamingMode,
}

/// The streaming mode of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamingMode {
    /// One request and one response per stream.
    Unary,
    /// All calls of a client share a stream that stays open; each message has one response.
    Exchange,
    /// A client's stream stays open, and the server sends messages at any time.
    Subscription,
}

impl Method {
    /// Creates a unary method, which uses one stream per call.
    pub const fn unary(path: &'static str) -> Self {
        Self {
            path,
            style: StreamingMode::Unary,
        }
    }

    /// Creates a method whose calls share one stream per client.
    pub const fn exchange(path: &'static str) -> Self {
        Self {
            path,
            style: StreamingMode::Exchange,
        }
    }

    /// Creates a method whose responses are streamed by the server.
    pub const fn subscription(path: &'static str) -> Self {
        Self {
            path,
            style: StreamingMode::Subscription,
        }
    }
}

/// The state of a long-lived stream.
#[derive(Clone, Debug)]
pub struct OpenStream {
    /// The stream ID.
    pub number: u32,
    /// The streaming mode, which is never `Unary`.
    pub style: StreamingMode,
    /// The remaining send window in bytes.
    pub send_window: i64,
    /// Bytes received since the receive window was last replenished.
    pub received_since_refill: u32,
    /// Whether the client is waiting for a message and has not been notified yet.
    pub is_awaited: bool,
}

impl OpenStream {
    /// Creates a stream with the given initial send window.
    pub fn new(number: u32, style: StreamingMode, send_window: i64) -> Self {
        Self {
            number,
            style,
            send_window,
            received_since_refill: 0,
            is_awaited: false,
        }
    }

    /// Consumes send window capacity. Returns `false` if there is not enough.
    pub fn take_window(&mut self, bytes: usize) -> bool {
        let has_room = self.send_window >= bytes as i64;
        if has_room {
            self.send_window -= bytes as i64;
        }
        has_room
    }
}

/// Splits `bytes` into the first gRPC message's payload and the remainder. Returns `None` if it is incomplete.
pub fn split_message(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (front, rest) = bytes.split_first_chunk::<5>()?;
    let len = u32::from_be_bytes([front[1], front[2], front[3], front[4]]);
    rest.split_at_checked(len as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_message_requires_complete_message() {
        let bytes = [0, 0, 0, 0, 2, b'a', b'b', 0, 0];
        assert_eq!(split_message(&bytes), Some((&b"ab"[..], &[0, 0][..])));
        assert_eq!(split_message(&bytes[..6]), None);
        assert_eq!(split_message(&bytes[7..]), None);
        assert_eq!(split_message(&[0; 5]), Some((&[][..], &[][..])));
    }
}
