//! Checks the cluster by writing and reading a few keys: `almadia check`.
//!
//! A write that gets no response is retried, which is safe because the key and value are the same. The output lines are
//! fixed, because scripts match on them.

use std::time::{Duration, Instant};

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::{Member, PutRequest, RangeRequest, StatusRequest};
use serde_json::json;

use super::cluster::{Cluster, RetryPolicy};
use super::error::{CommandError, EXIT_FAILED};
use super::fault::ordinal_of;
use super::global::Output;
use super::members;
use super::output::{Report, print};
use super::position::Position;

#[doc(hidden)]
pub use self::OutputLanguage as Language;

/// The prefix of all keys that the check writes.
const KEY_PREFIX: &str = "almadia-check/";
/// The number of keys written and read in turn.
const KEYS: usize = 3;
/// Timeout per member, so that a hung member leaves time to try the others.
const ATTEMPT_MAX: Duration = Duration::from_millis(1000);
/// Timeout for the whole check.
const CHECK_MAX: Duration = Duration::from_millis(4700);

/// The arguments of `almadia check`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Writes three keys (almadia-check/1 to almadia-check/3) and reads each one back, then overwrites one and reads it
again. The check finishes within five seconds, even right after a leader failure. Exits with code 0 if all steps
succeed.

Examples:
  almadia check
  almadia check --endpoints almadia-0.almadia-peers:2379,almadia-1.almadia-peers:2379
  almadia check --lang es | grep -o 'lider=[0-9]*'")]
pub struct CheckArguments {
    /// Output language.
    #[arg(long, value_enum, default_value = "en")]
    pub lang: OutputLanguage,
    /// etcdctl's `check perf` and `check datascale`, which are not supported; use `almadia bench`.
    #[arg(hide = true)]
    pub measured: Option<String>,
    /// Flags of those etcdctl commands.
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub measured_how: Vec<String>,
}

/// The language of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputLanguage {
    /// English.
    En,
    /// Spanish.
    Es,
}

/// The log position of a write, as printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct WritePosition {
    index: u64,
    term: u64,
    /// The ordinal of the leader's pod.
    leader: u64,
}

/// Runs the command, printing results as they become known.
pub async fn run(
    arguments: &CheckArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    if let Some(measured) = &arguments.measured {
        return Err(CommandError::usage(format!(
            "'check {measured}' is not supported; to measure performance, run 'almadia bench put --endpoints {}'",
            cluster.names().replace(' ', "")
        )));
    }
    let total = cluster.timeout().min(CHECK_MAX);
    let mut check = ClusterCheck {
        language: arguments.lang,
        output,
        deadline: Instant::now() + total,
        cluster: cluster.again().with_attempt_max(ATTEMPT_MAX, total),
        members: Vec::new(),
        written: Vec::new(),
    };
    let outcome = check.run().await;
    if let Err(error) = &outcome {
        check.line(&format!("-> ERROR: {error}"))?;
    }
    let written: Vec<_> = check
        .written
        .iter()
        .map(|written| json!({ "index": written.index, "term": written.term, "leader": written.leader }))
        .collect();
    let error = outcome.as_ref().err().map(ToString::to_string);
    let mut report = Report::new(
        "",
        json!({ "ok": outcome.is_ok(), "error": error, "writes": written }),
    );
    report.exit_code = outcome.map_or_else(|error| error.exit_code().max(EXIT_FAILED), |()| 0);
    Ok(report)
}

struct ClusterCheck {
    language: OutputLanguage,
    output: Output,
    deadline: Instant,
    cluster: Cluster,
    members: Vec<Member>,
    written: Vec<WritePosition>,
}

impl ClusterCheck {
    async fn run(&mut self) -> Result<(), CommandError> {
        let es = self.language == OutputLanguage::Es;
        self.line(if es {
            "--- INICIO DE PRUEBAS DE CLIENTE ---"
        } else {
            "--- CLIENT CHECK BEGINS ---"
        })?;
        for number in 1..=KEYS {
            let initial = if es { "valor_inicial" } else { "initial_value" };
            self.write_and_read(number, &format!("{initial}_{number}"))
                .await?;
        }
        self.line(if es {
            "PRUEBA DE SOBRESCRITURA"
        } else {
            "OVERWRITE CHECK"
        })?;
        self.write_and_read(1, if es { "VALOR_ACTUALIZADO" } else { "UPDATED_VALUE" })
            .await?;
        self.line(if es {
            "--- TODAS LAS PRUEBAS COMPLETADAS CON ÉXITO ---"
        } else {
            "--- ALL CHECKS COMPLETED SUCCESSFULLY ---"
        })
    }

    async fn write_and_read(&mut self, number: usize, value: &str) -> Result<(), CommandError> {
        let key = format!("{KEY_PREFIX}{number}");
        let written = self.write(&key, value).await?;
        self.written.push(written);
        self.line(&write_line(self.language, written))?;
        let read = self.read(&key).await?;
        let read = read.as_deref().unwrap_or("(none)");
        if read != value {
            return Err(CommandError::failed(format!(
                "read returned '{read}', but the value written was '{value}'"
            )));
        }
        self.line(&read_line(self.language, read, value))
    }

