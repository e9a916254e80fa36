//! Replaces the secret that signs tokens, while authentication stays enabled.

use crate::auth::{SECRET_USER, draw_secret};
use crate::backend::ApiBackend;
use crate::context::{Caller, MethodResponse, ServiceContext};
use crate::proto::etcdserverpb as pb;
use crate::transport::wire::ProstResponse;
use almadia_command::{AuthChangeKind, UserAdd, UserChangePassword, UserName};
use almadia_member::access::Freshness;
use almadia_store::RequiredPermission;
use tonic::Status;

/// Stores new random bytes as the password hash of [`SECRET_USER`], which invalidates all simple tokens.
pub(super) async fn replace<B: ApiBackend, A>(
    shared: &ServiceContext<B>,
    caller: &Caller,
    answer: impl FnOnce(Option<pb::ResponseHeader>) -> A,
) -> Result<MethodResponse<ProstResponse<A>>, Status> {
    let view = shared
        .authorize(caller, Freshness::Linearizable, RequiredPermission::Root)
        .await?;
    let has_password = view.auth().user(SECRET_USER).map(|user| !user.has_no_password());
    drop(view);
    let (name, password_hash) = (SECRET_USER.to_owned(), draw_secret()?.token_secret);
    if has_password == Some(false) {
        // An earlier release has added it as an ordinary user, and the store would ignore a change of its password.
        let delete = AuthChangeKind::UserDelete(UserName { name: name.clone() });
        shared.change(caller, delete, 0, drop).await?;
    }
    let kind = match has_password {
        Some(true) => AuthChangeKind::UserChangePassword(UserChangePassword { name, password_hash }),
        _ => AuthChangeKind::UserAdd(UserAdd {
            name,
            password_hash,
            no_password: false,
        }),
    };
    let replied = shared.change(caller, kind, 0, answer).await?;
    tracing::info!("replaced the secret that signs simple auth tokens");
    Ok(replied)
}

/// Guards the deletion of [`SECRET_USER`], which would restore the original secret. Enabling auth generates a new one.
pub(super) async fn check_deletion<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: &Caller,
) -> Result<(), Status> {
    let view = shared
        .authorize(caller, Freshness::Linearizable, RequiredPermission::Root)
        .await?;
    if view.auth().is_enabled() {
        return Err(Status::failed_precondition(format!(
            "almadia: user {SECRET_USER} holds the token secret, and cannot be deleted while authentication is enabled"
        )));
    }
    Ok(())
}
