//! Compares the output with the exact output of etcdctl 3.7.1.

use std::time::Duration;

use almadia_proto::etcdserverpb::response_op::Response;
use almadia_proto::etcdserverpb::{
    DeleteRangeResponse, LeaseGrantResponse, LeaseTimeToLiveResponse, Member, PutResponse, RangeResponse,
    ResponseHeader, ResponseOp, TxnResponse, WatchResponse,
};
use almadia_proto::mvccpb::{Event, KeyValue};

use super::*;

const HEADER: ResponseHeader = ResponseHeader {
    cluster_id: 3_672_683_511_266_612_443,
    member_id: 13_823_782_492_113_268_430,
    revision: 5,
    raft_term: 2,
};
const HEADER_JSON: &str =
    r#"{"cluster_id":3672683511266612443,"member_id":13823782492113268430,"revision":5,"raft_term":2}"#;

fn pair() -> KeyValue {
    KeyValue {
        key: "a".into(),
        value: "2".into(),
        create_revision: 2,
        mod_revision: 3,
        version: 2,
        lease: 0,
    }
}

const PAIR_JSON: &str = r#"{"key":"YQ==","create_revision":2,"mod_revision":3,"version":2,"value":"Mg=="}"#;

#[track_caller]
fn check(answer: &PrintableResponse, kind: Kind, hex: bool, expected: &str) {
    let printed =
        render(EtcdctlFormat { kind, hex }, Some(answer), b"", &Value::Null).expect("a form that exists");
    assert_eq!(String::from_utf8_lossy(&printed), expected);
}

#[test]
fn formats_key_responses() {
    let put = PrintableResponse::Put(PutResponse {
        header: Some(HEADER),
        prev_kv: Some(pair()),
    });
    check(&put, Kind::Simple, false, "OK\na\n2\n");
    check(&put, Kind::Simple, true, "OK\n\\x61\n\\x32\n");
    let json = format!("{{\"header\":{HEADER_JSON},\"prev_kv\":{PAIR_JSON}}}\n");
    check(&put, Kind::Json, false, &json);
    let fields = "\"ClusterID\" : 3672683511266612443\n\"MemberID\" : 13823782492113268430\n\"Revision\" : 5\n\
        \"RaftTerm\" : 2\n\"PrevKey\" : \"a\"\n\"PrevCreateRevision\" : 2\n\"PrevModRevision\" : 3\n\"PrevVersion\" : 2\n\
        \"PrevValue\" : \"2\"\n\"PrevLease\" : 0\n";
    check(&put, Kind::Fields, false, fields);
    // etcdctl has no table for it.
    check(&put, Kind::Table, false, "OK\na\n2\n");
    let range = RangeResponse {
        header: Some(HEADER),
        kvs: vec![pair()],
        more: true,
        count: 3,
    };
    check(
        &PrintableResponse::Values(range.clone()),
        Kind::Simple,
        false,
        "2\n",
    );
    let json = format!("{{\"header\":{HEADER_JSON},\"kvs\":[{PAIR_JSON}],\"more\":true,\"count\":3}}\n");
    check(&PrintableResponse::Get(range), Kind::Json, true, &json);
    let nothing = PrintableResponse::Get(RangeResponse {
        header: Some(HEADER),
        ..RangeResponse::default()
    });
    check(&nothing, Kind::Simple, false, "");
    check(
        &nothing,
        Kind::Json,
        false,
        &format!("{{\"header\":{HEADER_JSON}}}\n"),
    );
}

#[test]
fn formats_txn_and_watch_responses() {
    let response = |response| ResponseOp {
        response: Some(response),
    };
    let txn = PrintableResponse::Txn(TxnResponse {
        header: Some(HEADER),
        succeeded: true,
        responses: vec![
            response(Response::ResponsePut(PutResponse::default())),
            response(Response::ResponseDeleteRange(DeleteRangeResponse {
                deleted: 1,
                ..DeleteRangeResponse::default()
            })),
        ],
    });
    check(&txn, Kind::Simple, false, "SUCCESS\n\nOK\n\n1\n");
    let json = format!(
        "{{\"header\":{HEADER_JSON},\"succeeded\":true,\"responses\":[{{\"Response\":{{\"response_put\":{{}}}}}},\
         {{\"Response\":{{\"response_delete_range\":{{\"deleted\":1}}}}}}]}}\n"
    );
    check(&txn, Kind::Json, false, &json);
    let event = Event {
        r#type: 1,
        kv: Some(KeyValue {
            key: "a".into(),
            mod_revision: 5,
            ..KeyValue::default()
        }),
        prev_kv: Some(pair()),
    };
    let watch = PrintableResponse::Watch(WatchResponse {
        header: Some(HEADER),
        events: vec![event],
        ..WatchResponse::default()
    });
    check(&watch, Kind::Simple, false, "DELETE\na\n2\na\n\n");
    let json = format!(
        "{{\"Header\":{HEADER_JSON},\"Events\":[{{\"type\":1,\"kv\":{{\"key\":\"YQ==\",\"mod_revision\":5}},\"prev_kv\":{PAIR_JSON}}}],\
         \"CompactRevision\":0,\"Canceled\":false,\"Created\":false,\"CancelReason\":\"\"}}\n"
    );
    check(&watch, Kind::Json, false, &json);
}