    async fn write(&mut self, key: &str, value: &str) -> Result<WritePosition, CommandError> {
        let message = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        let call = self.cluster.ask(RetryPolicy::Freely, message, KvClient::put);
        let answer = in_time(self.deadline, call).await?;
        let position = Position::read(answer.metadata(), answer.get_ref().header.as_ref());
        self.place(position).await
    }

    async fn read(&self, key: &str) -> Result<Option<String>, CommandError> {
        let message = RangeRequest {
            key: key.to_owned().into(),
            ..RangeRequest::default()
        };
        let call = self.cluster.ask(RetryPolicy::Freely, message, KvClient::range);
        let answer = in_time(self.deadline, call).await?.into_inner();
        Ok(answer
            .kvs
            .first()
            .map(|pair| String::from_utf8_lossy(&pair.value).into_owned()))
    }

    /// Returns the write's log position from the response, falling back to a status request if it is missing.
    async fn place(&mut self, position: Position) -> Result<WritePosition, CommandError> {
        if let (Some(index), Some(term)) = (position.log_index, position.term)
            && let Some(leader) = position.leader_name.as_deref().and_then(ordinal_of)
        {
            return Ok(WritePosition { index, term, leader });
        }
        let call = self.cluster.call(RetryPolicy::Freely, |channel| async move {
            MaintenanceClient::new(channel).status(StatusRequest {}).await
        });
        let status = in_time(self.deadline, call).await?.into_inner();
        if self.members.is_empty() {
            self.members = in_time(self.deadline, members::list(&self.cluster, false)).await?;
        }
        let leader = position.leader.unwrap_or(status.leader);
        Ok(WritePosition {
            index: position.log_index.unwrap_or(status.raft_index),
            term: position.term.unwrap_or(status.raft_term),
            leader: ordinal_in(&self.members, leader).ok_or_else(|| {
                CommandError::failed(
                    "the leader is not in the member list; the membership may have just changed, \
                     so run the check again",
                )
            })?,
        })
    }

    fn line(&self, line: &str) -> Result<(), CommandError> {
        if self.output == Output::Json {
            return Ok(());
        }
        print(format!("{line}\n").as_bytes())
    }
}

async fn in_time<T>(
    deadline: Instant,
    call: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    match tokio::time::timeout_at(deadline.into(), call).await {
        Ok(outcome) => outcome,
        Err(_) => Err(CommandError::failed(
            "the check timed out; run 'almadia doctor' to find the cause",
        )),
    }
}

fn write_line(language: OutputLanguage, WritePosition { index, term, leader }: WritePosition) -> String {
    match language {
        OutputLanguage::Es => format!("-> Escritura OK: idx={index}, mandato={term}, lider={leader}"),
        OutputLanguage::En => format!("-> Write OK: idx={index}, term={term}, leader={leader}"),
    }
}

fn read_line(language: OutputLanguage, read: &str, expected: &str) -> String {
    match language {
        OutputLanguage::Es => format!("-> Lectura OK: '{read}' == '{expected}' (Esperado)"),
        OutputLanguage::En => format!("-> Read OK: '{read}' == '{expected}' (expected)"),
    }
}

/// Returns the ordinal in the member's name, falling back to its index among the sorted names.
pub fn ordinal_in(members: &[Member], id: u64) -> Option<u64> {
    let at = members.iter().position(|member| member.id == id)?;
    Some(ordinal_of(&members[at].name).unwrap_or(at as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scripts match on these exact lines.
    #[test]
    fn output_lines_are_stable() {
        let written = WritePosition {
            index: 17,
            term: 94,
            leader: 1,
        };
        assert_eq!(
            write_line(OutputLanguage::Es, written),
            "-> Escritura OK: idx=17, mandato=94, lider=1"
        );
        assert_eq!(
            read_line(OutputLanguage::Es, "valor_inicial_1", "valor_inicial_1"),
            "-> Lectura OK: 'valor_inicial_1' == 'valor_inicial_1' (Esperado)"
        );
        assert_eq!(
            write_line(OutputLanguage::En, written),
            "-> Write OK: idx=17, term=94, leader=1"
        );
    }

    #[test]
    fn ordinal_comes_from_name_or_sorted_position() {
        assert_eq!(ordinal_of("almadia-12"), Some(12));
        assert_eq!((ordinal_of("almadia"), ordinal_of("a-b")), (None, None));
        let member = |id, name: &str| Member {
            id,
            name: name.to_owned(),
            ..Member::default()
        };
        let members = [member(9, "east"), member(5, "north"), member(7, "west-4")];
        assert_eq!(ordinal_in(&members, 5), Some(1));
        assert_eq!(ordinal_in(&members, 7), Some(4));
        assert_eq!(ordinal_in(&members, 1), None);
    }
}
