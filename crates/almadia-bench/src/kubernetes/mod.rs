//! Simulates the API servers of a Kubernetes cluster: `almadia bench kubernetes`.
//!
//! `setup` preloads and lists the `objects` with the ordinary client. The `driver` then runs the load on one thread: the
//! `schedule` says what is due, `requests` encodes it, and the `pool` sends it. Each `watch` passes its events to the `check`.

mod check;
mod dialer;
mod driver;
mod flags;
mod measurements;
mod objects;
mod pool;
mod report;
mod requests;
mod schedule;
mod setup;
mod watch;

use almadia_client::error::CommandError;
use almadia_client::foreground::Foreground;
use almadia_client::global::GlobalOptions;
use almadia_client::login::LoginArguments;
use almadia_client::output::Report;

use self::driver::LoadDriver;
pub use self::flags::KubernetesArguments;
use crate::target::TargetCluster;

/// Runs the benchmark, printing per-interval statistics, and returns the summary.
pub fn run(
    arguments: &KubernetesArguments,
    global: &GlobalOptions,
    login: &LoginArguments,
) -> Result<Report, CommandError> {
    let foreground = Foreground::new()?;
    let mut target = TargetCluster::new("cluster", &global.endpoints, &[], global, login)?;
    // Reports wrong endpoints or credentials within --timeout, whereas the preload retries for minutes.
    foreground.block_on(target.revision())?;
    setup::preload(&target, arguments)?;
    let revision = foreground.block_on(target.revision())?;
    let listing = setup::list(&target, arguments, revision)?;
    foreground.block_on(target.log_in())?;

    let driver = LoadDriver::connect(arguments, &mut target, &foreground, &listing)?;
    report::print_start(global.output, arguments, &listing)?;
    let (measurements, mut check) = driver.run(global.output)?;
    check.finish(|revision| setup::count(&target, revision).map_err(|error| error.to_string()));
    Ok(report::summary(&measurements, check.violations()))
}
