//! Generates seeded random KV requests over a small key set, so that they conflict.

use almadia_etcd::proto::etcdserverpb::{self as pb, kv_client::KvClient};
use almadia_test_support::TestRng;
use bytes::Bytes;
use tonic::Code;
use tonic::transport::Channel;

/// Limited to eleven keys, because etcd's sort is stable only for up to twelve elements.
const KEYS: [&[u8]; 11] = [
    b"a",
    b"ab",
    b"b",
    b"b\0",
    b"bc",
    b"c",
    b"d",
    b"\0",
    b"e",
    b"\xff",
    b"\xff\xff",
];
const VALUES: [&[u8]; 6] = [b"", b"x", b"y", b"xx", b"\0", b"a longer value"];

/// One request to the KV service.
#[derive(Clone, Debug)]
pub enum Request {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(pb::CompactionRequest),
}

/// A response without server-specific fields.
#[derive(Clone, Debug, PartialEq)]
pub enum NormalizedResponse {
    Range(pb::RangeResponse),
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    Compact(pb::CompactionResponse),
    Refused(Code, String),
}

/// Generates requests while avoiding unsupported combinations of fields.
struct RequestGenerator<'a> {
    random: &'a mut TestRng,
    revision: i64,
    /// Whether puts may set `ignore_value` or `ignore_lease`. Combined with open-ended deletes, these crash etcd.
    may_keep: bool,
}

impl Request {
    /// Generates a request; `revision` is the store's current one.
    pub fn draw(random: &mut TestRng, revision: i64) -> Self {
        let may_keep = random.one_in(2);
        let mut drawer = RequestGenerator {
            random,
            revision,
            may_keep,
        };
        match drawer.random.below(100) {
            0..30 => Self::Range(drawer.range()),
            30..50 => Self::Put(drawer.put()),
            50..58 => Self::DeleteRange(drawer.delete_range()),
            58..98 => {
                let depth = drawer.random.below(4);
                Self::Txn(drawer.txn(depth))
            }
            _ => Self::Compact(drawer.compact()),
        }
    }
}

impl Request {
    /// Clears any unknown sort order.
    pub fn with_known_orders(mut self) -> Self {
        match &mut self {
            Self::Range(range) => know_order(range),
            Self::Txn(txn) => know_orders(txn),
            Self::Put(_) | Self::DeleteRange(_) | Self::Compact(_) => {}
        }
        self
    }
}

fn know_orders(txn: &mut pb::TxnRequest) {
    use pb::request_op::Request;
    for operation in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut operation.request {
            Some(Request::RequestRange(range)) => know_order(range),
            Some(Request::RequestTxn(nested)) => know_orders(nested),
            _ => {}
        }
    }
}

fn know_order(range: &mut pb::RangeRequest) {
    if pb::range_request::SortOrder::try_from(range.sort_order).is_err() {
        range.sort_order = 0;
    }
    if pb::range_request::SortTarget::try_from(range.sort_target).is_err() {
        range.sort_target = 0;
    }
}

