//! Describes a cluster under test: its addresses, processes and disk.
//!
//! This module also assigns connections to members. Its own calls use the regular client, not the load generator.

use std::time::Duration;

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, RangeRequest, RangeResponse};

use super::process::disks_written_bytes;
use super::workload::{self, kube, leases};
use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::global::{Address, GlobalOptions};
use almadia_client::login::{Login, LoginArguments};
use almadia_testbed::remote::{RemoteCluster, claimed_leader};

/// The members that the clients connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum MemberSelection {
    /// The leader only.
    Leader,
    /// All members, round-robin.
    Any,
    /// All members except the leader.
    Follower,
}

/// A cluster under test.
pub struct TargetCluster {
    /// The name shown in tables.
    pub name: String,
    /// Client addresses.
    pub addresses: Vec<Address>,
    /// The members' PIDs. If empty, their resource usage is not measured.
    pub pids: Vec<u32>,
    /// The device that holds the cluster's data. With `None`, all disks of this machine are counted.
    pub disk: Option<String>,
    client: Cluster,
    /// The auth token from the last `log_in`.
    token: Option<String>,
}

impl TargetCluster {
    /// Creates a target from its addresses. `flags` provides the other client settings.
    pub fn new(
        name: &str,
        endpoints: &[String],
        pids: &[u32],
        flags: &GlobalOptions,
        login: &LoginArguments,
    ) -> Result<Self, CommandError> {
        let flags = GlobalOptions {
            endpoints: endpoints.to_vec(),
            ..flags.clone()
        };
        let addresses = flags.addresses()?;
        Ok(Self {
            name: name.to_owned(),
            addresses,
            pids: pids.to_vec(),
            disk: None,
            client: Cluster::new(&flags)?.with_login(Login::new(login)?),
            token: None,
        })
    }

    /// Refreshes the auth token if a user is configured. Called before each round, because tokens expire.
    pub async fn log_in(&mut self) -> Result<(), CommandError> {
        if let Some(login) = self.client.login() {
            login.forget();
            self.revision().await?;
            self.token = login.current_token();
        }
        Ok(())
    }

    /// Returns the auth token for the load generator.
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Sets the dedicated device that holds the cluster's data.
    ///
    /// # Errors
    /// Fails if the device does not exist.
    pub fn on_disk(self, disk: Option<&str>) -> Result<Self, CommandError> {
        if let Some(name) = disk
            && disks_written_bytes(Some(name)).is_none()
        {
            let reason = format!("block device {name} not found; see /proc/diskstats for the device names");
            return Err(CommandError::usage(reason));
        }
        Ok(Self {
            disk: disk.map(str::to_owned),
            ..self
        })
    }

    /// Returns a client for setup and cleanup calls.
    pub fn client(&self) -> Cluster {
        self.client.again()
    }

    /// Returns the index of the leader's address, retrying for up to `limit` while there is no leader.
    pub async fn leader(&self, limit: Duration) -> Result<usize, CommandError> {
        let named = |address: &Address| (address.authority.clone(), address.clone());
        let cluster = RemoteCluster::new(self.addresses.iter().map(named).collect(), None);
        let cluster = cluster.with_ask_max(self.client.timeout());
        // The addresses need not be those of a majority.
        let leader = cluster.poll(limit, claimed_leader).await;
        leader.map(|leader| leader.ordinal).map_err(|statuses| {
            let reasons: Vec<String> = std::iter::zip(&self.addresses, statuses)
                .map(|(address, status)| match status {
                    Ok(answer) => format!("{} follows {:x}", address.authority, answer.leader),
                    Err(reason) => format!("{}: {reason}", address.authority),
                })
                .collect();
            CommandError::failed(format!(
                "none of the endpoints of {} is the leader ({}); specify all members, or use --target any",
                self.name,
                reasons.join(", ")
            ))
        })
    }

    /// Assigns a member address to each of the requested connections.
    pub async fn connections(
        &self,
        receiver: MemberSelection,
        connections: usize,
    ) -> Result<Vec<Address>, CommandError> {
        let chosen: Vec<&Address> = match receiver {
            MemberSelection::Any => self.addresses.iter().collect(),
            MemberSelection::Leader if self.addresses.len() == 1 => self.addresses.iter().collect(),
            MemberSelection::Leader => vec![&self.addresses[self.leader(Duration::ZERO).await?]],
            MemberSelection::Follower => {
                let leader = self.leader(Duration::ZERO).await?;
                let others = self.addresses.iter().enumerate().filter(|(at, _)| *at != leader);
                others.map(|(_, address)| address).collect()
            }
        };
        if chosen.is_empty() {
            return Err(CommandError::usage(format!(
                "none of the endpoints of {} is a follower; specify all members, or use --target any",
                self.name
            )));
        }
        Ok((0..connections)
            .map(|at| chosen[at % chosen.len()].clone())
            .collect())
    }

    /// The newest revision.
    pub async fn revision(&self) -> Result<u64, CommandError> {
        let message = RangeRequest {
            key: workload::KEY_PREFIX.into(),
            ..RangeRequest::default()
        };
        let header = self.range(message).await?.header.unwrap_or_default();
        Ok(header.revision.unsigned_abs())
    }

    /// The number of keys in a range.
    pub async fn count(&self, (key, end): (&'static [u8], &'static [u8])) -> Result<u64, CommandError> {
        let message = RangeRequest {
            key: key.into(),
            range_end: end.into(),
            count_only: true,
            ..RangeRequest::default()
        };
        Ok(self.range(message).await?.count.unsigned_abs())
    }

    async fn range(&self, message: RangeRequest) -> Result<RangeResponse, CommandError> {
        let answer = self
            .client()
            .ask(RetryPolicy::Freely, message, KvClient::range)
            .await?;
        Ok(answer.into_inner())
    }

    /// Compacts up to `revision`, and waits up to `limit` for completion.
    pub async fn compact(&self, revision: u64, limit: Duration) -> Result<(), CommandError> {
        let message = CompactionRequest {
            revision: revision.cast_signed(),
            physical: true,
        };
        let client = self.client().with_attempt_max(limit, limit);
        client
            .ask(RetryPolicy::OnlyIfNotCarriedOut, message, KvClient::compact)
            .await?;
        Ok(())
    }

    /// The number of the benchmark's keys, and the size of the first one's value.
    pub async fn keys(&self) -> Result<(u64, usize), CommandError> {
        let message = RangeRequest {
            key: workload::KEY_PREFIX.into(),
            range_end: workload::KEY_PREFIX_END.into(),
            limit: 1,
            ..RangeRequest::default()
        };
        let answer = self.range(message).await?;
        let value_bytes = answer.kvs.first().map_or(0, |pair| pair.value.len());
        Ok((answer.count.unsigned_abs(), value_bytes))
    }

    /// Deletes all keys of the benchmark.
    pub async fn clear(&self) -> Result<(), CommandError> {
        let ranges = [
            (workload::KEY_PREFIX, workload::KEY_PREFIX_END),
            (workload::SWAP_PREFIX, workload::SWAP_PREFIX_END),
            (kube::EVENT_PREFIX, kube::EVENT_PREFIX_END),
            (leases::LEASED_PREFIX, leases::LEASED_PREFIX_END),
        ];
        let client = self.client();
        for (key, end) in ranges {
            let message = DeleteRangeRequest {
                key: key.into(),
                range_end: end.into(),
                prev_kv: false,
            };
            client
                .ask(RetryPolicy::Freely, message, KvClient::delete_range)
                .await?;
        }
        Ok(())
    }
}
