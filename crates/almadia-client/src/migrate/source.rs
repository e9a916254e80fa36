//! Calls the etcd that the data comes from. Only an alarm ever changes there.

use almadia_command::MemberId;
use almadia_etcd::proto::etcdserverpb::alarm_request::AlarmAction;
use almadia_etcd::proto::etcdserverpb::auth_client::AuthClient;
use almadia_etcd::proto::etcdserverpb::lease_client::LeaseClient;
use almadia_etcd::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_etcd::proto::etcdserverpb::{
    AlarmRequest, AuthStatusRequest, AuthStatusResponse, LeaseLeasesRequest, LeaseTimeToLiveRequest,
};
use almadia_etcd::snapshot::is_cut_over;
use almadia_store::Alarm;
use tonic::Code;

use super::{MigrateArguments, current_header, patient};
use crate::cluster::{Cluster, Repeat};
use crate::error::CommandError;
use crate::global::Global;

pub(super) struct Source {
    cluster: Cluster,
    id: u64,
}

impl Source {
    pub(super) async fn connect(
        arguments: &MigrateArguments,
        target: &Cluster,
        global: &Global,
    ) -> Result<Self, CommandError> {
        let mut tls = global.tls.clone();
        tls.cacert = arguments.from_cacert.clone().or(tls.cacert);
        tls.cert = arguments.from_cert.clone().or(tls.cert);
        tls.key = arguments.from_key.clone().or(tls.key);
        let flags = Global::of(arguments.from.clone(), global.timeout, tls);
        let cluster = Cluster::new(&flags)?.with_login(target.login().map(|login| login.without_token()));
        let header = current_header(&cluster).await.map_err(|error| match error {
            CommandError::Unreachable { endpoints, reason } => CommandError::failed(format!(
                "cannot reach etcd at {endpoints}: {reason}; check --from and --from-cacert"
            )),
            error => error,
        })?;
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

    /// Includes every acknowledged write.
    pub(super) async fn revision(&self) -> Result<i64, CommandError> {
        let header = current_header(&self.cluster).await?;
        if header.cluster_id != self.id {
            return Err(CommandError::usage("--from names members of different clusters"));
        }
        Ok(header.revision)
    }

    pub(super) async fn leases(&self) -> Result<Vec<i64>, CommandError> {
        // etcd lists the leases that the asked member has applied, so that member must first confirm that it is current.
        loop {
            let current = current_header(&self.cluster).await?;
            let listed = self
                .cluster
                .ask(Repeat::Freely, LeaseLeasesRequest {}, LeaseClient::lease_leases)
                .await?
                .into_inner();
            if listed.header.unwrap_or_default().member_id == current.member_id {
                return Ok(listed.leases.iter().map(|lease| lease.id).collect());
            }
        }
    }

    /// 0 for a lease that has ended.
    pub(super) async fn granted_ttl(&self, id: i64) -> Result<i64, CommandError> {
        let asked = self.cluster.ask(
            Repeat::Freely,
            LeaseTimeToLiveRequest { id, keys: false },
            LeaseClient::lease_time_to_live,
        );
        Ok(asked.await?.into_inner().granted_ttl)
    }

    /// `None` from etcd 3.4.
    pub(super) async fn auth_status(&self) -> Result<Option<AuthStatusResponse>, CommandError> {
        match self
            .cluster
            .ask(Repeat::Freely, AuthStatusRequest {}, AuthClient::auth_status)
            .await
        {
            Err(error) if error.is_refused(Code::Unimplemented) => Ok(None),
            status => Ok(Some(status?.into_inner())),
        }
    }

    pub(super) async fn cut_over_alarms(&self) -> Result<Vec<Alarm>, CommandError> {
        let listed = self
            .cluster
            .ask(Repeat::Freely, AlarmRequest::default(), MaintenanceClient::alarm)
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
        self.change(AlarmAction::Deactivate, alarm).await.map_err(|error| {
            CommandError::failed(format!("there was no cut-over, but etcd may still refuse writes: run this command again, or 'etcdctl alarm disarm' ({error})"))
        })
    }

    async fn change(&self, action: AlarmAction, alarm: Alarm) -> Result<(), CommandError> {
        let request = AlarmRequest {
            action: action.into(),
            member_id: alarm.member.0,
            alarm: alarm.kind,
        };
        self.cluster
            .ask(Repeat::Freely, request, MaintenanceClient::alarm)
            .await
            .map(drop)
    }
}
