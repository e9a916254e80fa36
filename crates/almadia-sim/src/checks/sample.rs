//! Builds calls, events and watchers for the tests of the checks.

use super::{Finding, Findings};
use crate::history::{
    Call, CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, Event, EventType,
    KeyValue, Lease, LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    NormalizedResponse, Outcome, PutRequest, PutResponse, RangeRequest, RangeResponse, Request, Response,
    Revision, Watch, WatchCreateRequest, WatchMessage, WatchResponse, range_of,
};

pub(super) fn found(check: impl FnOnce(&mut Findings)) -> usize {
    list(check).len()
}

pub(super) fn list(check: impl FnOnce(&mut Findings)) -> Vec<Finding> {
    let mut findings = Findings::default();
    check(&mut findings);
    findings.kept
}

pub(super) fn kv(key: &str, value: &str, created: Revision, modified: Revision, version: i64) -> KeyValue {
    KeyValue {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        create_revision: created,
        mod_revision: modified,
        version,
        lease: 0,
    }
}

pub(super) fn put(key: &str, value: &str, created: Revision, modified: Revision, version: i64) -> Event {
    Event {
        kv: Some(kv(key, value, created, modified, version)),
        ..Event::default()
    }
}

pub(super) fn deleted(key: &str, revision: Revision) -> Event {
    Event {
        r#type: EventType::Delete.into(),
        kv: Some(kv(key, "", 0, revision, 0)),
        prev_kv: None,
    }
}

pub(super) fn call(request: impl Into<Request>, invoked_us: u64, returned_us: u64, outcome: Outcome) -> Call {
    Call {
        client: 1,
        member: None,
        invoked_us,
        returned_us,
        request: request.into(),
        outcome,
    }
}

pub(super) fn done(
    request: impl Into<Request>,
    invoked_us: u64,
    returned_us: u64,
    revision: Revision,
    response: impl Into<Response>,
) -> Call {
    let response = response.into();
    let answer = NormalizedResponse { revision, response };
    call(request, invoked_us, returned_us, Outcome::Done(answer))
}

pub(super) fn put_request(key: &str, value: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    }
}

pub(super) fn delete_request(key: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key.to_owned().into(),
        ..DeleteRangeRequest::default()
    }
}

pub(super) fn put_at(key: &str, value: &str, invoked_us: u64, returned_us: u64, revision: Revision) -> Call {
    done(
        put_request(key, value),
        invoked_us,
        returned_us,
        revision,
        PutResponse::default(),
    )
}

pub(super) fn delete_at(key: &str, invoked_us: u64, returned_us: u64, revision: Revision) -> Call {
    let response = DeleteRangeResponse {
        deleted: 1,
        ..DeleteRangeResponse::default()
    };
    done(delete_request(key), invoked_us, returned_us, revision, response)
}

pub(super) fn range_response(kvs: Vec<KeyValue>) -> RangeResponse {
    RangeResponse {
        count: kvs.len() as i64,
        kvs,
        ..RangeResponse::default()
    }
}

/// Builds a read with an empty result.
pub(super) fn get_at(key: &str, invoked_us: u64, returned_us: u64, revision: Revision) -> Call {
    sees(key, vec![], invoked_us, returned_us, revision)
}

/// Builds a read that returned `kvs`.
pub(super) fn sees(
    key: &str,
    kvs: Vec<KeyValue>,
    invoked_us: u64,
    returned_us: u64,
    revision: Revision,
) -> Call {
    let request = range_of(key.to_owned(), "");
    done(request, invoked_us, returned_us, revision, range_response(kvs))
}

/// Builds a historical read with an empty result.
pub(super) fn read_at(
    key: &str,
    at: Revision,
    invoked_us: u64,
    returned_us: u64,
    revision: Revision,
) -> Call {
    let range = RangeRequest {
        revision: at,
        ..range_of(key.to_owned(), "")
    };
    done(range, invoked_us, returned_us, revision, range_response(vec![]))
}

pub(super) fn compact(revision: Revision) -> CompactionRequest {
    CompactionRequest {
        revision,
        physical: false,
    }
}

pub(super) fn compact_at(revision: Revision, invoked_us: u64, returned_us: u64, newest: Revision) -> Call {
    let response = CompactionResponse::default();
    done(compact(revision), invoked_us, returned_us, newest, response)
}

/// A successful lease grant with a TTL of ten seconds.
pub(super) fn grant(id: Lease, invoked_us: u64, returned_us: u64) -> Call {
    let granted = LeaseGrantResponse {
        id,
        ttl: 10,
        ..LeaseGrantResponse::default()
    };
    done(
        LeaseGrantRequest { id, ttl: 10 },
        invoked_us,
        returned_us,
        1,
        granted,
    )
}

pub(super) fn revoke(id: Lease, invoked_us: u64, returned_us: u64, revision: Revision) -> Call {
    let response = LeaseRevokeResponse::default();
    done(
        LeaseRevokeRequest { id },
        invoked_us,
        returned_us,
        revision,
        response,
    )
}

pub(super) fn at_member(member: u64, call: Call) -> Call {
    Call {
        member: Some(member),
        ..call
    }
}

pub(super) fn watcher(request: WatchCreateRequest, responses: Vec<WatchMessage>) -> Watch {
    Watch {
        id: 1,
        member: None,
        invoked_us: 0,
        request,
        responses,
    }
}

pub(super) fn cancelled(compact_revision: Revision, at_us: u64) -> Watch {
    let response = WatchResponse {
        canceled: true,
        compact_revision,
        ..WatchResponse::default()
    };
    let request = WatchCreateRequest {
        key: "a".into(),
        ..WatchCreateRequest::default()
    };
    let received = WatchMessage {
        at_us,
        revision: 9,
        response,
    };
    watcher(request, vec![received])
}
