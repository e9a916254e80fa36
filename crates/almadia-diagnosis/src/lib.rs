//! Derives findings from facts about a cluster, for `doctor`, `status`, `health` and the console.
//!
//! The facts are [`ClusterFacts`], which a client or a member collects. This crate does no I/O and reads no clock. A
//! missing fact never causes a problem to be reported, so the rules also serve earlier releases and users other than root.

mod adapter;
mod can_stop;
mod facts;
mod finding;
#[doc(hidden)]
mod report;
mod requests;
mod rules;
#[cfg(test)]
mod tests;
pub mod text;
mod thresholds;

use almadia_proto::almadia_v1::ClusterFacts;

pub use adapter::{is_running, member_id, metric_samples};
pub use can_stop::{StopVerdict, can_stop};
pub use facts::failure_tolerance;
pub use finding::{Finding, Severity};

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::adapter::{add_second_scrape, hide_prefixes, status_alarms};
    pub use crate::facts::{cluster_id, has_served, serving_members};
    pub use crate::report::{Alarm, MemberReport, SizeReport};
    pub use crate::requests::{READ_TEST_KEY, READ_TEST_MAX, is_application_method};
    pub use crate::thresholds::SLOW_REQUEST;
}

/// Applies all rules. The worst finding comes first, and a cause before its symptoms.
pub fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let cluster = facts::ClusterState::new(facts);
    let mut findings = Vec::new();
    for rule in rules::RULES {
        match rule {
            rules::Rule::Cluster(rule) => findings.extend(rule(&cluster)),
            rules::Rule::Several(rule) => findings.extend(rule(&cluster)),
            rules::Rule::Etcd(rule) => {
                findings.extend(cluster.etcd_members().filter_map(|member| rule(&cluster, member)))
            }
            rules::Rule::Member(rule) => {
                findings.extend(cluster.members().filter_map(|member| rule(&cluster, member)))
            }
        }
    }
    // Without a majority of the endpoints, it is unknown which cluster the operator means.
    if cluster.foreign.len() >= cluster.running().count().max(1) {
        findings.iter_mut().for_each(|finding| finding.commands.clear());
    }
    findings.sort_by_key(|finding| finding.severity);
    findings
}
