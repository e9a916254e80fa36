//! Validates, enables and cancels downgrades, as etcd does.
//!
//! Versions refer to the emulated etcd release. The target is stored in the log and reported by Status and `/version`.
//! Almadia's file formats are versioned separately.

use crate::backend::ApiBackend;
use crate::config::Config;
use crate::context::{Caller, MethodResponse, ServiceContext};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::transport::wire::ProstResponse;
use almadia_command::{DowngradeChange, Kind};
use almadia_member::access::Freshness;
use almadia_store::{RequiredPermission, View};
use pb::downgrade_request::DowngradeAction;
use prost::Message;
use tonic::Status;

/// Validates, enables or cancels a downgrade. Cancelling succeeds even if none is enabled, as in etcd.
pub(crate) async fn downgrade<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::DowngradeRequest,
) -> Result<MethodResponse<ProstResponse<pb::DowngradeResponse>>, Status> {
    let view = shared
        .authorize(&caller, Freshness::Linearizable, RequiredPermission::Root)
        .await?;
    let undone = || {
        let header = shared.read_header(&view);
        Ok(MethodResponse::unlogged(answer(shared, &view, header)))
    };
    let target = match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => {
            valid_target(&shared.config.storage_version, &request.version)?;
            if !view.downgrade().target().is_empty() {
                return Err(ApiError::DowngradeInProgress.into());
            }
            return undone();
        }
        Ok(DowngradeAction::Enable) => valid_target(&shared.config.storage_version, &request.version)?,
        Ok(DowngradeAction::Cancel) => String::new(),
        Err(_) => return Err(Status::unknown("etcdserver: unknown method")),
    };
    let change = Kind::Downgrade(DowngradeChange { target });
    let written = match shared.write(&caller, change, request.encoded_len()).await {
        Err(ApiError::NoDowngrade) => return undone(),
        written => written?,
    };
    Ok(MethodResponse {
        answer: answer(shared, &view, written.header),
        position: Some(written.position),
    })
}

/// Builds the response, which has the major and minor cluster version from before the request.
fn answer<B: ApiBackend>(
    shared: &ServiceContext<B>,
    view: &View,
    header: pb::ResponseHeader,
) -> ProstResponse<pb::DowngradeResponse> {
    let version = cluster_version(view.downgrade().target(), &shared.config);
    let version = version.rsplit_once('.').map_or(version, |(minor, _)| minor);
    ProstResponse(pb::DowngradeResponse {
        header: Some(header),
        version: version.to_owned(),
    })
}

/// Returns the cluster and storage version: the downgrade target if there is one, else the emulated etcd version.
pub(crate) fn cluster_version<'a>(downgrade_target: &'a str, config: &'a Config) -> &'a str {
    match downgrade_target {
        "" => &config.storage_version,
        target => target,
    }
}

/// Returns the target version if `asked` is exactly one minor release below `current`.
fn valid_target(current: &str, asked: &str) -> Result<String, ApiError> {
    let asked = major_and_minor(asked).ok_or(ApiError::WrongDowngradeVersion)?;
    let (major, minor) = major_and_minor(current).ok_or(ApiError::NoClusterVersion)?;
    if minor.checked_sub(1) == Some(asked.1) && asked.0 == major {
        Ok(format!("{major}.{}.0", asked.1))
    } else {
        Err(ApiError::InvalidDowngradeVersion)
    }
}

/// Parses a version such as `3.6`, `3.6.1` or `3.6.0-rc.1`.
fn major_and_minor(version: &str) -> Option<(u64, u64)> {
    let release = version.split(['-', '+']).next()?;
    let numbers: Option<Vec<u64>> = release.split('.').map(|part| part.parse().ok()).collect();
    match numbers?.as_slice() {
        [major, minor, _] => Some((*major, *minor)),
        [major, minor] if release == version => Some((*major, *minor)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_must_be_previous_minor_release() {
        let target = |asked| valid_target("3.7.0", asked);
        for asked in ["3.6", "3.6.0", "3.6.9", "3.6.0-rc.1", "3.6.1+x"] {
            assert_eq!(target(asked), Ok("3.6.0".to_owned()));
        }
        for asked in ["", "3", "v3.6.0", "3.6-rc.1", "3.6.0.0", "3.x", "3.-6", "abc"] {
            assert_eq!(target(asked), Err(ApiError::WrongDowngradeVersion), "{asked}");
        }
        for asked in ["3.5.0", "3.7.0", "3.8", "4.6.0", "2.6"] {
            assert_eq!(target(asked), Err(ApiError::InvalidDowngradeVersion), "{asked}");
        }
    }
}