impl RequestGenerator<'_> {
    fn key(&mut self) -> Bytes {
        if self.random.one_in(60) {
            Bytes::new()
        } else {
            Bytes::from_static(self.random.pick(&KEYS))
        }
    }

    fn range_end(&mut self) -> Bytes {
        match self.random.below(10) {
            0..5 => Bytes::new(),
            5 => Bytes::from_static(b"\0"),
            _ => Bytes::from_static(self.random.pick(&KEYS)),
        }
    }

    fn some_revision(&mut self) -> i64 {
        match self.random.below(20) {
            0..10 => 0,
            10 => -1,
            11 => i64::MIN,
            12 => self.revision + 1,
            13 => self.revision + 2,
            14 => self.revision,
            15 => 1,
            _ => self.revision - self.random.below(20) as i64,
        }
    }

    fn bound(&mut self) -> i64 {
        if self.random.one_in(8) {
            self.some_revision()
        } else {
            0
        }
    }

    fn range(&mut self) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.key(),
            range_end: self.range_end(),
            limit: if self.random.one_in(3) {
                self.random.below(6) as i64 - 1
            } else {
                0
            },
            revision: if self.random.one_in(4) {
                self.some_revision()
            } else {
                0
            },
            sort_order: if self.random.one_in(20) {
                7
            } else {
                self.random.below(3) as i32
            },
            sort_target: if self.random.one_in(40) {
                5
            } else {
                self.random.below(5) as i32
            },
            serializable: self.random.one_in(4),
            keys_only: self.random.one_in(4),
            count_only: self.random.one_in(6),
            min_mod_revision: self.bound(),
            max_mod_revision: self.bound(),
            min_create_revision: self.bound(),
            max_create_revision: self.bound(),
        }
    }

    fn put(&mut self) -> pb::PutRequest {
        let keep = |drawer: &mut Self| drawer.may_keep && drawer.random.one_in(6);
        let (ignore_value, ignore_lease) = (keep(self), keep(self));
        let odd = self.random.one_in(30);
        let value = Bytes::from_static(self.random.pick(&VALUES));
        pb::PutRequest {
            key: self.key(),
            value: if ignore_value && !odd { Bytes::new() } else { value },
            lease: if self.random.one_in(40) { 77 } else { 0 },
            prev_kv: self.random.one_in(2),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete_range(&mut self) -> pb::DeleteRangeRequest {
        pb::DeleteRangeRequest {
            key: self.key(),
            range_end: self.range_end(),
            prev_kv: self.random.one_in(2),
        }
    }

    fn compact(&mut self) -> pb::CompactionRequest {
        let revision = if self.random.one_in(2) {
            self.some_revision()
        } else {
            self.revision - 10 - self.random.below(30) as i64
        };
        pb::CompactionRequest {
            revision,
            physical: self.random.one_in(2),
        }
    }

    fn txn(&mut self, depth: u64) -> pb::TxnRequest {
        let list = |drawer: &mut Self| {
            let count = drawer.random.below(4);
            (0..count).map(|_| drawer.operation(depth)).collect()
        };
        let compares = self.random.below(3);
        pb::TxnRequest {
            compare: (0..compares).map(|_| self.compare()).collect(),
            success: list(self),
            failure: list(self),
        }
    }

    fn operation(&mut self, depth: u64) -> pb::RequestOp {
        use pb::request_op::Request;
        let request = match self.random.below(20) {
            0..6 => Some(Request::RequestRange(self.range())),
            6..12 => Some(Request::RequestPut(self.put())),
            12..15 => Some(Request::RequestDeleteRange(self.delete_in_txn())),
            15..19 if depth > 0 => Some(Request::RequestTxn(self.txn(depth - 1))),
            15..19 => Some(Request::RequestRange(self.range())),
            _ if self.random.one_in(4) => None,
            _ => Some(Request::RequestTxn(pb::TxnRequest::default())),
        };
        pb::RequestOp { request }
    }

    fn delete_in_txn(&mut self) -> pb::DeleteRangeRequest {
        let mut request = self.delete_range();
        if self.may_keep && request.range_end == b"\0".as_slice() {
            request.range_end = Bytes::new();
        }
        request
    }

    fn compare(&mut self) -> pb::Compare {
        use pb::compare::TargetUnion;
        let small = self.random.below(4) as i64;
        let revision = self.revision - self.random.below(30) as i64;
        let target = self.random.below(5);
        let fitting = match if self.random.one_in(8) {
            self.random.below(6)
        } else {
            target
        } {
            0 => Some(TargetUnion::Version(small)),
            1 => Some(TargetUnion::CreateRevision(if self.random.one_in(2) {
                0
            } else {
                revision
            })),
            2 => Some(TargetUnion::ModRevision(if self.random.one_in(2) {
                0
            } else {
                revision
            })),
            3 => Some(TargetUnion::Value(Bytes::from_static(self.random.pick(&VALUES)))),
            4 => Some(TargetUnion::Lease(small - 1)),
            _ => None,
        };
        pb::Compare {
            result: if self.random.one_in(30) {
                9
            } else {
                self.random.below(4) as i32
            },
            target: if self.random.one_in(30) { 8 } else { target as i32 },
            key: self.key(),
            range_end: if self.random.one_in(3) {
                self.range_end()
            } else {
                Bytes::new()
            },
            target_union: fitting,
        }
    }
}

/// Sends a request and returns the response without IDs and terms.
pub async fn send(client: &mut KvClient<Channel>, request: Request) -> NormalizedResponse {
    let answer = match request {
        Request::Range(request) => client
            .range(request)
            .await
            .map(|answer| NormalizedResponse::Range(answer.into_inner())),
        Request::Put(request) => client
            .put(request)
            .await
            .map(|answer| NormalizedResponse::Put(answer.into_inner())),
        Request::DeleteRange(request) => client
            .delete_range(request)
            .await
            .map(|answer| NormalizedResponse::DeleteRange(answer.into_inner())),
        Request::Txn(request) => client
            .txn(request)
            .await
            .map(|answer| NormalizedResponse::Txn(answer.into_inner())),
        Request::Compact(request) => client
            .compact(request)
            .await
            .map(|answer| NormalizedResponse::Compact(answer.into_inner())),
    };
    match answer {
        Ok(mut answer) => {
            if let Some(header) = header_of(&mut answer) {
                (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
            }
            answer
        }
        Err(status) => NormalizedResponse::Refused(status.code(), status.message().to_owned()),
    }
}

fn header_of(answer: &mut NormalizedResponse) -> Option<&mut pb::ResponseHeader> {
    match answer {
        NormalizedResponse::Range(answer) => answer.header.as_mut(),
        NormalizedResponse::Put(answer) => answer.header.as_mut(),
        NormalizedResponse::DeleteRange(answer) => answer.header.as_mut(),
        NormalizedResponse::Txn(answer) => answer.header.as_mut(),
        NormalizedResponse::Compact(answer) => answer.header.as_mut(),
        NormalizedResponse::Refused(..) => None,
    }
}

/// Returns the revision in a response's header.
pub fn revision_of(answer: &NormalizedResponse) -> Option<i64> {
    header_of(&mut answer.clone()).map(|header| header.revision)
}
