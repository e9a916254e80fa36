//! Implements the client commands: parsing arguments, sending requests and printing responses.
//!
//! `cluster` communicates with members, `output` prints results, and `parse` parses user input. No command starts a
//! member.

mod address;
pub mod alarm;
pub mod auth;
mod auth_report;
mod background;
mod broadcast;
pub mod cert;
pub mod check;
pub mod cluster;
mod collector;
pub mod command_line;
pub mod compact;
pub mod defrag;
pub mod del;
mod diagnosis;
mod dial;
mod dialect;
pub mod doctor;
mod document;
pub mod downgrade;
pub mod du;
pub mod elect;
pub mod endpoint;
pub mod error;
pub mod error_class;
pub mod etcd_history;
pub mod etcdctl;
pub mod etcdutl;
pub mod fan_out;
pub mod fault;
mod file_argument;
pub mod follow;
pub mod foreground;
pub mod get;
mod get_request;
pub mod get_stream;
pub mod global;
pub mod hashkv;
pub mod health;
#[doc(hidden)]
pub mod internal;
pub mod interrupt;
pub mod key_range;
mod kubernetes;
pub mod lease;
pub mod lease_keeper;
pub mod lock;
pub mod lock_command;
pub mod log;
pub mod log_compare;
pub mod login;
pub mod make_mirror;
pub mod member;
pub mod member_start;
pub mod members;
pub mod migrate;
pub mod move_leader;
pub mod output;
pub mod parse;
pub mod position;
mod progress;
pub mod put;
pub mod quota;
mod quota_guard;
mod range_pager;
mod released;
mod request_failure;
pub mod retention;
pub mod role;
mod security;
mod slow;
pub mod snapshot;
mod startup_probe;
pub mod status;
mod status_cluster;
mod status_health;
mod status_table;
pub mod terminal;
mod text;
pub mod tls;
pub mod top;
pub mod txn;
pub mod txn_script;
mod usage_output;
pub mod user;
pub mod version;
pub mod watch;
mod witness_probe;
pub mod words;

use std::process::ExitCode;

use self::dialect::Dialect;
use self::error::CommandError;

#[doc(hidden)]
pub use released::read;

/// Converts an outcome to an exit code; prints an error in one line on standard error.
pub fn finish(outcome: Result<u8, CommandError>) -> ExitCode {
    match outcome {
        Ok(exit_code) => ExitCode::from(exit_code),
        Err(error) => {
            let (words, exit_code) = if Dialect::of_program() == Dialect::Etcd {
                error.as_etcdctl()
            } else {
                (format!("almadia: {error}"), error.exit_code())
            };
            output::tell_line(&words);
            ExitCode::from(exit_code)
        }
    }
}
