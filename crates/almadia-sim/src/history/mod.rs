//! Records client requests and responses as etcd messages.
//!
//! Both the simulator and the soak test record histories, and `checks` verifies them. All times are microseconds on the
//! recorder's monotonic clock. A call takes effect between `invoked_us` and `returned_us`. If its outcome is unknown,
//! it may take effect later or never.

mod call;
mod json;
mod lines;
mod text;
mod watch;

pub use almadia_etcd::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, Compare, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchResponse, compare, request_op, response_op, watch_create_request::FilterType,
};
pub use almadia_etcd::proto::mvccpb::{Event, KeyValue, event::EventType};
pub use almadia_etcd::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
pub use call::{NormalizedResponse, Outcome, Refusal, Request, Response, comparing, operation, range_of};
pub use lines::{LineError, Record, read, write};
pub use text::shown;
pub use watch::{EventExt, Watch, WatchMessage};

use bytes::Bytes;

#[doc(hidden)]
pub use self::{LockHold as Hold, NormalizedResponse as Answer, WatchMessage as Received};

/// A store revision, as in etcd's headers. An empty store is at revision 1.
pub type Revision = i64;

/// A lease ID, or 0 for no lease.
pub type Lease = i64;

/// A client request and its outcome.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Call {
    /// Client ID. The calls of one client are sequential.
    pub client: u64,
    /// The target member, if the client was bound to one.
    pub member: Option<u64>,
    /// Time at which the request was sent.
    pub invoked_us: u64,
    /// Time at which the response arrived or the client gave up.
    pub returned_us: u64,
    /// The request that was sent.
    pub request: Request,
    /// The outcome of the request.
    pub outcome: Outcome,
}

/// The events that one member reports for one revision, in order. The simulator reads them from the store, and the soak
/// test from a watch on all keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Change {
    /// The reporting member.
    pub member: u64,
    /// The revision of the events.
    pub revision: Revision,
    /// The events, of which there is at least one.
    pub events: Vec<Event>,
}

/// A period in which timing guarantees are suspended because of a fault or its aftermath.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disturbance {
    /// Start of the period.
    pub from_us: u64,
    /// End of the period, inclusive.
    pub until_us: u64,
    /// Human-readable description of the fault.
    pub what: String,
}

/// An interval in which a client considered itself the holder of a client-side lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockHold {
    /// Name of the lock.
    pub name: Bytes,
    /// The client's key in the lock queue.
    pub key: Bytes,
    /// The lease attached to the key.
    pub lease: Lease,
    /// Time at which the client acquired the lock.
    pub from_us: u64,
    /// Time at which the client released the lock, or `u64::MAX` if it let the lease expire.
    pub until_us: u64,
}

/// The recorded history of one run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// Client calls, in any order.
    pub calls: Vec<Call>,
    /// Watchers, in any order. The responses of each are in arrival order.
    pub watches: Vec<Watch>,
    /// Changes, in any order. Several members may report the same revision.
    pub changes: Vec<Change>,
    /// Fault periods, in any order.
    pub disturbances: Vec<Disturbance>,
    /// Client-side lock intervals, in any order. Only the simulator records them, and they are not written to files.
    pub holds: Vec<LockHold>,
}
