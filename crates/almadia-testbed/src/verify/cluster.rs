//! Monitors, isolates and heals the members of the cluster under test.
//!
//! All waits poll instead of sleeping for a fixed time, and every isolation can be undone.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use almadia_proto::almadia_v1::IsolateRequest;
use almadia_proto::etcdserverpb::DeleteRangeRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;

use super::hooks::Hook;
use super::own::ManagedMembers;
use crate::client::{MemberClient, after_prefix};
use crate::remote::{Leader, RemoteCluster, Statuses, agreed_leader, retry};
use almadia_client::check::ordinal_in;
use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::fault::FaultInjection;
use almadia_client::global::{Address, GlobalOptions};
use almadia_client::internal::inject_fault;
use almadia_client::output::tell;
use almadia_client::tls::TlsArguments;
use almadia_client::{members, move_leader};

/// Timeout for the cluster to reach an expected state.
pub const PATIENCE: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(50);
/// Time after which an isolation expires, in case the suite is killed before healing it.
const HEAL_AFTER: Duration = Duration::from_secs(120);
/// Maximum number of leadership transfer attempts, since the target may still be catching up.
const MOVES_MAX: usize = 5;
/// The prefix of all keys of the suite.
const KEY_PREFIX: &str = "almadia-verify/";

/// A voter of the cluster.
#[derive(Clone, Debug)]
pub struct TestMember {
    /// The ordinal in the member's name, or else its index among the sorted names.
    pub ordinal: u64,
    /// The member ID.
    pub id: u64,
    /// The member's name.
    pub name: String,
    /// The client address.
    pub address: Address,
    /// The reason why the member cannot be isolated, if any.
    no_exercises: Option<String>,
}

/// The cluster under test. Functions take a member's position in `members`.
pub struct TestCluster {
    /// The local members that the suite manages, if any.
    pub(super) own: Option<ManagedMembers>,
    pub(super) client: Cluster,
    pub(super) members: Vec<TestMember>,
    isolated: BTreeSet<usize>,
    /// Pending cleanup commands that restore the cluster's original state.
    owed: Vec<Hook>,
    /// The prefix of all keys of this run.
    prefix: String,
}

impl TestCluster {
    /// Connects to a running cluster.
    pub async fn open(client: &Cluster) -> Result<Self, CommandError> {
        let mut cluster = Self::new(client.again(), None);
        cluster.members = voters(&cluster.client).await?;
        cluster.refuse_exercises_under_way().await?;
        Ok(cluster)
    }

    /// Creates a test cluster from local members that are not started yet.
    pub fn of_own(own: ManagedMembers) -> Result<Self, CommandError> {
        let global = GlobalOptions::of(own.client_urls(), Duration::from_secs(5), TlsArguments::default());
        Ok(Self::new(Cluster::new(&global)?, Some(own)))
    }

    fn new(client: Cluster, own: Option<ManagedMembers>) -> Self {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let run = since.map_or(0, |since| since.as_millis());
        Self {
            own,
            client,
            members: Vec::new(),
            isolated: BTreeSet::new(),
            owed: Vec::new(),
            prefix: format!("{KEY_PREFIX}{run:x}-{}/", std::process::id()),
        }
    }

    /// Rejects a cluster with an isolated member, because the suite would interfere with that fault injection.
    async fn refuse_exercises_under_way(&self) -> Result<(), CommandError> {
        let asked = inject_fault(self.addresses(), FaultInjection::Status, &self.client).await;
        let isolated = asked.iter().zip(&self.members).find(|(asked, _)| {
            let answer = asked.answer.as_ref();
            answer.is_ok_and(|answer| answer.isolated || !answer.cut_from.is_empty())
        });
        match isolated {
            Some((_, member)) => Err(CommandError::failed(format!(
                "{} is still isolated from its peers by an earlier fault injection; run 'almadia fault heal'",
                member.name
            ))),
            None => Ok(()),
        }
    }

    /// Starts the members if the suite manages them, and waits until all are voters.
    pub async fn start_own(&mut self) -> Result<(), CommandError> {
        let Some(own) = &mut self.own else {
            return Ok(());
        };
        own.start().map_err(CommandError::failed)?;
        let size = own.size();
        let all_started = || async {
            let members = Some(voters(&self.client).await?).filter(|members| members.len() == size);
            members.ok_or_else(|| CommandError::failed("timed out waiting for all members to start"))
        };
        self.members = retry(PATIENCE, all_started).await?;
        Ok(())
    }

    /// Restarts the members if the suite manages them.
    pub async fn restart_own(&mut self) -> Result<(), String> {
        let Some(own) = &mut self.own else {
            return Ok(());
        };
        own.stop().await?;
        own.start()
    }

