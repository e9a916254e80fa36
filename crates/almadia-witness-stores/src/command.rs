//! Implements `almadia witness check`.

use crate::{SCRATCH_PREFIX, WitnessConfig, WitnessCredentials};
use almadia_client::error::{CommandError, EXIT_OK};
use almadia_client::foreground::Foreground;
use almadia_client::global::Output;
use almadia_client::output::Report;
use almadia_data_dir::rng::OsRng;
use almadia_witness::self_test;
use serde_json::json;
use std::time::Duration;

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(15);

/// The subcommands of `almadia witness`.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum WitnessCommand {
    /// Test whether a store can serve as a witness.
    #[command(after_help = "\
Tests conditional writes on a scratch key under PREFIX/self-test/, as every member does at startup. It does not touch
the records of running clusters. S3 is configured with the AWS_* environment variables.

Examples:
  almadia witness check s3://witnesses/shop-17
  almadia witness check etcd://central.example:2379/shop-17 --witness-cacert ca.crt")]
    #[non_exhaustive]
    Check {
        /// The value of --witness: `s3://BUCKET/PREFIX` or `etcd://HOST:PORT,.../PREFIX`.
        #[arg(env = "ALMADIA_WITNESS", hide_env_values = true)]
        url: String,
        /// The server's other witness flags.
        #[command(flatten)]
        credentials: WitnessCredentials,
    },
}

/// Runs the command, and returns its exit code.
///
/// # Errors
/// The settings are invalid, or the store has not passed.
pub fn run(command: WitnessCommand, output: Output) -> Result<u8, CommandError> {
    let WitnessCommand::Check { url, credentials } = command;
    let store = WitnessConfig::new(&url, credentials)
        .and_then(WitnessConfig::open)
        .map_err(CommandError::usage)?;
    let (location, nonce) = (
        store.location(),
        OsRng::open().map_err(CommandError::failed)?.draw(),
    );
    let tested = Foreground::new()?.block_on(async {
        // The test's requests have no time to connect and log in to a distant store. It reports any error again.
        let _ = tokio::time::timeout(CONNECT_WAIT_MAX, store.read(&format!("{SCRATCH_PREFIX}connect"))).await;
        self_test(&*store, nonce).await
    });
    tested.map_err(|error| CommandError::failed(format!("cannot use the witness {location}: {error}")))?;
    let text = format!("{location} passed the test of conditional writes\n");
    Report::new(text, json!({ "location": location, "passed": true })).print(output)?;
    Ok(EXIT_OK)
}
