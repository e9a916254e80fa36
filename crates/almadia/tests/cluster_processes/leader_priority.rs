//! Tests that `--leader-priority` is passed to the consensus layer, which tests the detailed rules.

use crate::deployment::Deployment;
use almadia_testbed::remote::agreed_leader;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_highest_priority_takes_over() {
    let mut deployment = Deployment::planned(3);
    let mut preferred = deployment.cluster.command(2);
    preferred.env("ALMADIA_LEADER_PRIORITY", "5");
    (0..2).for_each(|ordinal| deployment.cluster.start(ordinal).unwrap());
    deployment.says(0, "ready to serve").await;
    deployment.cluster.start_as(2, preferred).unwrap();
    let leads = |statuses: &_| agreed_leader(statuses).filter(|leader| leader.ordinal == 2);
    deployment.wait("almadia-2 to lead", leads).await;
}
