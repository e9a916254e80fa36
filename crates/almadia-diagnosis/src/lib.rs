//! Derives findings from facts about a cluster, for `doctor`, `status`, `health` and the console.
//!
//! The facts are [`ClusterFacts`], which a client or a member collects. This crate does no I/O and reads no clock. A
//! missing fact never causes a problem to be reported, so the rules also serve earlier releases and users other than root.

mod can_stop;
mod facts;
mod finding;
mod metrics;
mod rules;
#[cfg(test)]
mod tests;
pub mod text;
mod thresholds;

use almadia_proto::almadia_v1::ClusterFacts;

pub use can_stop::{StopVerdict, can_stop};
pub use facts::{failure_tolerance, is_running, member_id};
pub use finding::{Finding, Severity};
pub use metrics::metric_samples;

/// Applies all rules. The worst finding comes first, and a cause before its symptoms.
pub fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let cluster = facts::ClusterState::new(facts);
    let mut findings = Vec::new();
    for rule in rules::RULES {
        match rule {
            rules::Rule::Cluster(rule) => findings.extend(rule(&cluster)),
            rules::Rule::Member(rule) => {
                findings.extend(cluster.members().filter_map(|member| rule(&cluster, member)))
            }
        }
    }
    findings.sort_by_key(|finding| finding.severity);
    findings
}
