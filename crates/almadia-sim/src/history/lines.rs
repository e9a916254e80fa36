//! Stores a history as JSON lines, so that a run can be checked again.
//!
//! Each line holds one record. Lines may be in any order, except that a watcher's responses must stay in order.

use super::json::Json;
use super::{Call, Change, Disturbance, History, Watch, WatchMessage};
use serde::de::Error;
use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};

/// One line of a history file.
#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    /// A finished call.
    Call(Call),
    /// A watcher, with the responses known so far.
    Watch(Watch),
    /// An additional response for a watcher declared on an earlier line.
    Sent(WatchResponseLine),
    /// A member's changes at one revision.
    Change(Change),
    /// A period affected by faults.
    Disturbance(Disturbance),
}

/// An additional response for a watcher.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WatchResponseLine {
    /// The watcher's id.
    pub watch: u64,
    /// The received response.
    pub response: WatchMessage,
}

/// An error from reading a history file.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// The reader failed.
    #[error("reading line {line} of the history: {cause}")]
    Read {
        /// Line number, starting at 1.
        line: usize,
        /// The underlying I/O error.
        cause: io::Error,
    },
    /// The line is not a valid record.
    #[error("line {line} of the history: {cause}")]
    Malformed {
        /// Line number, starting at 1.
        line: usize,
        /// The parse error.
        cause: serde_json::Error,
    },
    /// A response for an unknown watcher, or a duplicate watcher ID.
    #[error("line {line} of the history: watcher {watch} {trouble}")]
    Watcher {
        /// Line number, starting at 1.
        line: usize,
        /// The watcher's id.
        watch: u64,
        /// Description of the problem.
        trouble: &'static str,
    },
}

/// Writes a whole history.
pub fn write(history: &History, mut to: impl Write) -> io::Result<()> {
    let records = (history.calls.iter().cloned().map(Record::Call))
        .chain(history.watches.iter().cloned().map(Record::Watch))
        .chain(history.changes.iter().cloned().map(Record::Change))
        .chain(history.disturbances.iter().cloned().map(Record::Disturbance));
    for record in records {
        serde_json::to_writer(&mut to, &record.to_json())?;
        to.write_all(b"\n")?;
    }
    to.flush()
}

