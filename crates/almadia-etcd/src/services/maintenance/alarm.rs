//! Lists, raises and clears alarms.

use crate::backend::{self, ApiBackend, active_alarms, own_alarms};
use crate::context::{Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::transport::wire::ProstResponse;
use almadia_command::{AlarmChange, AlarmKind, Kind, MemberId};
use almadia_member::access::Freshness;
use almadia_store::{Alarm, CommandResponse, RequiredPermission};
use pb::alarm_request::AlarmAction;
use prost::Message;
use tonic::Status;

/// Lists, raises or clears alarms. An unknown action gets an empty response, as in etcd.
pub(crate) async fn alarm<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AlarmRequest,
) -> Result<MethodResponse<ProstResponse<pb::AlarmResponse>>, Status> {
    let raise = match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Activate) => true,
        Ok(AlarmAction::Deactivate) => false,
        Ok(AlarmAction::Get) => return Ok(MethodResponse::unlogged(list(shared, &caller, &request).await?)),
        Err(_) => return Ok(MethodResponse::unlogged(answer(shared, std::iter::empty()))),
    };
    // An unknown type would fail /health until it is cleared; in etcd it ends every member that applies it.
    let is_known = pb::AlarmType::try_from(request.alarm).is_ok();
    let change = AlarmChange {
        raise,
        member: request.member_id,
        kind: if raise && !is_known {
            AlarmKind::None as i32
        } else {
            request.alarm
        },
    };
    let root = shared.root_permit(&caller, Freshness::Local).await?;
    let written = shared
        .write(&caller, Kind::Alarm(change.clone()), request.encoded_len())
        .await?;
    let CommandResponse::Alarm(changed) = written.answer else {
        unreachable!("an alarm was answered with {:?}", written.answer);
    };
    let cleared = own_cleared(&shared.backend.status(root.permit()), &change).filter(|_| changed.is_empty());
    let response = pb::AlarmResponse {
        header: Some(written.header),
        alarms: changed.into_iter().chain(cleared).map(member).collect(),
    };
    Ok(MethodResponse {
        answer: ProstResponse(response),
        position: Some(written.position),
    })
}

/// Returns the alarm to report as cleared if it is member-local ([`active_alarms`]) and thus not in the log. The alarm
/// stays active while its cause persists. The client may have seen it on another member in the same state.
fn own_cleared(status: &backend::Status, change: &AlarmChange) -> Option<Alarm> {
    let is_member = status
        .members
        .iter()
        .any(|member| member.id.get() == change.member);
    let is_so = own_alarms(status).any(|kind| kind as i32 == change.kind);
    (!change.raise && is_member && is_so).then_some(Alarm {
        kind: change.kind,
        member: MemberId(change.member),
    })
}

async fn list<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: &Caller,
    request: &pb::AlarmRequest,
) -> Result<ProstResponse<pb::AlarmResponse>, ApiError> {
    // A member that cannot write may never catch up, and must still report its alarm.
    let freshness = match shared.backend.health().cannot_write {
        true => Freshness::Local,
        false => Freshness::Linearizable,
    };
    let view = shared
        .authorize(caller, freshness, RequiredPermission::User)
        .await?;
    let every = request.alarm == pb::AlarmType::None as i32;
    let mut active = active_alarms(&shared.backend.status(view.permit()), &view);
    drop(view);
    // A probe sets a member ID, so that the disk of one peer does not fail the probes of all.
    let unable_to_write = match request.member_id {
        0 => shared.backend.members_unable_to_write().await,
        _ => Vec::new(),
    };
    for member in unable_to_write {
        let alarm = Alarm {
            kind: AlarmKind::NoSpace as i32,
            member,
        };
        if !active.contains(&alarm) {
            active.push(alarm);
        }
    }
    let wanted = active
        .into_iter()
        .filter(|alarm| every || alarm.kind == request.alarm);
    Ok(answer(shared, wanted))
}

fn answer<B: ApiBackend>(
    shared: &ServiceContext<B>,
    alarms: impl Iterator<Item = Alarm>,
) -> ProstResponse<pb::AlarmResponse> {
    ProstResponse(pb::AlarmResponse {
        header: Some(shared.current_header()),
        alarms: alarms.map(member).collect(),
    })
}

fn member(alarm: Alarm) -> pb::AlarmMember {
    pb::AlarmMember {
        member_id: alarm.member.get(),
        alarm: alarm.kind,
    }
}