    /// A member that cannot be isolated, and the reason.
    pub fn not_for_exercises(&self) -> Option<(&str, &str)> {
        let mut members = self.members.iter();
        members.find_map(|member| Some((member.name.as_str(), member.no_exercises.as_deref()?)))
    }

    /// Returns the indexes of all members that are not in `without`.
    pub fn others(&self, without: &[usize]) -> Vec<usize> {
        (0..self.members.len())
            .filter(|member| !without.contains(member))
            .collect()
    }

    pub(super) fn addresses(&self) -> Vec<Address> {
        self.members.iter().map(|member| member.address.clone()).collect()
    }

    /// Returns a key under this run's prefix.
    pub fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Returns a handle for calling each member.
    pub fn remote(&self) -> RemoteCluster {
        let named = |member: &TestMember| (member.name.clone(), member.address.clone());
        RemoteCluster::new(self.members.iter().map(named).collect(), self.client.login())
    }

    /// Connects directly to one member.
    pub async fn connect(&self, member: usize) -> Result<MemberClient, String> {
        self.remote().client(member).await
    }

    /// Polls the members' statuses until `found` returns a value.
    pub async fn wait<T>(&self, what: &str, found: impl FnMut(&Statuses) -> Option<T>) -> Result<T, String> {
        self.wait_within(PATIENCE, what, found).await
    }

    async fn wait_within<T>(
        &self,
        limit: Duration,
        what: &str,
        found: impl FnMut(&Statuses) -> Option<T>,
    ) -> Result<T, String> {
        let found = self.remote().wait_for(limit, found).await;
        found.map_err(|last| format!("timed out waiting for {what}: {last}"))
    }

    /// Returns the leader if all members that are not in `without` agree on it.
    pub fn agreed(&self, statuses: &Statuses, without: &[usize]) -> Option<Leader> {
        let leader = agreed_leader(statuses)?;
        let agrees = |member: &usize| {
            let answer = statuses[*member].as_ref();
            answer.is_ok_and(|answer| (answer.leader, answer.raft_term) == (leader.member, leader.term))
        };
        let all_agree = self.others(without).iter().all(agrees);
        (all_agree && !without.contains(&leader.ordinal)).then_some(leader)
    }

    /// Waits until all members agree on a leader.
    pub async fn leader(&self) -> Result<Leader, String> {
        self.leader_within(PATIENCE).await
    }

    /// Waits up to `limit` for a leader that all members agree on.
    pub async fn leader_within(&self, limit: Duration) -> Result<Leader, String> {
        self.wait_within(limit, "a leader that all members agree on", |statuses| {
            self.agreed(statuses, &[])
        })
        .await
    }

    /// Waits until all members except `old` agree on a new leader in a higher term.
    pub async fn leader_without(&self, old: Leader) -> Result<Leader, String> {
        self.wait("a new leader", |statuses| {
            let now = self.agreed(statuses, &[old.ordinal]);
            now.filter(|now| now.term > old.term)
        })
        .await
    }