/// Reads a whole history; empty lines are skipped.
pub fn read(from: impl BufRead) -> Result<History, LineError> {
    let mut history = History::default();
    let mut places: BTreeMap<u64, usize> = BTreeMap::new();
    for (before, text) in from.lines().enumerate() {
        let line = before + 1;
        let text = text.map_err(|cause| LineError::Read { line, cause })?;
        if text.trim().is_empty() {
            continue;
        }
        let trouble = |watch, trouble| LineError::Watcher { line, watch, trouble };
        let record = serde_json::from_str(&text)
            .and_then(|value| Record::from_json(&value).map_err(serde_json::Error::custom))
            .map_err(|cause| LineError::Malformed { line, cause })?;
        match record {
            Record::Call(call) => history.calls.push(call),
            Record::Change(change) => history.changes.push(change),
            Record::Disturbance(disturbance) => history.disturbances.push(disturbance),
            Record::Watch(watch) => {
                if places.insert(watch.id, history.watches.len()).is_some() {
                    return Err(trouble(watch.id, "is there twice"));
                }
                history.watches.push(watch);
            }
            Record::Sent(WatchResponseLine { watch, response }) => {
                let place = places
                    .get(&watch)
                    .ok_or_else(|| trouble(watch, "was never asked for"))?;
                history.watches[*place].responses.push(response);
            }
        }
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use super::super::compare::{CompareResult, TargetUnion};
    use super::super::*;
    use super::*;

    fn kv() -> KeyValue {
        KeyValue {
            key: vec![0, 255, b'a'].into(),
            value: "50%".into(),
            create_revision: 2,
            mod_revision: 3,
            version: 2,
            lease: 7,
        }
    }

    fn call(request: impl Into<Request>, outcome: Outcome) -> Call {
        Call {
            client: 1,
            member: Some(3),
            invoked_us: 5,
            returned_us: 9,
            request: request.into(),
            outcome,
        }
    }

    fn calls() -> Vec<Call> {
        let range = request_op::Request::RequestRange(range_of("a", ""));
        let txn = TxnRequest {
            compare: vec![comparing(
                &b"\0"[..],
                CompareResult::Less,
                TargetUnion::ModRevision(4),
            )],
            success: vec![operation(range)],
            failure: vec![],
        };
        let found = response_op::Response::ResponseRange(RangeResponse {
            kvs: vec![kv()],
            count: 1,
            ..RangeResponse::default()
        });
        let answer = TxnResponse {
            succeeded: true,
            responses: vec![ResponseOp {
                response: Some(found),
            }],
            header: Some(ResponseHeader {
                revision: 3,
                ..ResponseHeader::default()
            }),
        };
        let compact = CompactionRequest {
            revision: 9,
            physical: false,
        };
        let compacted = NormalizedResponse::of(CompactionResponse::default());
        vec![
            call(txn, Outcome::Done(NormalizedResponse::of(answer))),
            call(compact, Outcome::Refused(Refusal::FutureRevision)),
            call(compact, Outcome::Done(compacted)),
            call(UnlockRequest { key: "l/1".into() }, Outcome::Unknown),
        ]
    }

    fn watch(event: Event) -> Watch {
        let response = |at_us, revision, response| WatchMessage {
            at_us,
            revision,
            response,
        };
        let created = WatchResponse {
            created: true,
            ..WatchResponse::default()
        };
        let events = WatchResponse {
            events: vec![event],
            ..WatchResponse::default()
        };
        Watch {
            id: 4,
            member: None,
            invoked_us: 1,
            request: WatchCreateRequest {
                key: "a".into(),
                start_revision: 2,
                filters: vec![FilterType::Nodelete.into()],
                ..WatchCreateRequest::default()
            },
            responses: vec![response(2, 1, created), response(7, 3, events)],
        }
    }

    fn sample() -> History {
        let event = Event {
            kv: Some(kv()),
            ..Event::default()
        };
        History {
            calls: calls(),
            watches: vec![watch(event.clone())],
            changes: vec![Change {
                member: 1,
                revision: 3,
                events: vec![event],
            }],
            disturbances: vec![Disturbance {
                from_us: 1,
                until_us: 2,
                what: "leader killed".into(),
            }],
            holds: vec![],
        }
    }

    #[test]
    fn history_round_trips() {
        let mut lines = Vec::new();
        write(&sample(), &mut lines).unwrap();
        assert_eq!(read(lines.as_slice()).unwrap(), sample());
    }

    #[test]
    fn reads_watch_responses_from_separate_lines() {
        let whole = sample();
        let mut bare = whole.clone();
        let responses = std::mem::take(&mut bare.watches[0].responses);
        let mut lines = Vec::new();
        write(&bare, &mut lines).unwrap();
        for response in responses {
            let sent = Record::Sent(WatchResponseLine { watch: 4, response });
            serde_json::to_writer(&mut lines, &sent.to_json()).unwrap();
            lines.push(b'\n');
        }
        assert_eq!(read(lines.as_slice()).unwrap(), whole);
    }

    /// The fixture has records from the earliest histories, with every non-default field.
    #[test]
    fn reads_records_from_earlier_releases() {
        for line in include_str!("earlier.jsonl").lines() {
            let earlier: serde_json::Value = serde_json::from_str(line).unwrap();
            let record = Record::from_json(&earlier).unwrap();
            assert_eq!(record.to_json(), earlier);
        }
    }

    #[test]
    fn errors_include_line_number() {
        let complaint = |text: &str| read(text.as_bytes()).unwrap_err().to_string();
        assert!(complaint("\n{\"call\":1}").starts_with("line 2 of the history: "));
        let sent = r#"{"sent":{"watch":8,"response":{"at_us":1,"revision":1,"report":"created"}}}"#;
        assert_eq!(
            complaint(sent),
            "line 1 of the history: watcher 8 was never asked for"
        );
    }
}
