//! Contains the messages, clients and servers of etcd's v3 API, generated from `proto/`.
//!
//! Bytes fields have the type `bytes::Bytes`. This crate does no I/O and depends on no other crate of the
//! workspace, so a client can use it without the server.

pub mod descriptors;
mod error_text;
#[doc(hidden)]
pub mod internal;
pub mod password;
pub mod quota_preset;
mod secrets;
mod status_cause;

/// Builds a `#[non_exhaustive]` message from some of its fields; the others have their default values.
///
/// `message!(pb::RevisionAtRequest { time_ms })` reads like a struct expression, which such a type does not allow.
#[macro_export]
macro_rules! message {
    ($($type:ident)::+ { $($field:ident $(: $value:expr)?),+ $(,)? }) => {{
        let mut message = <$($type)::+ as ::core::default::Default>::default();
        $(message.$field = $crate::message!(@value $field $(: $value)?);)+
        message
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident : $value:expr) => { $value };
}

/// The etcd release whose API Almadia implements.
pub const API_VERSION: &str = "3.7.1";

/// Snapshot request metadata key indicating that the client will call `ReportBackup`.
pub const BACKUP_JOB: &str = "almadia-backup-job";

/// Snapshot response metadata key whose value explains why the snapshot may lack acknowledged writes.
pub const SNAPSHOT_WARNING: &str = "almadia-snapshot-warning";

/// The KV, Watch, Lease, Cluster, Maintenance and Auth services.
#[allow(missing_docs, clippy::all)]
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// Key-value pairs and events.
#[allow(missing_docs, clippy::all)]
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// Messages for users, roles and permissions.
#[allow(missing_docs, clippy::all)]
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// The Lock service.
#[allow(missing_docs, clippy::all)]
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// The Election service.
#[allow(missing_docs, clippy::all)]
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

/// The gRPC health checking protocol.
#[allow(missing_docs, clippy::all)]
pub mod grpc_health_v1 {
    tonic::include_proto!("grpc.health.v1");
}

/// The gRPC server reflection protocol.
#[allow(missing_docs, clippy::all)]
pub mod grpc_reflection_v1 {
    tonic::include_proto!("grpc.reflection.v1");
}

pub use almadia::v1 as almadia_v1;

/// Mirrors the protobuf package hierarchy, because the generated code refers to `mvccpb` by a relative path.
mod almadia {
    /// Almadia's extensions to the etcd API.
    #[allow(missing_docs, clippy::all)]
    pub mod v1 {
        tonic::include_proto!("almadia.v1");
    }
}
