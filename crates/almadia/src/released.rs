//! Adapts the items of earlier releases to the current ones.

pub use almadia_bench as bench;
pub use almadia_client::{cert, parse as read};

/// Former paths of the client commands and their helpers.
pub mod commands {
    pub use almadia_cli::{ClientCommand, run, run_as};
    pub use almadia_client::fan_out as each;
    pub use almadia_client::*;
    pub use almadia_testbed::verify;

    pub use crate::{completions, usage};

    /// Former path of the error classes.
    pub mod meaning {
        pub use almadia_client::error_class::{ErrorClass as Meaning, classify as meaning};
        pub use almadia_client::error_class::{is_refusal, refused, without_origin};
    }
}

/// Former paths of the demo's cluster helpers.
pub mod demo {
    pub use almadia_testbed::demo::*;
    pub use almadia_testbed::local::new_directory;

    /// A client for a single member.
    pub mod client {
        use almadia_etcd::proto::etcdserverpb::StatusResponse;
        pub use almadia_testbed::client::*;
        use std::time::Duration;

        /// Reads the status of the member at this URL.
        ///
        /// # Errors
        /// The reason why there is no response.
        pub async fn status(url: &str, limit: Duration) -> Result<StatusResponse, String> {
            let ask = async { MemberClient::connect(url).await?.status().await };
            let late = |_| Err(format!("{url}: no answer within {limit:?}"));
            tokio::time::timeout(limit, ask).await.unwrap_or_else(late)
        }
    }

    /// A cluster of local processes.
    pub mod cluster {
        pub use almadia_client::member_start::is_free;
        pub use almadia_testbed::local::*;
    }

    /// Writers, and the history of their writes.
    pub mod writer {
        pub use almadia_testbed::writers::{
            AcknowledgedWrite as Acknowledged, WriteHistory as Journal, Writers,
        };
    }

    /// Functions that poll members until a condition holds.
    pub mod watching {
        use almadia_testbed::remote::RemoteCluster;
        pub use almadia_testbed::remote::{Leader, Statuses, agreed_leader, same_revision};
        use std::time::Duration;

        /// Reads the status of all members at once.
        pub async fn statuses(urls: &[String]) -> Statuses {
            match RemoteCluster::at(urls) {
                Ok(cluster) => cluster.statuses().await,
                Err(reason) => urls.iter().map(|_| Err(reason.clone())).collect(),
            }
        }

        /// Polls the members' statuses until `reached` returns a value.
        ///
        /// # Errors
        /// The last statuses, after the time limit.
        pub async fn wait_for<T>(
            urls: &[String],
            limit: Duration,
            reached: impl FnMut(&Statuses) -> Option<T>,
        ) -> Result<T, String> {
            RemoteCluster::at(urls)?.wait_for(limit, reached).await
        }

        /// Describes each member's status, in one line.
        pub fn describe(statuses: &Statuses) -> String {
            let urls: Vec<String> = statuses.iter().map(|_| "http://127.0.0.1:1".to_owned()).collect();
            let named = RemoteCluster::at(&urls).expect("a URL");
            named.describe(statuses)
        }
    }
}

#[cfg(test)]
mod tests {
    use almadia_cli::internal::ClientCommand as CurrentCommand;
    use almadia_cli::usage_commands::{self, UsageCommand};
    use almadia_client::global::GlobalOptions;
    use almadia_client::login::LoginArguments;
    use almadia_client::migrate::{MigrateArguments, verify};
    use clap::{Args, Command, Parser, Subcommand};
    use std::process::ExitCode;

    use super::commands::ClientCommand;

    #[derive(Parser)]
    struct TestCli<C: Subcommand> {
        #[command(flatten)]
        global: GlobalOptions,
        #[command(subcommand)]
        command: C,
    }

    fn parse<C: Subcommand>(line: &str) -> TestCli<C> {
        TestCli::try_parse_from(["almadia"].into_iter().chain(line.split(' '))).unwrap()
    }

    #[test]
    fn released_commands_convert_to_current_ones() {
        let check = |line, converted: CurrentCommand| {
            assert_eq!(
                format!("{converted:?}"),
                format!("{:?}", parse::<CurrentCommand>(line).command)
            );
        };
        for line in [
            "put a b",
            "compaction 3",
            "migrate --from a:1 --cut-over --from-cacert b --from-cert c --from-key d",
        ] {
            check(line, parse::<ClientCommand>(line).command.into());
        }
        for line in ["du a", "top --once", "doctor"] {
            check(line, (&parse::<UsageCommand>(line).command).into());
        }
    }

    #[test]
    fn released_entry_points_return_the_outcome() {
        let TestCli { global, command } = parse("snapshot status absent.db");
        assert_eq!(
            almadia_cli::run(&command, &global, &LoginArguments::default()),
            ExitCode::FAILURE
        );
        let TestCli { global, command } = parse("doctor --from absent.json");
        let error = usage_commands::run(&command, &global, Box::new(|| Ok(None))).unwrap_err();
        assert!(error.to_string().contains("cannot read the bundle"), "{error}");
    }

    #[test]
    fn released_verify_flag_extends_released_arguments() {
        let is_requested = |line: &str| {
            let command = MigrateArguments::augment_args(Command::new("migrate")).arg(verify::flag());
            command
                .try_get_matches_from(line.split(' '))
                .ok()
                .map(|matches| verify::is_requested(&matches))
        };
        assert_eq!(is_requested("migrate --from a:1"), Some(false));
        assert_eq!(is_requested("migrate --from a:1 --verify"), Some(true));
        assert_eq!(is_requested("migrate --from a:1 --verify --cut-over"), None);
    }

    #[test]
    fn released_paths_still_compile() {
        use crate::commands::{ClientCommand, each, finish, meaning::Meaning, usage};
        use crate::demo::{client::MemberClient, cluster::LocalCluster, watching, writer::Journal};
        use crate::{bench::BenchArguments, cert::CertCommand, read::duration};

        type Types = (ClientCommand, Meaning, MemberClient, LocalCluster);
        let _: Option<(Types, Journal, BenchArguments, CertCommand)> = None;
        let _ = (finish, usage::flowing, each::somebody::<()>);
        let _ = (watching::describe, duration);
        let _ = (
            crate::bench::engine::load::run,
            crate::bench::engine::subscription::run,
        );
        let _ = (crate::bench::run, crate::demo::run, crate::server::load);
    }
}
