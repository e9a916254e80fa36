//! Calls the source etcd cluster, modifying nothing there except an alarm.

use std::collections::BTreeSet;

use almadia_command::MemberId;
use almadia_proto::etcdserverpb::alarm_request::AlarmAction;
use almadia_proto::etcdserverpb::auth_client::AuthClient;
use almadia_proto::etcdserverpb::lease_client::LeaseClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{
    AlarmRequest, AuthStatusRequest, AuthStatusResponse, AuthUserListRequest, LeaseLeasesRequest,
    LeaseTimeToLiveRequest,
};
use almadia_snapshot::etcd::is_cut_over;
use almadia_store::Alarm;
use tonic::Code;

use super::{current_header, patient, unreachable_source};
use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;

/// Maximum lease list attempts, enough to reach an up-to-date member among nine behind a random load balancer.
const LISTINGS_MAX: usize = 12;

pub(super) struct MigrationSource {
    cluster: Cluster,
    id: u64,
}

impl MigrationSource {
    pub(super) async fn connect(cluster: Cluster, target: &Cluster) -> Result<Self, CommandError> {
        let cluster = cluster.with_login(target.login().map(|login| login.without_token()));
        let header = current_header(&cluster).await.map_err(unreachable_source)?;
        Ok(Self {
            cluster: patient(&cluster),
            id: header.cluster_id,
        })
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Returns a revision that includes every acknowledged write.
    pub(super) async fn revision(&self) -> Result<i64, CommandError> {
        let header = current_header(&self.cluster).await?;
        if header.cluster_id != self.id {
            return Err(CommandError::usage(
                "the endpoints in --from belong to different clusters; specify the members of one etcd cluster",
            ));
        }
        Ok(header.revision)
    }

    /// Returns whether the cluster has never had a key, and has no leases or users.
    pub(super) async fn is_unused(&self) -> Result<bool, CommandError> {
        if self.revision().await? > 1 || !self.leases().await?.is_empty() {
            return Ok(false);
        }
        let users = self
            .cluster
            .ask(RetryPolicy::Freely, AuthUserListRequest {}, AuthClient::user_list);
        Ok(users.await?.get_ref().users.is_empty())
    }

    pub(super) async fn leases(&self) -> Result<Vec<i64>, CommandError> {
        let confirm = async || Ok(current_header(&self.cluster).await?.member_id);
        let list = async || {
            let asked = self.cluster.ask(
                RetryPolicy::Freely,
                LeaseLeasesRequest {},
                LeaseClient::lease_leases,
            );
            let listed = asked.await?.into_inner();
            let ids = listed.leases.iter().map(|lease| lease.id).collect();
            Ok((listed.header.unwrap_or_default().member_id, ids))
        };
        leases_of_current_member(confirm, list).await
    }

    /// Returns a lease's granted TTL, or 0 if it no longer exists.
    pub(super) async fn granted_ttl(&self, id: i64) -> Result<i64, CommandError> {
        let asked = self.cluster.ask(
            RetryPolicy::Freely,
            LeaseTimeToLiveRequest { id, keys: false },
            LeaseClient::lease_time_to_live,
        );
        Ok(asked.await?.into_inner().granted_ttl)
    }

    /// Returns the auth status, or `None` for etcd 3.4.
    pub(super) async fn auth_status(&self) -> Result<Option<AuthStatusResponse>, CommandError> {
        match self
            .cluster
            .ask(RetryPolicy::Freely, AuthStatusRequest {}, AuthClient::auth_status)
            .await
        {
            Err(error) if error.is_refused(Code::Unimplemented) => Ok(None),
            status => Ok(Some(status?.into_inner())),
        }
    }

    pub(super) async fn cut_over_alarms(&self) -> Result<Vec<Alarm>, CommandError> {
        let listed = self
            .cluster
            .ask(
                RetryPolicy::Freely,
                AlarmRequest::default(),
                MaintenanceClient::alarm,
            )
            .await?
            .into_inner();
        let alarms = listed.alarms.iter().map(|alarm| Alarm {
            kind: alarm.alarm,
            member: MemberId(alarm.member_id),
        });
        Ok(alarms.filter(|alarm| is_cut_over(*alarm)).collect())
    }

    pub(super) async fn refuse_writes(&self, alarm: Alarm) -> Result<(), CommandError> {
        self.change(AlarmAction::Activate, alarm).await
    }

    pub(super) async fn allow_writes(&self, alarm: Alarm) -> Result<(), CommandError> {
        self.change(AlarmAction::Deactivate, alarm)
            .await
            .map_err(|error| {
                CommandError::failed(format!(
                    "cut-over aborted, but etcd may still reject writes; run this command again, or run \
                     'etcdctl alarm disarm' against etcd ({error})"
                ))
            })
    }

    async fn change(&self, action: AlarmAction, alarm: Alarm) -> Result<(), CommandError> {
        let request = AlarmRequest {
            action: action.into(),
            member_id: alarm.member.0,
            alarm: alarm.kind,
        };
        self.cluster
            .ask(RetryPolicy::Freely, request, MaintenanceClient::alarm)
            .await
            .map(drop)
    }
}

/// Lists leases from a member that is confirmed to be up to date, because etcd serves the list from local state.
/// `confirm` and `list` return the responding member's ID, since a proxy may route each call to a different member.
async fn leases_of_current_member(
    confirm: impl AsyncFn() -> Result<u64, CommandError>,
    list: impl AsyncFn() -> Result<(u64, Vec<i64>), CommandError>,
) -> Result<Vec<i64>, CommandError> {
    let mut current = BTreeSet::new();
    for reads in 1..=LISTINGS_MAX {
        // With a constant number, a round-robin proxy could send all reads to some members and all listings to the others.
        for _ in 0..reads {
            current.insert(confirm().await?);
        }
        let (member, leases) = list().await?;
        if current.contains(&member) {
            return Ok(leases);
        }
    }
    Err(CommandError::failed(
        "cut-over aborted, etcd is still serving: a proxy sends reads and lease requests to different members, \
         so the leases cannot be copied safely; specify etcd's members directly in --from",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::cell::{Cell, RefCell};

    /// Simulates a proxy. `route` picks a member from the call number and whether the call is a listing. A member
    /// returns its own ID as the only lease, once it is confirmed to be up to date.
    fn through(route: impl Fn(u64, bool) -> u64) -> Result<Vec<i64>, CommandError> {
        let (calls, current) = (Cell::new(0), RefCell::new(BTreeSet::new()));
        let next = |is_listing| route(calls.replace(calls.get() + 1), is_listing);
        let confirm = async || {
            let member = next(false);
            current.borrow_mut().insert(member);
            Ok(member)
        };
        let list = async || {
            let member = next(true);
            Ok((
                member,
                Vec::from_iter(current.borrow().get(&member).map(|id| id.cast_signed())),
            ))
        };
        leases_of_current_member(confirm, list)
            .now_or_never()
            .expect("nothing waits")
    }

    /// Behind a proxy, the leases come from an up-to-date member, or the command fails with advice.
    #[test]
    fn lease_listing_behind_proxy_terminates_and_is_never_stale() {
        for members in 1..=9 {
            assert_eq!(
                through(|call, _| call % members).unwrap().len(),
                1,
                "{members} members"
            );
        }
        let error = through(|_, is_listing| u64::from(is_listing)).unwrap_err();
        assert!(error.to_string().contains("members directly"), "{error}");
    }
}
