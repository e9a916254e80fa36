//! Prints etcdctl's tables of members and endpoints.

use almadia_proto::etcdserverpb::{HashKvResponse, Member, StatusResponse};

use super::go;
use super::response::{Health, PrintableResponse};
use crate::text::column_widths;

/// Formats a response as a table; `None` where etcdctl has none.
pub fn render(answer: &PrintableResponse) -> Option<String> {
    Some(match answer {
        PrintableResponse::Members(answer) if answer.text.is_empty() => draw(
            "ID,STATUS,NAME,PEER ADDRS,CLIENT ADDRS,IS LEARNER",
            members(&answer.members),
        ),
        PrintableResponse::Statuses(answers) => draw(
            "ENDPOINT,ID,VERSION,STORAGE VERSION,DB SIZE,IN USE,PERCENTAGE NOT IN USE,QUOTA,IS LEADER,IS LEARNER,RAFT TERM,\
             RAFT INDEX,RAFT APPLIED INDEX,ERRORS,DOWNGRADE TARGET VERSION,DOWNGRADE ENABLED",
            answers.iter().map(status).collect(),
        ),
        PrintableResponse::Hashes(answers) => {
            draw("ENDPOINT,HASH,HASH REVISION", answers.iter().map(hash).collect())
        }
        PrintableResponse::Healths(healths) => {
            draw("ENDPOINT,HEALTH,TOOK,ERROR", healths.iter().map(health).collect())
        }
        _ => return None,
    })
}

/// Builds one table row per member.
pub fn members(members: &[Member]) -> Vec<Vec<String>> {
    let row = |member: &Member| {
        let status = if member.name.is_empty() {
            "unstarted"
        } else {
            "started"
        };
        vec![
            format!("{:x}", member.id),
            status.to_owned(),
            member.name.clone(),
            member.peer_ur_ls.join(","),
            member.client_ur_ls.join(","),
            member.is_learner.to_string(),
        ]
    };
    members.iter().map(row).collect()
}

/// Builds the table row for an endpoint's status.
pub fn status((endpoint, answer): &(String, StatusResponse)) -> Vec<String> {
    let id = answer.header.as_ref().map_or(0, |header| header.member_id);
    let used = answer.db_size_in_use.saturating_mul(100);
    let unused = 100 - used.checked_div(answer.db_size).unwrap_or(100);
    let downgrade = answer.downgrade_info.clone().unwrap_or_default();
    vec![
        endpoint.clone(),
        format!("{id:x}"),
        answer.version.clone(),
        answer.storage_version.clone(),
        go::size(answer.db_size),
        go::size(answer.db_size_in_use),
        format!("{unused}%"),
        go::size(answer.db_size_quota),
        (answer.leader == id).to_string(),
        answer.is_learner.to_string(),
        answer.raft_term.to_string(),
        answer.raft_index.to_string(),
        answer.raft_applied_index.to_string(),
        answer.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

/// Builds the table row for an endpoint's KV hash.
pub fn hash((endpoint, answer): &(String, HashKvResponse)) -> Vec<String> {
    vec![
        endpoint.clone(),
        answer.hash.to_string(),
        answer.hash_revision.to_string(),
    ]
}

fn health(health: &Health) -> Vec<String> {
    vec![
        health.endpoint.clone(),
        health.error.is_empty().to_string(),
        go::duration(health.took),
        health.error.clone(),
    ]
}

/// Draws a table with centered titles and right-aligned cells.
pub(super) fn draw(titles: &str, rows: Vec<Vec<String>>) -> String {
    let titles: Vec<&str> = titles.split(',').collect();
    let widths = column_widths(&titles, &rows);
    let titles: Vec<String> = titles.into_iter().map(str::to_owned).collect();
    let rule = |left: &str, middle: &str, right: &str| {
        let parts: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", parts.join(middle))
    };
    let line = |cells: &[String], is_title: bool| {
        let cell = |(cell, width): (&String, &usize)| {
            if is_title {
                format!(" {cell:^width$} ")
            } else {
                format!(" {cell:>width$} ")
            }
        };
        let cells: Vec<String> = cells.iter().zip(&widths).map(cell).collect();
        format!("│{}│\n", cells.join("│"))
    };
    let mut text = rule("┌", "┬", "┐") + &line(&titles, true);
    if !rows.is_empty() {
        text.push_str(&rule("├", "┼", "┤"));
    }
    text.extend(rows.iter().map(|row| line(row, false)));
    text + &rule("└", "┴", "┘")
}
