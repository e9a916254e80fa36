//! Lists the rules in the order in which their findings are reported.

mod backups;
mod clients;
mod coverage;
mod etcd;
mod limits;
mod members;
mod network;
mod quorum;
mod retention;
mod storage;
mod symptoms;
mod witness;

use crate::facts::{ClusterState, MemberState};
use crate::finding::Finding;

pub(crate) enum Rule {
    Cluster(fn(&ClusterState<'_>) -> Option<Finding>),
    Several(fn(&ClusterState<'_>) -> Vec<Finding>),
    /// Applied to each member.
    Member(fn(&ClusterState<'_>, &MemberState<'_>) -> Option<Finding>),
    /// Applied to each member that runs etcd.
    Etcd(fn(&ClusterState<'_>, &MemberState<'_>) -> Option<Finding>),
}

/// A rule comes before those that report its symptoms. `docs/operating/doctor.md` lists every kind of finding.
pub(crate) const RULES: &[Rule] = &[
    Rule::Member(storage::files_lost),
    Rule::Cluster(members::different_clusters),
    Rule::Member(network::certificate_expiry),
    Rule::Member(network::dns),
    Rule::Member(network::isolated),
    Rule::Member(storage::disk_stalled),
    Rule::Cluster(witness::waiting),
    Rule::Cluster(quorum::no_quorum),
    Rule::Member(storage::corruption),
    Rule::Cluster(members::migration),
    Rule::Member(members::empty_data_directory),
    Rule::Member(storage::disk_full),
    Rule::Member(storage::memory),
    Rule::Cluster(storage::quota_reached),
    Rule::Cluster(etcd::no_space),
    Rule::Member(storage::unhealthy),
    Rule::Cluster(storage::alarm),
    Rule::Etcd(etcd::defragmenting),
    Rule::Member(members::down),
    Rule::Member(members::starting),
    Rule::Member(network::broken_links),
    Rule::Member(storage::slow_disk),
    Rule::Etcd(etcd::slow_disk),
    Rule::Member(network::slow_links),
    Rule::Etcd(etcd::slow_links),
    Rule::Cluster(quorum::no_leader),
    Rule::Member(network::clock_skew),
    Rule::Member(clients::login_flood),
    Rule::Cluster(clients::busiest_client),
    Rule::Member(members::lagging),
    Rule::Member(members::cannot_restart),
    Rule::Member(witness::frequent_takeovers),
    Rule::Cluster(quorum::frequent_elections),
    Rule::Cluster(etcd::frequent_elections),
    Rule::Cluster(witness::degraded),
    Rule::Cluster(witness::no_failover),
    Rule::Cluster(witness::summary),
    Rule::Cluster(quorum::tolerance),
    Rule::Cluster(clients::prefix_quota),
    Rule::Member(clients::slow_watcher),
    Rule::Etcd(etcd::slow_watchers),
    Rule::Cluster(etcd::no_compaction),
    Rule::Cluster(etcd::fragmented),
    Rule::Etcd(etcd::learner),
    Rule::Member(limits::near),
    Rule::Member(limits::hoarded),
    Rule::Cluster(members::mixed_versions),
    Rule::Cluster(members::size_differs),
    Rule::Cluster(members::on_one_host),
    Rule::Cluster(backups::failing),
    Rule::Several(backups::continuous),
    Rule::Cluster(backups::age),
    Rule::Cluster(retention::unretained),
    Rule::Cluster(retention::incomplete),
    Rule::Cluster(backups::undo_reach),
    Rule::Member(symptoms::not_serving),
    Rule::Several(symptoms::recent),
    Rule::Member(members::endpoint_unreachable),
    Rule::Cluster(coverage::follower_links),
    Rule::Cluster(coverage::not_inspected),
];
