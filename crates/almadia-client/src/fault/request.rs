//! Sends fault injection requests to members.

use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::almadia_v1::{CrashRequest, FaultsRequest, FaultsResponse, HealRequest};
use tonic::{Code, Response, Status};

use super::FaultInjection;
use crate::broadcast::{self, EndpointResponse};
use crate::cluster::Cluster;
use crate::global::Address;
use crate::login::Connection;

pub(crate) const UNSUPPORTED: &str =
    "this server does not support fault injection: it is not Almadia, or it is an older release";

/// Sends the request to the given members concurrently.
pub async fn inject_fault(
    addresses: Vec<Address>,
    fault: FaultInjection,
    cluster: &Cluster,
) -> Vec<EndpointResponse<FaultsResponse>> {
    let mut asked = broadcast::ask_as(cluster, addresses, move |connection| {
        send(connection, fault.clone())
    })
    .await;
    explain_unsupported(&mut asked);
    asked
}

pub(crate) async fn send(
    connection: Connection,
    fault: FaultInjection,
) -> Result<Response<FaultsResponse>, Status> {
    let mut client = AdminClient::new(connection);
    match fault {
        FaultInjection::Isolate(message) => client.isolate(message).await,
        FaultInjection::Heal => client.heal(HealRequest {}).await,
        FaultInjection::Status => client.faults(FaultsRequest {}).await,
        FaultInjection::Crash => client.crash(CrashRequest {}).await,
    }
}

pub(super) fn explain_unsupported(asked: &mut [EndpointResponse<FaultsResponse>]) {
    for failure in asked.iter_mut().filter_map(|asked| asked.answer.as_mut().err()) {
        if failure.refusal == Some(Code::Unimplemented) {
            failure.message = UNSUPPORTED.to_owned();
        }
    }
}
