//! Implements the gRPC services, with one module per service.

pub(crate) mod admin;
pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod diagnosis;
pub(crate) mod election;
pub(crate) mod faults;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod maintenance;
pub(crate) mod member_health;
pub(crate) mod quotas;
mod range_stream;
pub(crate) mod reflection;
pub(crate) mod usage;
pub(crate) mod watch;
