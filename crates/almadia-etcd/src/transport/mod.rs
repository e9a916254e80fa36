//! Manages client connections, message framing and their resource limits.

pub(crate) mod activity;
pub(crate) mod authority;
pub(crate) mod backlog;
mod cancellations;
pub(crate) mod chunked_body;
pub(crate) mod client_connection;
pub mod coalesce;
pub(crate) mod connection;
pub(crate) mod connection_info;
pub(crate) mod connection_table;
pub(crate) mod deadline;
pub(crate) mod fair_pool;
mod frame_scanner;
mod half_close;
mod http2;
mod idle_timer;
mod linger;
pub(crate) mod message_reader;
pub(crate) mod pacer;
mod request_kind;
mod reset_pause;
pub(crate) mod response_budget;
pub(crate) mod single_chunk;
pub(crate) mod stream;
pub(crate) mod stream_limit;
pub(crate) mod wake_flag;
pub(crate) mod wire;
