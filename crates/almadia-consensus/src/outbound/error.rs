//! Builds the errors that openraft expects from its network.

use crate::network::DialError;
use crate::raft::TypeConfig;
use openraft::errors::{NetworkError, RPCError, Unreachable};

pub(crate) type RpcError = RPCError<TypeConfig>;

/// Returns the error for an unreachable peer, which makes openraft back off before retrying.
pub(super) fn unreachable_peer(error: &DialError) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(error))
}

/// Returns the error for a failed connection or invalid response, which openraft may retry immediately.
pub(super) fn network_error(reason: &str) -> RpcError {
    RPCError::Network(NetworkError::from_string(reason))
}
