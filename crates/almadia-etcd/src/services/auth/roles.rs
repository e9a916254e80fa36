//! Adds, lists and deletes roles and their permissions.

use crate::backend::ApiBackend;
use crate::context::{Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::authpb;
use crate::proto::etcdserverpb as pb;
use crate::transport::wire::ProstResponse;
use almadia_command::{AuthChangeKind, Permission, RoleGrantPermission, RoleName, RoleRevokePermission};
use almadia_member::access::{Freshness, Requirement};
use almadia_store::{AuthRefusal, RequiredPermission};
use bytes::Bytes;
use prost::Message;
use tonic::Status;

/// The role that permits everything.
const ROOT: &str = "root";

/// Creates a role without permissions.
pub(super) async fn add<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthRoleAddRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthRoleAddResponse>>, Status> {
    let len = request.encoded_len();
    let kind = AuthChangeKind::RoleAdd(RoleName { name: request.name });
    let answer = |header| pb::AuthRoleAddResponse { header };
    Ok(shared.change(&caller, kind, len, answer).await?)
}

/// Returns the permissions of a role. Users may see the roles they have.
pub(super) async fn get<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthRoleGetRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthRoleGetResponse>>, Status> {
    let requirement = Requirement::RoleOrRoot(&request.role);
    let view = shared
        .authorize(&caller, Freshness::Linearizable, requirement)
        .await?;
    let role = view.auth().role(&request.role);
    let role = role.ok_or(ApiError::Auth(AuthRefusal::RoleNotFound))?;
    let perm = match request.role.as_str() {
        // The root role has full access, regardless of its grants.
        ROOT => vec![everything()],
        _ => role.permissions().iter().map(permission).collect(),
    };
    Ok(MethodResponse::unlogged(ProstResponse(pb::AuthRoleGetResponse {
        header: Some(shared.read_header(&view)),
        perm,
    })))
}

/// Returns a read-write permission for all keys.
fn everything() -> authpb::Permission {
    authpb::Permission {
        perm_type: authpb::permission::Type::Readwrite as i32,
        key: Bytes::new(),
        range_end: Bytes::from_static(b"\0"),
    }
}

fn permission(permission: &Permission) -> authpb::Permission {
    authpb::Permission {
        perm_type: permission.kind,
        key: permission.key.clone(),
        range_end: permission.range_end.clone(),
    }
}

/// Returns the names of all roles.
pub(super) async fn list<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::AuthRoleListRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthRoleListResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::Linearizable, RequiredPermission::Root)
        .await?;
    Ok(MethodResponse::unlogged(ProstResponse(
        pb::AuthRoleListResponse {
            header: Some(shared.read_header(&view)),
            roles: view.auth().roles().map(|(name, _)| name.to_owned()).collect(),
        },
    )))
}

/// Deletes a role and revokes it from all users.
pub(super) async fn delete<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthRoleDeleteRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthRoleDeleteResponse>>, Status> {
    let len = request.encoded_len();
    let kind = AuthChangeKind::RoleDelete(RoleName { name: request.role });
    let answer = |header| pb::AuthRoleDeleteResponse { header };
    Ok(shared.change(&caller, kind, len, answer).await?)
}

/// Grants a permission to a role.
pub(super) async fn grant_permission<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthRoleGrantPermissionResponse>>, Status> {
    let len = request.encoded_len();
    let permission = request.perm.map(|permission| Permission {
        kind: permission.perm_type,
        key: permission.key,
        range_end: permission.range_end,
    });
    let kind = AuthChangeKind::RoleGrantPermission(RoleGrantPermission {
        role: request.name,
        permission,
    });
    let answer = |header| pb::AuthRoleGrantPermissionResponse { header };
    Ok(shared.change(&caller, kind, len, answer).await?)
}

/// Revokes a permission, whose range must match the grant exactly.
pub(super) async fn revoke_permission<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthRoleRevokePermissionRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthRoleRevokePermissionResponse>>, Status> {
    let len = request.encoded_len();
    let kind = AuthChangeKind::RoleRevokePermission(RoleRevokePermission {
        role: request.role,
        key: request.key,
        range_end: request.range_end,
    });
    let answer = |header| pb::AuthRoleRevokePermissionResponse { header };
    Ok(shared.change(&caller, kind, len, answer).await?)
}
