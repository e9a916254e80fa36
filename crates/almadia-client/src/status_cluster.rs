//! Adds the cluster's size and the leader's current activity to `almadia status`.

use almadia_proto::almadia_v1::{ClusterMember, ClusterResponse};
use serde_json::{Value, json};
use std::fmt::Write;

/// Formats the cluster summary that is printed below the member table.
pub fn text(view: &ClusterResponse, failure_tolerance: Option<usize>) -> String {
    let mut text = "\n".to_owned();
    if let Some((size, voters)) = sizes(view) {
        // Writing to a string never fails.
        let _ = write!(text, "members: {size}, voters: {voters}");
        let _ = match (view.unattended, view.wished_size) {
            (false, _) => writeln!(text, "; membership is managed manually"),
            (true, Some(0)) => writeln!(
                text,
                "; target size: 0 (all members are stopping; none is removed)"
            ),
            (true, Some(target_size)) => writeln!(text, "; target size: {target_size}"),
            (true, None) => writeln!(text, "; the target size is not known yet"),
        };
    }
    for member in view
        .members
        .iter()
        .filter(|member| !member.heard || !member.votes)
    {
        let _ = writeln!(text, "  {}", trouble(member));
    }
    if let Some(count) = failure_tolerance {
        let _ = writeln!(text, "failure tolerance: {count}");
    }
    if !view.doing.is_empty() {
        let _ = writeln!(text, "in progress: {}", view.doing);
    }
    for event in &view.events {
        let _ = writeln!(text, "recent event: {event}");
    }
    text
}

/// Returns the member and voter counts, or `None` if there is no leader.
fn sizes(view: &ClusterResponse) -> Option<(usize, usize)> {
    let voters = view.members.iter().filter(|member| member.votes).count();
    (!view.members.is_empty()).then_some((view.members.len(), voters))
}

fn trouble(member: &ClusterMember) -> String {
    let name = if member.name.is_empty() {
        "unstarted member"
    } else {
        &member.name
    };
    let vote = if member.votes {
        "is a voter"
    } else {
        "is not a voter"
    };
    // A new leader assumes that an unreachable member has no entries, and an old one that it has lost none.
    let progress = match member.heard {
        true => format!("is reachable, and is {} entries behind", member.lag),
        false => "is not reachable, and its lag is unknown".to_owned(),
    };
    format!("{name} ({:x}) {vote}, {progress}", member.member_id)
}

/// Formats the cluster status as JSON.
pub fn json(view: Option<&ClusterResponse>) -> Value {
    let Some(view) = view else { return Value::Null };
    let member = |member: &ClusterMember| {
        json!({
            "id": format!("{:x}", member.member_id),
            "name": member.name,
            "ordinal": member.ordinal,
            "votes": member.votes,
            "heard": member.heard,
            "lag": member.lag,
        })
    };
    json!({
        "size": sizes(view).map(|(size, _)| size),
        "voters": sizes(view).map(|(_, voters)| voters),
        "wished_size": view.wished_size,
        "unattended": view.unattended,
        "doing": view.doing,
        "events": view.events,
        "members": view.members.iter().map(member).collect::<Vec<Value>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_cluster_status() {
        let member = |id, votes, heard| ClusterMember {
            member_id: id,
            name: format!("almadia-{id}"),
            ordinal: u32::try_from(id).ok(),
            votes,
            lag: 7,
            heard,
        };
        let view = ClusterResponse {
            members: vec![
                member(0, true, true),
                member(1, true, false),
                member(2, false, true),
            ],
            unattended: true,
            wished_size: Some(3),
            doing: "waiting: almadia-2 is catching up".to_owned(),
            events: vec!["almadia-2 joined".to_owned()],
        };
        let expected = "
members: 3, voters: 2; target size: 3
  almadia-1 (1) is a voter, is not reachable, and its lag is unknown
  almadia-2 (2) is not a voter, is reachable, and is 7 entries behind
in progress: waiting: almadia-2 is catching up
recent event: almadia-2 joined
";
        assert_eq!(text(&view, None), expected);
        let json = json(Some(&view));
        assert_eq!(
            (&json["size"], &json["voters"], &json["wished_size"]),
            (&json!(3), &json!(2), &json!(3))
        );
        assert_eq!(json["members"][2]["ordinal"], 2);
    }

    #[test]
    fn formats_cluster_without_leader() {
        let view = ClusterResponse {
            doing: "waiting for a leader".to_owned(),
            events: vec!["the cluster was formed by almadia-0".to_owned()],
            ..ClusterResponse::default()
        };
        assert_eq!(
            text(&view, None),
            "\nin progress: waiting for a leader\nrecent event: the cluster was formed by almadia-0\n"
        );
        assert_eq!(json(Some(&view))["size"], Value::Null);
    }
}
