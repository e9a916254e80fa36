//! Tests the encoding of the bootstrap messages.

use super::*;
use crate::bootstrap::{
    Accepted, Ballot, Frame, FrameError, InitialConfigAck, JoinAccepted, Prepare, Promise,
};
use almadia_identity::InitialMember;
use proptest::prelude::*;

fn found(is_awaited: bool) -> InitialConfig {
    let member = InitialMember {
        id: MemberId(3),
        name: "n".into(),
        peer_urls: vec!["p".into()],
        client_urls: vec!["c".into()],
        is_awaited,
    };
    InitialConfig {
        cluster: ClusterId(4),
        initial: vec![member],
    }
}

fn samples() -> [Frame; 9] {
    let ballot = Ballot {
        round: 5,
        proposer: MemberId(1),
    };
    let accepted = Accepted {
        ballot,
        found: found(true),
    };
    [
        Frame::Ask(MembershipQuery {
            member: MemberId(1),
            name: "a".into(),
            peer_urls: Vec::new(),
        }),
        Frame::Answer(MembershipReply {
            member: MemberId(2),
            name: "b".into(),
            cluster: ClusterId(4),
            offers: true,
            admits: false,
            founding: true,
            initial_names: vec!["a".into(), "b".into()],
            seen: [("a".to_owned(), MemberId(1))].into(),
            client_urls: vec!["c".into()],
            says: String::new(),
            ballots: false,
            vouches: MemberId(0),
        }),
        Frame::Found(found(false)),
        Frame::FoundAck(InitialConfigAck {
            cluster: ClusterId(4),
            member: MemberId(1),
        }),
        Frame::Ask(MembershipQuery {
            member: MemberId(1),
            name: "a".into(),
            peer_urls: vec!["p".into()],
        }),
        Frame::Admitted(JoinAccepted {
            cluster: ClusterId(4),
            member: MemberId(1),
        }),
        Frame::Prepare(Prepare {
            ballot,
            name: "a".into(),
            initial_names: vec!["a".into()],
        }),
        Frame::Promise(Promise {
            member: MemberId(2),
            is_given: true,
            ballot,
            cluster: ClusterId(0),
            known: ClusterId(9),
            accepted: Some(accepted.clone()),
        }),
        Frame::Accepted(accepted),
    ]
}

/// The wire format must stay compatible. These encodings are from version 0.1.
#[test]
fn golden_bytes() {
    let golden: [&[u8]; 9] = [
        b"\x0a\x0c\x09\x01\0\0\0\0\0\0\0\x12\x01a",
        b"\x12\x30\x09\x02\0\0\0\0\0\0\0\x12\x01b\x19\x04\0\0\0\0\0\0\0\x20\x01\x28\x01\x32\x01a\x32\x01b\
          \x3a\x0c\x0a\x01a\x11\x01\0\0\0\0\0\0\0\x42\x01c",
        b"\x1a\x1d\x09\x04\0\0\0\0\0\0\0\x12\x12\x09\x03\0\0\0\0\0\0\0\x12\x01n\x1a\x01p\x22\x01c",
        b"\x22\x12\x09\x04\0\0\0\0\0\0\0\x11\x01\0\0\0\0\0\0\0",
        b"\x0a\x0f\x09\x01\0\0\0\0\0\0\0\x12\x01a\x1a\x01p",
        b"\x2a\x12\x09\x04\0\0\0\0\0\0\0\x11\x01\0\0\0\0\0\0\0",
        // Ballots came in a later release.
        b"\x32\x13\x0a\x0b\x08\x05\x11\x01\0\0\0\0\0\0\0\x12\x01a\x1a\x01a",
        b"\x3a\x51\x09\x02\0\0\0\0\0\0\0\x10\x01\x1a\x0b\x08\x05\x11\x01\0\0\0\0\0\0\0\x29\x09\0\0\0\0\0\0\0\
          \x32\x2e\x0a\x0b\x08\x05\x11\x01\0\0\0\0\0\0\0\x12\x1f\x09\x04\0\0\0\0\0\0\0\x12\x14\x09\x03\0\0\0\0\0\0\0\
          \x12\x01n\x1a\x01p\x22\x01c\x28\x01",
        b"\x42\x2e\x0a\x0b\x08\x05\x11\x01\0\0\0\0\0\0\0\x12\x1f\x09\x04\0\0\0\0\0\0\0\x12\x14\x09\x03\0\0\0\0\0\0\0\
          \x12\x01n\x1a\x01p\x22\x01c\x28\x01",
    ];
    for (frame, golden) in samples().into_iter().zip(golden) {
        let bytes = frame.encode();
        assert_eq!(bytes.as_ref(), golden, "{frame:?}");
        assert_eq!(Frame::decode(bytes), Ok(frame));
    }
    let [_, Frame::Answer(answer), ..] = samples() else {
        panic!("the second is an answer");
    };
    let says = Frame::Answer(MembershipReply {
        says: "later".into(),
        ..answer
    });
    let bytes = says.encode();
    assert_eq!(
        bytes.as_ref(),
        [&golden[1][..1], b"\x37", &golden[1][2..], b"\x52\x05later"].concat()
    );
    assert_eq!(Frame::decode(bytes), Ok(says));
    assert_eq!(Frame::decode(bytes::Bytes::new()), Err(FrameError::Unknown));
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = Frame::decode(bytes.into());
    }

    #[test]
    fn decoding_corrupt_messages_does_not_panic(which in 0usize..9, at in any::<usize>(), with in any::<u8>()) {
        let mut bytes = samples()[which].encode().to_vec();
        let at = at % bytes.len();
        bytes[at] = with;
        let _ = Frame::decode(bytes.into());
    }
}
