//! Tests the encoding and validation of the handshake.

use super::*;
use proptest::prelude::*;

fn dialer() -> Hello {
    Hello {
        version: 1,
        version_min: 1,
        group: GroupId([7; 16]),
        cluster: ClusterId(0xc1),
        from: MemberId(0xa),
        from_name: "a".into(),
        to: MemberId(0xb),
        to_name: "b".into(),
        lane: Lane::Append as u8,
    }
}

fn listener() -> Hello {
    Hello {
        from: MemberId(0xb),
        from_name: "b".into(),
        to: MemberId(0),
        to_name: String::new(),
        ..dialer()
    }
}

/// Validates the handshake on both sides, and returns the two results.
fn verdicts(dialer: &Hello, listener: &Hello) -> (Result<(), HelloRefusal>, Result<(), HelloRefusal>) {
    (check(listener, dialer), check(dialer, listener))
}

/// The wire format must stay compatible. These encodings are from version 0.1.
#[test]
fn golden_bytes() {
    let bytes = dialer().encode();
    let mut golden = b"ALMD\x01\x01\x00\x01\x00".to_vec();
    golden.extend([7; 16]);
    golden.extend(b"\xc1\0\0\0\0\0\0\0\x0a\0\0\0\0\0\0\0\x0b\0\0\0\0\0\0\0\x03\x01\0a\x01\0b");
    assert_eq!(bytes.as_ref(), golden);
    assert_eq!(decode(&bytes), Ok(FirstFrame::Hello(dialer())));
    let refusal = encode_refusal("no");
    assert_eq!(refusal.as_ref(), b"ALMD\x02\x02\0no");
    assert_eq!(decode(&refusal), Ok(FirstFrame::Refusal("no".into())));
}

#[test]
fn long_reason_is_truncated_at_char_boundary() {
    let bytes = encode_refusal(&"ñ".repeat(3000));
    let Ok(FirstFrame::Refusal(reason)) = decode(&bytes) else {
        panic!("not a refusal")
    };
    assert_eq!(reason, "ñ".repeat(512));
}

#[test]
fn bad_magic_and_unknown_kind_are_distinct_errors() {
    assert_eq!(decode(b"GET / HTTP/1.1"), Err(HelloError::Magic));
    assert_eq!(decode(b""), Err(HelloError::Magic));
    assert_eq!(decode(b"ALMD\x09"), Err(HelloError::Kind(9)));
    assert_eq!(decode(&vec![b'A'; HELLO_BYTES_MAX + 1]), Err(HelloError::Damaged));
}

#[test]
fn matching_handshake_is_accepted() {
    assert_eq!(verdicts(&dialer(), &listener()), (Ok(()), Ok(())));
}

#[test]
fn mismatch_is_rejected_by_both_sides_with_reason() {
    type Change = fn(&mut Hello);
    let cases: [(Change, &str); 7] = [
        (
            |hello| (hello.group, hello.cluster) = (GroupId([8; 16]), ClusterId(2)),
            "cluster token mismatch",
        ),
        (|hello| hello.cluster = ClusterId(2), "another cluster"),
        (
            |hello| hello.cluster = ClusterId(0),
            "does not belong to a cluster yet",
        ),
        (|hello| (hello.version, hello.version_min) = (9, 8), "protocol"),
        (|hello| hello.from = MemberId(0xa), "connected to itself"),
        (
            |hello| hello.from = MemberId(0xe),
            "expected member b b, found member e b",
        ),
        (|hello| hello.lane = 77, "connection type (77)"),
    ];
    for (change, words) in cases {
        let mut other = listener();
        change(&mut other);
        let (at_listener, at_dialer) = verdicts(&dialer(), &other);
        let reason = at_dialer.expect_err(words).to_string();
        assert!(reason.contains(words), "{reason}");
        assert!(at_listener.is_err(), "{words}");
    }
}

/// A removed member is notified even if it dials a member that no longer exists. No other member gets this response.
#[test]
fn removed_member_is_notified_regardless_of_recipient() {
    let removed = |id| id == MemberId(0xa);
    let is_told = |dialer: &Hello| {
        let verdict = admit(&listener(), dialer, removed);
        matches!(verdict, Err(HelloRefusal::Removed { member, .. }) if member == dialer.from)
    };
    let looks_elsewhere = |dialer: Hello| Hello {
        to: MemberId(0xdead),
        ..dialer
    };
    assert!(is_told(&dialer()));
    assert!(is_told(&looks_elsewhere(dialer())));
    let other = Hello {
        from: MemberId(0xf),
        ..dialer()
    };
    assert_eq!(admit(&listener(), &other, removed), Ok(()));
    let lost = admit(&listener(), &looks_elsewhere(other), removed);
    assert!(matches!(lost, Err(HelloRefusal::Member { .. })), "{lost:?}");
    for stranger in [
        Hello {
            cluster: ClusterId(0xc2),
            ..dialer()
        },
        Hello {
            group: GroupId([8; 16]),
            cluster: ClusterId(0xc2),
            ..dialer()
        },
    ] {
        assert!(!is_told(&stranger) && !is_told(&looks_elsewhere(stranger)));
    }
}