#[test]
fn formats_lease_responses() {
    let grant = PrintableResponse::Grant(LeaseGrantResponse {
        header: Some(HEADER),
        id: 0x5b,
        ttl: 100,
        error: String::new(),
    });
    check(
        &grant,
        Kind::Simple,
        false,
        "lease 000000000000005b granted with TTL(100s)\n",
    );
    let json = format!(
        "{},\"ID\":91,\"TTL\":100,\"Error\":\"\"}}\n",
        HEADER_JSON.trim_end_matches('}')
    );
    check(&grant, Kind::Json, false, &json);
    let mut left = LeaseTimeToLiveResponse {
        header: Some(HEADER),
        id: 0x5b,
        ttl: 99,
        granted_ttl: 100,
        keys: vec!["l".into(), "m".into()],
    };
    let text = "lease 000000000000005b granted with TTL(100s), remaining(99s), attached keys([l m])\n";
    check(
        &PrintableResponse::TimeToLive(left.clone(), true),
        Kind::Simple,
        false,
        text,
    );
    (left.ttl, left.granted_ttl, left.keys) = (-1, 0, Vec::new());
    let gone = PrintableResponse::TimeToLive(left, false);
    check(
        &gone,
        Kind::Simple,
        false,
        "lease 000000000000005b already expired\n",
    );
    let json = format!(
        "{},\"id\":91,\"ttl\":-1,\"granted-ttl\":0,\"keys\":null}}\n",
        HEADER_JSON.trim_end_matches('}')
    );
    check(&gone, Kind::Json, false, &json);
}

#[test]
fn formats_member_and_endpoint_responses() {
    let members = PrintableResponse::Members(MembersResponse {
        header: Some(ResponseHeader {
            revision: 0,
            ..HEADER
        }),
        members: vec![Member {
            id: HEADER.member_id,
            name: "m1".to_owned(),
            peer_ur_ls: vec!["http://p:1".to_owned()],
            client_ur_ls: vec!["http://c:1".to_owned()],
            is_learner: false,
        }],
        ..MembersResponse::default()
    });
    let line = "bfd7f0ef5eaceece, started, m1, http://p:1, http://c:1, false\n";
    check(&members, Kind::Simple, false, line);
    let table = "\
┌──────────────────┬─────────┬──────┬────────────┬──────────────┬────────────┐
│        ID        │ STATUS  │ NAME │ PEER ADDRS │ CLIENT ADDRS │ IS LEARNER │
├──────────────────┼─────────┼──────┼────────────┼──────────────┼────────────┤
│ bfd7f0ef5eaceece │ started │   m1 │ http://p:1 │   http://c:1 │      false │
└──────────────────┴─────────┴──────┴────────────┴──────────────┴────────────┘
";
    check(&members, Kind::Table, false, table);
    let json = "{\"header\":{\"cluster_id\":\"32f7fe31dd7b14db\",\"member_id\":\"bfd7f0ef5eaceece\",\"raft_term\":2},\
        \"members\":[{\"ID\":\"bfd7f0ef5eaceece\",\"name\":\"m1\",\"peerURLs\":[\"http://p:1\"],\"clientURLs\":[\"http://c:1\"]}]}\n";
    check(&members, Kind::Json, true, json);
    let health = PrintableResponse::Healths(vec![Health {
        endpoint: "h:1".to_owned(),
        took: Duration::from_nanos(2_549_922),
        error: String::new(),
    }]);
    let json = "[{\"endpoint\":\"h:1\",\"health\":true,\"took\":\"2.549922ms\"}]\n";
    check(&health, Kind::Json, false, json);
}

#[test]
fn formats_strings_durations_and_sizes_like_go() {
    for (bytes, expected) in [
        (&b"a\"b\\"[..], r#""a\"b\\""#),
        (b"\0\n\x7f\xff", r#""\x00\n\x7f\xff""#),
        ("é\u{a0}\u{85}".as_bytes(), r#""é\u00a0\u0085""#),
    ] {
        assert_eq!(quoted(bytes), expected);
    }
    for (nanoseconds, expected) in [
        (0, "0s"),
        (1_500, "1.5µs"),
        (4_125_887, "4.125887ms"),
        (1_000_000_000, "1s"),
        (62_500_000_000, "1m2.5s"),
        (3_600_000_000_000, "1h0m0s"),
    ] {
        assert_eq!(go::duration(Duration::from_nanos(nanoseconds)), expected);
    }
    let sizes = [0, 9, 82, 20_480, 16_384, 2_147_483_648, 999_960];
    assert_eq!(
        sizes.map(go::size),
        ["0 B", "9 B", "82 B", "20 kB", "16 kB", "2.1 GB", "1000 kB"]
    );
}
