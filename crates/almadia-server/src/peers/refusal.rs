//! Encodes why a listener has rejected a hello, in a byte after the message.

use almadia_member::handshake::encode_refusal;

/// Releases up to 0.4.0 recognize the rejection of a duplicate by this prefix of its message.
pub(super) const DUPLICATE_PREFIX: &str = "duplicate member: ";

/// The causes on which a dialer acts. The discriminants are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RefusalCause {
    Other = 0,
    /// The dialer is a copy of a running member, and must exit.
    Duplicate = 1,
    Certificate = 2,
    /// The listener has the name that the dialer expects, but another ID.
    Replaced = 3,
    /// An earlier release has sent only a message.
    Unstated = 255,
}

impl RefusalCause {
    pub(super) fn encode(self, message: &str) -> Vec<u8> {
        [&encode_refusal(message)[..], &[self as u8]].concat()
    }

    /// Returns the cause in a rejection `frame` that has this message.
    pub(super) fn decode(frame: &[u8], message: &str) -> Self {
        match frame.get(encode_refusal(message).len()) {
            Some(1) => Self::Duplicate,
            Some(2) => Self::Certificate,
            Some(3) => Self::Replaced,
            // Releases up to 0.4.0 send only the message.
            None if message.starts_with(DUPLICATE_PREFIX) => Self::Duplicate,
            None if message.contains("certificate") => Self::Certificate,
            None => Self::Unstated,
            Some(_) => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RefusalCause::{Certificate, Duplicate, Other, Replaced, Unstated};
    use super::*;
    use almadia_member::handshake::{FirstFrame, decode};

    fn cause_of(frame: &[u8]) -> RefusalCause {
        let Ok(FirstFrame::Refusal(message)) = decode(frame) else {
            panic!("not a rejection")
        };
        RefusalCause::decode(frame, &message)
    }

    #[test]
    fn message_decides_only_for_earlier_releases() {
        let long = "é".repeat(2000);
        for (message, inferred) in [
            ("duplicate member: a", Duplicate),
            ("this is certificate-store-1", Certificate),
            (&long, Unstated),
        ] {
            assert_eq!(cause_of(&encode_refusal(message)), inferred);
            for cause in [Other, Duplicate, Certificate, Replaced] {
                assert_eq!(cause_of(&cause.encode(message)), cause);
            }
        }
    }
}