#[test]
fn bootstrap_lane_requires_only_a_name() {
    let asking = Hello {
        cluster: ClusterId(0),
        to: MemberId(0),
        lane: Lane::Founding as u8,
        ..dialer()
    };
    let answering = Hello {
        lane: Lane::Founding as u8,
        ..listener()
    };
    assert_eq!(verdicts(&asking, &answering), (Ok(()), Ok(())));
    let somebody_else = Hello {
        from_name: "c".into(),
        ..answering.clone()
    };
    let (at_listener, at_dialer) = verdicts(&asking, &somebody_else);
    assert!(matches!(at_listener, Err(HelloRefusal::Member { .. })));
    assert!(matches!(at_dialer, Err(HelloRefusal::Member { .. })));
    let nobody = Hello {
        to_name: String::new(),
        ..asking
    };
    assert!(matches!(
        check(&answering, &nobody),
        Err(HelloRefusal::Member { .. })
    ));
}

/// A joining member finds the cluster by address, so its token and member names may be outdated. This exemption does
/// not let two members without a cluster bootstrap one.
#[test]
fn joining_member_needs_neither_token_nor_names() {
    let joiner = Hello {
        cluster: ClusterId(0),
        group: GroupId([8; 16]),
        to: MemberId(0),
        to_name: "old".into(),
        lane: Lane::Founding as u8,
        ..dialer()
    };
    let member = Hello {
        lane: Lane::Founding as u8,
        ..listener()
    };
    let joined = |member: &Hello| {
        let mut joiner = joiner.clone();
        joiner.join(member);
        verdicts(&joiner, member)
    };
    assert!(verdicts(&joiner, &member).0.is_err());
    assert_eq!(joined(&member), (Ok(()), Ok(())));
    let empty = Hello {
        cluster: ClusterId(0),
        ..member
    };
    assert!(matches!(joined(&empty).0, Err(HelloRefusal::Group { .. })));
    // It goes on with its own token, and the others know it by the cluster.
    let later = Hello {
        group: GroupId([8; 16]),
        ..dialer()
    };
    assert_eq!(verdicts(&later, &listener()), (Ok(()), Ok(())));

    let bytes = joiner.encode_joining();
    assert!(is_joining(&bytes) && !is_joining(&joiner.encode()));
    assert_eq!(
        decode(&bytes),
        Ok(FirstFrame::Hello(joiner)),
        "for older releases"
    );
}

/// All lanes except bootstrap require a member ID, because a name does not identify an instance.
#[test]
fn non_bootstrap_lanes_require_member_id() {
    let nameless = Hello {
        to: MemberId(0),
        ..dialer()
    };
    assert!(matches!(
        check(&listener(), &nameless),
        Err(HelloRefusal::Member { .. })
    ));
    let idless = Hello {
        from: MemberId(0),
        ..dialer()
    };
    assert!(matches!(
        check(&listener(), &idless),
        Err(HelloRefusal::Member { .. })
    ));
}

/// A newer release is accepted if it still supports this protocol version.
#[test]
fn overlapping_version_ranges_are_accepted() {
    let newer = Hello {
        version: 3,
        version_min: 1,
        ..dialer()
    };
    assert_eq!(verdicts(&newer, &listener()), (Ok(()), Ok(())));
}

fn any_hello() -> impl Strategy<Value = Hello> {
    let numbers = (any::<u16>(), any::<u16>(), any::<[u8; 16]>(), any::<u8>());
    let ids = (any::<u64>(), any::<u64>(), any::<u64>());
    (numbers, ids, ".{0,40}", "[a-z0-9-]{0,40}").prop_map(|(numbers, ids, from_name, to_name)| Hello {
        version: numbers.0,
        version_min: numbers.1,
        group: GroupId(numbers.2),
        cluster: ClusterId(ids.0),
        from: MemberId(ids.1),
        from_name,
        to: MemberId(ids.2),
        to_name,
        lane: numbers.3,
    })
}

proptest! {
    #[test]
    fn handshake_round_trips(hello in any_hello(), tail in proptest::collection::vec(any::<u8>(), 0..20)) {
        let mut bytes = hello.encode().to_vec();
        bytes.extend(tail);
        prop_assert_eq!(decode(&bytes), Ok(FirstFrame::Hello(hello)));
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(decode(&bytes).is_err());
    }

    #[test]
    fn decoding_corrupt_handshake_does_not_panic(hello in any_hello(), at in any::<usize>(), with in any::<u8>(), end in any::<usize>()) {
        let mut bytes = hello.encode().to_vec();
        let at = at % bytes.len();
        bytes[at] = with;
        bytes.truncate(end % (bytes.len() + 1));
        let _ = (decode(&bytes), is_joining(&bytes));
    }

    /// Both sides agree on group, cluster and version.
    #[test]
    fn rejection_is_symmetric(ours in any_hello(), theirs in any_hello()) {
        prop_assert_eq!(check(&ours, &theirs).is_err(), check(&theirs, &ours).is_err());
    }
}
