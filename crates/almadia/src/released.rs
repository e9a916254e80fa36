//! Names of earlier releases, kept for programs written against them.

pub use almadia_bench as bench;
pub use almadia_client::{cert, parse as read};

/// Former paths of the helpers for client commands.
pub mod commands {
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
    #[test]
    fn released_paths_still_compile() {
        use crate::commands::{ClientCommand, each, finish, meaning::Meaning, usage};
        use crate::demo::{client::MemberClient, cluster::LocalCluster, watching, writer::Journal};
        use crate::{bench::BenchArguments, cert::CertCommand, read::duration};

        type Types = (ClientCommand, Meaning, MemberClient, LocalCluster);
        let _: Option<(Types, Journal, BenchArguments, CertCommand)> = None;
        let _ = (finish, usage::flowing, each::somebody::<()>);
        let _ = (watching::describe, duration);
    }
}
