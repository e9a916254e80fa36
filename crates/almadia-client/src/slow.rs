//! Adds the number and causes of slow requests to `almadia status`.
//!
//! Non-Almadia servers lack this RPC and are skipped, as are members that deny permission.

use std::time::UNIX_EPOCH;

use almadia_proto::almadia_v1::{ClusterFacts, SlowResponse};
use serde_json::{Value, json};

use super::output::Report;
use super::text::ago;

/// Appends the members' slow requests to the report.
pub fn add(report: &mut Report, facts: &ClusterFacts) {
    for member in &facts.members {
        let Some(answer) = &member.slow_requests else {
            continue;
        };
        let endpoint = &member.endpoint;
        let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        if let Some(line) = line(endpoint, answer, now_ms) {
            report.text.extend_from_slice(line.as_bytes());
        }
        if let Some(members) = report.json["members"].as_array_mut()
            && let Some(member) = members.iter_mut().find(|member| member["endpoint"] == **endpoint)
        {
            member["slow"] = as_json(answer);
        }
    }
}

/// Formats a member's slow requests, or returns `None` if there were none.
fn line(endpoint: &str, answer: &SlowResponse, now_ms: u64) -> Option<String> {
    let total: u64 = answer.counts.iter().map(|count| count.count).sum();
    let most = answer.counts.iter().max_by_key(|count| count.count)?;
    if total == 0 {
        return None;
    }
    let noun = if total == 1 { "request" } else { "requests" };
    let last = answer.recent.first().map(|last| {
        let ms = last.micros / 1000;
        let parts = last.parts.iter().filter(|part| part.micros >= 1000);
        let parts: Vec<String> = parts
            .map(|part| format!("{} {} ms", part.part, part.micros / 1000))
            .collect();
        format!(
            "; the most recent ({}, {}) took {ms} ms: {}",
            last.method,
            ago(now_ms.saturating_sub(last.ended_unix_ms)),
            parts.join(", ")
        )
    });
    Some(format!(
        "{endpoint}: {total} slow {noun} since startup, mostly because {} ({} of them){}\n",
        most.words,
        most.count,
        last.unwrap_or_default()
    ))
}

fn as_json(answer: &SlowResponse) -> Value {
    let counts: serde_json::Map<String, Value> = answer
        .counts
        .iter()
        .map(|count| (count.part.clone(), count.count.into()))
        .collect();
    let recent: Vec<Value> = answer
        .recent
        .iter()
        .map(|call| {
            let parts: serde_json::Map<String, Value> = call
                .parts
                .iter()
                .map(|part| (part.part.clone(), part.micros.into()))
                .collect();
            json!({
                "ended_unix_ms": call.ended_unix_ms,
                "method": call.method,
                "key": call.key,
                "client": call.client,
                "micros": call.micros,
                "parts_micros": parts,
                "why": call.words,
            })
        })
        .collect();
    json!({ "counts": counts, "recent": recent })
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::almadia_v1::{SlowCall, SlowCount, SlowPart};

    #[test]
    fn describes_slow_requests() {
        let count = |part: &str, words: &str, count| SlowCount {
            part: part.to_owned(),
            words: words.to_owned(),
            count,
        };
        let mut answer = SlowResponse {
            member_id: 7,
            counts: vec![
                count("disk", "the disk was slow", 2),
                count("quorum", "a majority was slow", 5),
            ],
            recent: vec![SlowCall {
                method: "etcdserverpb.KV/Put".to_owned(),
                micros: 362_400,
                parts: vec![
                    SlowPart {
                        part: "queue".to_owned(),
                        micros: 10,
                    },
                    SlowPart {
                        part: "quorum".to_owned(),
                        micros: 340_000,
                    },
                ],
                ..SlowCall::default()
            }],
        };
        let expected = "h:1: 7 slow requests since startup, mostly because a majority was slow (5 of them); the most recent \
            (etcdserverpb.KV/Put, 3 min ago) took 362 ms: quorum 340 ms\n";
        assert_eq!(line("h:1", &answer, 200_000).as_deref(), Some(expected));
        assert_eq!(as_json(&answer)["counts"]["quorum"], 5);
        assert_eq!(as_json(&answer)["recent"][0]["parts_micros"]["quorum"], 340_000);
        answer.counts.iter_mut().for_each(|count| count.count = 0);
        assert_eq!(line("h:1", &answer, 0), None);
    }
}
