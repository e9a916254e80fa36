//! Shows the busiest prefixes, keys and clients of all members: `almadia top`.

mod summary;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use almadia_proto::almadia_v1::TopRequest;
use almadia_proto::almadia_v1::usage_client::UsageClient;
use almadia_proto::message;
use rustix::termios::tcgetwinsize;

use super::cluster::{Cluster, Service};
use super::error::CommandError;
use super::global::Output;
use super::output::{Report, StdoutState, print, print_on, tell_line};
use super::usage_output::explain;
use super::{broadcast, members};
use summary::ActivitySummary;

/// Interval between reports.
const PAUSE: Duration = Duration::from_secs(1);

/// Per-member response timeout. A slow member is reported as missing so that it does not block the report.
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// Rows fetched per member for each row displayed, because merging reorders rows and drops parent prefixes.
const ROWS_FACTOR: u32 = 8;

/// Number of lines in a report, excluding the rows of its three tables.
const OTHER_LINES: u16 = 10;

const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// The arguments of `almadia top`.
#[derive(Clone, Debug, clap::Args)]
#[non_exhaustive]
#[command(after_help = "\
The command asks all members and shows rates per second over the last three to four seconds. High rates are estimated
from a sample. In a terminal it refreshes every second until it is interrupted; otherwise it prints one report. If
authentication is enabled, it requires the root role.

Examples:
  almadia top
  almadia top --once --sort written-bytes
  almadia top --follow -o json")]
pub struct TopArguments {
    /// Print one report and exit, also in a terminal.
    #[arg(long)]
    pub once: bool,
    /// Print a new report every second, also as JSON or to a pipe.
    #[arg(long, conflicts_with = "once")]
    pub follow: bool,
    /// Order of the rows.
    #[arg(long, value_enum, default_value = "load")]
    pub sort: TopOrder,
    /// Maximum number of rows in each table.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: u32,
}

/// The measure that orders the rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum TopOrder {
    /// The sum of requests, watch events and KiB.
    Load,
    /// Write requests, including rejected ones.
    Writes,
    /// The size of write requests.
    WrittenBytes,
    /// Read requests, including rejected ones.
    Reads,
    /// The size of read and watch responses.
    ReadBytes,
    /// Events sent to watchers.
    WatchEvents,
    /// Requests that were rejected, failed or were cancelled.
    Rejected,
}

/// Runs the command.
pub async fn run(
    arguments: &TopArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let is_live = output == Output::Text && std::io::stdout().is_terminal() && !arguments.follow;
    let mut summary = ask(arguments, cluster).await?;
    if arguments.once || !(is_live || arguments.follow) {
        return Ok(summary.render(arguments.sort, arguments.limit as usize));
    }
    loop {
        let rows_max = if is_live { rows_on_screen() } else { usize::MAX };
        let report = summary.render(arguments.sort, rows_max.min(arguments.limit as usize));
        let mut text = String::from_utf8_lossy(&report.text).into_owned();
        match is_live {
            true => print(CLEAR_SCREEN.as_bytes())?,
            false => text.push('\n'),
        }
        if print_on(output, &text, &report.json)? == StdoutState::Gone {
            return Ok(Report::printed());
        }
        summary = loop {
            tokio::time::sleep(PAUSE).await;
            match ask(arguments, cluster).await {
                Err(error @ (CommandError::Unreachable { .. } | CommandError::NotServed { .. })) => {
                    tell_line(&format!("almadia: {error}"));
                }
                asked => break asked?,
            }
        };
    }
}

/// Returns the number of rows per table that fit in the terminal.
fn rows_on_screen() -> usize {
    match tcgetwinsize(std::io::stdout()).map_or(0, |size| size.ws_row) {
        0 => usize::MAX,
        lines => (lines.saturating_sub(OTHER_LINES) / 3).max(1).into(),
    }
}

/// Queries the given endpoints as well as the advertised ones, which are unreachable behind a port forward.
async fn ask(arguments: &TopArguments, cluster: &Cluster) -> Result<ActivitySummary, CommandError> {
    let mut members = members::list(cluster, false).await?;
    members.retain(members::is_started);
    let mut addresses = cluster.addresses().to_vec();
    for address in members::client_addresses(&members, cluster.security()) {
        if addresses.iter().all(|known| known.authority != address.authority) {
            addresses.push(address);
        }
    }
    let request = message!(TopRequest {
        limit: arguments.limit * ROWS_FACTOR
    });
    let timeout = cluster.timeout().min(RESPONSE_MAX);
    let asked = broadcast::ask(
        addresses,
        timeout,
        cluster.login(),
        move |connection| async move { UsageClient::on(connection).top(request).await },
    );
    let asked = asked.await;
    broadcast::somebody(&asked).map_err(|error| explain(error, "top"))?;
    let responses = asked.into_iter().filter_map(|asked| asked.answer.ok());
    let responses = BTreeMap::from_iter(responses.map(|response| (response.member_id, response)));
    let mut summary = ActivitySummary::default();
    for member in &members {
        summary.add(&member.name, responses.get(&member.id));
    }
    Ok(summary)
}
