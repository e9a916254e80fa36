//! Adds, lists and deletes users, and changes their passwords and roles.

use super::token_secret;
use crate::auth::{SECRET_USER, base64};
use crate::backend::ApiBackend;
use crate::context::{Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::transport::wire::ProstResponse;
use almadia_command::{AuthChangeKind, UserAdd, UserChangePassword, UserName, UserRole};
use almadia_member::access::{Freshness, Requirement};
use almadia_store::{AuthRefusal, RequiredPermission};
use bytes::Bytes;
use prost::Message;
use tonic::Status;

/// Adds a user. A password takes precedence over a hash. With neither, the password is empty, as in etcd.
pub(super) async fn add<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthUserAddRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthUserAddResponse>>, Status> {
    let answer = |header| pb::AuthUserAddResponse { header };
    if request.name == SECRET_USER {
        return token_secret::replace(shared, &caller, answer).await;
    }
    let len = request.encoded_len();
    let no_password = request.options.is_some_and(|options| options.no_password);
    let is_open = !no_password && request.password.is_empty() && request.hashed_password.is_empty();
    let password_hash = if no_password {
        Bytes::new()
    } else {
        shared
            .hash(&caller, request.password, &request.hashed_password)
            .await?
    };
    let kind = AuthChangeKind::UserAdd(UserAdd {
        name: request.name.clone(),
        password_hash,
        no_password,
    });
    let replied = shared.change(&caller, kind, len, answer).await?;
    if is_open {
        tracing::warn!(
            user = ?request.name,
            "added a user with an empty password; anyone can log in as this user until a password is set"
        );
    }
    Ok(replied)
}

/// Sets a password, which invalidates the user's tokens. An empty password locks the account, as in etcd: the command
/// carries an empty hash, which no password matches on a member of any release.
pub(super) async fn change_password<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthUserChangePasswordResponse>>, Status> {
    let answer = |header| pb::AuthUserChangePasswordResponse { header };
    if request.name == SECRET_USER {
        return token_secret::replace(shared, &caller, answer).await;
    }
    let len = request.encoded_len();
    // As in etcd, the hash for a user without a password is ignored, even if it is malformed.
    let has_no_hash = request.password.is_empty()
        && (request.hashed_password.is_empty() || shared.has_no_password(&caller, &request.name).await?);
    let password_hash = if has_no_hash {
        Bytes::new()
    } else {
        shared
            .hash(&caller, request.password, &request.hashed_password)
            .await?
    };
    let kind = AuthChangeKind::UserChangePassword(UserChangePassword {
        name: request.name,
        password_hash,
    });
    Ok(shared.change(&caller, kind, len, answer).await?)
}

impl<B: ApiBackend> ServiceContext<B> {
    async fn has_no_password(&self, caller: &Caller, name: &str) -> Result<bool, ApiError> {
        let view = self
            .authorize(caller, Freshness::Linearizable, RequiredPermission::Root)
            .await?;
        Ok(view.auth().user(name).is_some_and(|user| user.has_no_password()))
    }

    /// Hashes a new password. Checks the permission first, so that unauthorized callers cannot consume CPU time.
    async fn hash(&self, caller: &Caller, password: String, hashed: &str) -> Result<Bytes, ApiError> {
        self.root_permit(caller, Freshness::Local).await?;
        if password.is_empty() && !hashed.is_empty() {
            // Go's decoder skips line breaks, and the `base64` program wraps a hash. The error is etcd's for an unreadable hash.
            return base64::decode(&hashed.replace(['\r', '\n'], ""))
                .map(Bytes::from)
                .ok_or(ApiError::NoPasswordUser);
        }
        self.access.passwords.hash(password).await
    }
}

/// Returns the roles of a user. Users may see their own.
pub(super) async fn get<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthUserGetRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthUserGetResponse>>, Status> {
    let requirement = Requirement::UserOrRoot(&request.name);
    let view = shared
        .authorize(&caller, Freshness::Linearizable, requirement)
        .await;
    let view = view.map_err(|error| match error {
        // In etcd, an anonymous caller is the user with the empty name, and may ask for that.
        ApiError::Auth(AuthRefusal::UserEmpty) if request.name.is_empty() => {
            ApiError::Auth(AuthRefusal::UserNotFound)
        }
        error => error,
    })?;
    let user = view.auth().user(&request.name);
    let user = user.ok_or(ApiError::Auth(AuthRefusal::UserNotFound))?;
    Ok(MethodResponse::unlogged(ProstResponse(pb::AuthUserGetResponse {
        header: Some(shared.read_header(&view)),
        roles: user.roles().map(str::to_owned).collect(),
    })))
}

/// Returns the names of all users.
pub(super) async fn list<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    _request: pb::AuthUserListRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthUserListResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::Linearizable, RequiredPermission::Root)
        .await?;
    Ok(MethodResponse::unlogged(ProstResponse(
        pb::AuthUserListResponse {
            header: Some(shared.read_header(&view)),
            users: view.auth().users().map(|(name, _)| name.to_owned()).collect(),
        },
    )))
}

/// Deletes a user, which invalidates the user's tokens.
pub(super) async fn delete<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthUserDeleteRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthUserDeleteResponse>>, Status> {
    if request.name == SECRET_USER {
        token_secret::check_deletion(shared, &caller).await?;
    }
    let len = request.encoded_len();
    let kind = AuthChangeKind::UserDelete(UserName { name: request.name });
    let answer = |header| pb::AuthUserDeleteResponse { header };
    Ok(shared.change(&caller, kind, len, answer).await?)
}

/// Grants a role to a user.
pub(super) async fn grant_role<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthUserGrantRoleRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthUserGrantRoleResponse>>, Status> {
    let len = request.encoded_len();
    let kind = AuthChangeKind::UserGrantRole(UserRole {
        user: request.user,
        role: request.role,
    });
    let answer = |header| pb::AuthUserGrantRoleResponse { header };
    Ok(shared.change(&caller, kind, len, answer).await?)
}

/// Revokes a role from a user.
pub(super) async fn revoke_role<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::AuthUserRevokeRoleRequest,
) -> Result<MethodResponse<ProstResponse<pb::AuthUserRevokeRoleResponse>>, Status> {
    let len = request.encoded_len();
    let kind = AuthChangeKind::UserRevokeRole(UserRole {
        user: request.name,
        role: request.role,
    });
    let answer = |header| pb::AuthUserRevokeRoleResponse { header };
    Ok(shared.change(&caller, kind, len, answer).await?)
}
