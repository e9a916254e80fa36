//! Prints responses as etcdctl 3.7 does, and accepts its flags.
//!
//! The commands are those of `almadia`; only the output differs. This module makes no RPCs.

mod fields;
mod go;
mod json;
pub(crate) mod record;
mod response;
mod simple;
mod table;

use serde_json::Value;

pub use go::{duration, quoted};
pub use response::{Health, MembersResponse, PrintableResponse};

use super::dialect::Dialect;
pub use super::dialect::is_called_etcdctl;
use super::error::CommandError;

#[doc(hidden)]
pub use self::{EtcdctlFormat as Form, MembersResponse as MembersAnswer, PrintableResponse as Answer};

/// The formats of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Plain text.
    Simple,
    /// etcd's response as JSON, with keys and values in base64 and IDs as numbers.
    Json,
    /// One field per line.
    Fields,
    /// A table (for member and endpoint commands).
    Table,
    /// etcd's response as binary protobuf.
    Protobuf,
}

/// The output format of etcdctl.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdctlFormat {
    /// The kind of format.
    pub kind: Kind,
    /// Whether to print keys, values and IDs in hexadecimal.
    pub hex: bool,
}

/// Flags that etcdctl has for all commands, and that `almadia` has under other names or not at all.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct EtcdctlFlags {
    /// Print the output in one of etcdctl's formats.
    #[arg(
        short = 'w',
        long,
        global = true,
        value_enum,
        ignore_case = true,
        value_name = "FORM",
        help_heading = "Client options"
    )]
    pub write_out: Option<Kind>,
    /// With --write-out, print keys, values and IDs in hexadecimal.
    #[arg(long, global = true, help_heading = "Client options")]
    pub hex: bool,
    /// Discover the endpoints from DNS SRV records (not supported).
    #[arg(id = "discovery-srv", short = 'd', long, global = true, hide = true)]
    pub discovery_srv: Option<String>,
    /// Flags without a meaning here: this client has its own way to connect.
    #[command(flatten)]
    pub ignored: IgnoredFlags,
}

/// Accepted without effect.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct IgnoredFlags {
    /// Time limit for a connection; here `--timeout` sets it.
    #[arg(id = "dial-timeout", long, global = true, hide = true)]
    pub dial_timeout: Option<String>,
    /// Time between two probes of a connection.
    #[arg(id = "keepalive-time", long, global = true, hide = true)]
    pub keepalive_time: Option<String>,
    /// Time limit of a probe's answer.
    #[arg(id = "keepalive-timeout", long, global = true, hide = true)]
    pub keepalive_timeout: Option<String>,
    /// The largest request; the members set this limit.
    #[arg(id = "max-request-bytes", long, global = true, hide = true)]
    pub max_request_bytes: Option<String>,
    /// The largest response.
    #[arg(id = "max-recv-bytes", long, global = true, hide = true)]
    pub max_recv_bytes: Option<String>,
    /// For --discovery-srv.
    #[arg(id = "discovery-srv-name", long, global = true, hide = true)]
    pub discovery_srv_name: Option<String>,
    /// For --discovery-srv.
    #[arg(id = "insecure-discovery", long, global = true, hide = true)]
    pub insecure_discovery: bool,
    /// Print more about connections.
    #[arg(long, global = true, hide = true)]
    pub debug: bool,
}

impl EtcdctlFlags {
    /// Returns the format selected by a flag, etcdctl's environment variable, or the binary name.
    ///
    /// # Errors
    /// Fails if the format is invalid or `--discovery-srv` is set.
    pub fn form(&self) -> Result<Option<EtcdctlFormat>, CommandError> {
        if self
            .discovery_srv
            .as_ref()
            .is_some_and(|domain| !domain.is_empty())
        {
            return Err(CommandError::usage(
                "--discovery-srv is not supported by client commands; specify the members with --endpoints",
            ));
        }
        let kind = match self.write_out {
            Some(kind) => Some(kind),
            None => written_out(std::env::var("ETCDCTL_WRITE_OUT").ok().as_deref())?
                .or_else(|| (Dialect::of_program() == Dialect::Etcd).then_some(Kind::Simple)),
        };
        Ok(kind.map(|kind| EtcdctlFormat { kind, hex: self.hex }))
    }
}

fn written_out(variable: Option<&str>) -> Result<Option<Kind>, CommandError> {
    let Some(text) = variable.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let kind = <Kind as clap::ValueEnum>::from_str(text, true);
    kind.map(Some).map_err(|_| {
        CommandError::usage(format!(
            "invalid ETCDCTL_WRITE_OUT '{text}': expected simple, json, fields, table or protobuf"
        ))
    })
}

/// Formats a response. Falls back to the simple format if etcdctl has no table for it, and to Almadia's output if
/// etcdctl has no equivalent response.
///
/// # Errors
/// Fails if the format requires an etcd message and the response has none.
pub fn render(
    form: EtcdctlFormat,
    answer: Option<&PrintableResponse>,
    text: &[u8],
    value: &Value,
) -> Result<Vec<u8>, CommandError> {
    let unsupported = |kind: &str| {
        CommandError::usage(format!(
            "this command does not support the output format {kind}; use a different --write-out"
        ))
    };
    match (form.kind, answer) {
        (_, Some(PrintableResponse::Text(text))) => Ok(text.clone().into_bytes()),
        (Kind::Simple, Some(answer)) => Ok(simple::render(answer, form.hex)),
        (Kind::Table, Some(answer)) => {
            Ok(table::render(answer).map_or_else(|| simple::render(answer, form.hex), String::into_bytes))
        }
        (Kind::Json, Some(answer)) => Ok(format!("{}\n", json::render(answer, form.hex)).into_bytes()),
        (Kind::Fields, Some(answer)) => Ok(fields::render(answer, form.hex).into_bytes()),
        (Kind::Protobuf, Some(answer)) => answer.encode().ok_or_else(|| unsupported("protobuf")),
        (Kind::Simple | Kind::Table, None) => Ok(text.to_vec()),
        (Kind::Json, None) if value.is_null() => Ok(Vec::new()),
        (Kind::Json, None) => Ok(format!("{value}\n").into_bytes()),
        (Kind::Fields | Kind::Protobuf, None) if text.is_empty() => Ok(Vec::new()),
        (Kind::Fields, None) => Err(unsupported("fields")),
        (Kind::Protobuf, None) => Err(unsupported("protobuf")),
    }
}

#[cfg(test)]
mod tests;