    /// Waits until the cluster has this many voters, and each responds with its member ID and knows a leader.
    pub async fn find_members_again(&mut self, count: usize, limit: Duration) -> Result<(), String> {
        let client = self.client.at(self.addresses());
        let deadline = Instant::now() + limit;
        loop {
            let reason = match voters(&client).await {
                Ok(members) if members.len() == count => {
                    self.members = members;
                    let remote = self.remote();
                    let statuses = remote.statuses().await;
                    if self.all_are_themselves(&statuses) && self.agreed(&statuses, &[]).is_some() {
                        return Ok(());
                    }
                    remote.describe(&statuses)
                }
                Ok(members) => format!("there are {} voters", members.len()),
                Err(error) => error.to_string(),
            };
            if Instant::now() >= deadline {
                return Err(format!("timed out waiting for {count} voters: {reason}"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns true if every member reports its expected member ID.
    pub fn all_are_themselves(&self, statuses: &Statuses) -> bool {
        statuses.iter().zip(&self.members).all(|(status, member)| {
            let header = status.as_ref().ok().and_then(|answer| answer.header.as_ref());
            header.is_some_and(|header| header.member_id == member.id)
        })
    }

    /// Transfers leadership to this member.
    pub async fn lead(&self, member: usize) -> Result<Leader, String> {
        let mut refusal = String::new();
        for _ in 0..MOVES_MAX {
            let leader = self.leader().await?;
            if leader.ordinal == member {
                return Ok(leader);
            }
            let address = self.members[leader.ordinal].address.clone();
            match move_leader::ask(address, self.members[member].id, &self.client).await {
                Ok(_) => {
                    let moved = self.wait("the leadership transfer", |statuses| {
                        self.agreed(statuses, &[]).filter(|now| now.term > leader.term)
                    });
                    moved.await?;
                }
                Err(error) => refusal = error.to_string(),
            }
        }
        let name = &self.members[member].name;
        Err(format!("failed to transfer leadership to {name}: {refusal}"))
    }

    /// Isolates these members from all others.
    pub async fn isolate(&mut self, members: &[usize]) -> Result<(), String> {
        // Stored before it is done: an interruption in between must heal it too.
        self.isolated.extend(members);
        let exercise = FaultInjection::Isolate(IsolateRequest {
            peers: Vec::new(),
            heal_after_ms: HEAL_AFTER.as_millis() as u64,
        });
        self.exercise(members, exercise).await
    }

    /// Ends the isolation of these members.
    pub async fn heal(&mut self, members: &[usize]) -> Result<(), String> {
        self.exercise(members, FaultInjection::Heal).await?;
        self.isolated.retain(|member| !members.contains(member));
        Ok(())
    }

    /// Registers a cleanup command that always runs before the suite ends. Call this before making the change that it
    /// undoes.
    pub(super) fn owe(&mut self, hook: Hook) {
        self.owed.push(hook);
    }

    /// Runs the registered cleanup commands.
    pub(super) async fn pay(&mut self) -> Result<(), String> {
        for hook in std::mem::take(&mut self.owed) {
            hook.run().await?;
        }
        Ok(())
    }

    /// Reconnects any isolated members and runs the pending cleanup commands.
    pub async fn mend(&mut self) {
        let isolated: Vec<usize> = self.isolated.iter().copied().collect();
        if !isolated.is_empty()
            && let Err(reason) = self.heal(&isolated).await
        {
            // The isolation then ends by itself after a while.
            tell(format_args!(
                "almadia: failed to reconnect isolated members; they reconnect automatically within {} s: \
                 {reason}",
                HEAL_AFTER.as_secs()
            ));
            self.isolated.clear();
        }
        if let Err(reason) = self.pay().await {
            tell(format_args!(
                "almadia: failed to undo an injected fault; check the cluster with 'almadia doctor': {reason}"
            ));
        }
    }

    /// Sends a fault injection request to these members.
    pub async fn exercise(&self, members: &[usize], exercise: FaultInjection) -> Result<(), String> {
        let address = |member: &usize| self.members[*member].address.clone();
        let asked = inject_fault(members.iter().map(address).collect(), exercise, &self.client).await;
        for (member, asked) in members.iter().zip(asked) {
            let name = &self.members[*member].name;
            asked.answer.map_err(|failure| format!("{name}: {failure}"))?;
        }
        Ok(())
    }

    /// Deletes this run's keys on a best-effort basis.
    pub async fn sweep(&self) {
        let message = DeleteRangeRequest {
            key: self.prefix.clone().into(),
            range_end: after_prefix(&self.prefix).into(),
            ..DeleteRangeRequest::default()
        };
        let swept = self
            .client
            .ask(RetryPolicy::Freely, message, KvClient::delete_range);
        // At worst a few small keys remain.
        let _ = swept.await;
    }
}

/// The voters that have started, in the order of their ordinals.
async fn voters(client: &Cluster) -> Result<Vec<TestMember>, CommandError> {
    let members = members::list(client, false).await?;
    let voters: Vec<_> = members.iter().filter(|member| !member.is_learner).collect();
    if let Some(member) = voters
        .iter()
        .find(|member| !members::is_started(member) || member.client_ur_ls.is_empty())
    {
        return Err(CommandError::failed(format!(
            "member {:x} has not started yet; see 'almadia members'",
            member.id
        )));
    }
    let addresses: Vec<Address> = voters
        .iter()
        .flat_map(|member| members::client_addresses(std::slice::from_ref(*member), client.security()))
        .collect();
    if addresses.len() < voters.len() {
        return Err(CommandError::failed(
            "a member has an invalid client URL; see 'almadia members'",
        ));
    }
    let asked = inject_fault(addresses.clone(), FaultInjection::Status, client).await;
    let mut voters: Vec<TestMember> = voters
        .iter()
        .zip(addresses)
        .zip(asked)
        .map(|((member, address), asked)| TestMember {
            ordinal: ordinal_in(&members, member.id).expect("it is one of them"),
            id: member.id,
            name: member.name.clone(),
            address,
            no_exercises: match asked.answer {
                Ok(answer) if answer.enabled => None,
                Ok(_) => Some("--enable-fault-injection".to_owned()),
                // A member that does not respond is no reason to leave tests out: they run and report it.
                Err(failure) => failure.refusal.map(|_| failure.message),
            },
        })
        .collect();
    voters.sort_by_key(|member| member.ordinal);
    Ok(voters)
}
