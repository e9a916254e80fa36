//! Explains what is wrong with a cluster, and what to do next: `almadia doctor`.

mod addressing;
mod bundle;
mod data_files;
mod redaction;
mod render;

use std::path::PathBuf;

use almadia_diagnosis::{Finding, Severity};
use almadia_proto::almadia_v1::ClusterFacts;

use crate::cluster::Cluster;
use crate::collector;
use crate::error::{CommandError, EXIT_FAILED};
use crate::file_argument::is_stdout;
use crate::global::address;
use crate::output::{Report, tell_line};
use crate::security::{Security, TlsArguments};

/// The arguments of `almadia doctor`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examines all members through any endpoint, also without a quorum, and changes nothing. Prints the worst finding first,
each with its evidence and the next step. Exits with code 1 if there is a problem; warnings and notes do not count. With
authentication enabled, only root can test disks, links and DNS, and see clients, events and settings.

Examples:
  almadia doctor
  almadia doctor --can-stop almadia-1 && systemctl stop almadia
  almadia doctor --bundle report.json         for a bug report
  almadia doctor --from report.json")]
#[non_exhaustive]
pub struct DoctorArguments {
    /// Exit with code 0 only if the cluster stays healthy without the member that has this name or ID.
    #[arg(long, value_name = "NAME")]
    can_stop: Option<String>,
    /// Also write the status, settings, metrics and events of all members to this file, without values, secrets or key
    /// names. Use - for standard output; the findings then go to standard error.
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Include the names of busy keys and of prefixes in the bundle.
    #[arg(long, requires = "bundle")]
    key_names: bool,
    /// Examine this bundle instead of a cluster. Use - for standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "bundle")]
    from: Option<PathBuf>,
    /// Also examine the continuous backup that has this --metrics-address.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "from")]
    backup_metrics: Option<String>,
    /// Disregard these kinds of findings, such as slow_link between distant sites.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    ignore: Vec<String>,
}

/// Runs the command. `connect` is not called for a bundle, which needs no certificate or password.
pub async fn run(
    arguments: &DoctorArguments,
    connect: impl FnOnce() -> Result<Cluster, CommandError>,
) -> Result<Report, CommandError> {
    let (facts, given) = match &arguments.from {
        Some(path) => (bundle::read(path)?, Vec::new()),
        None => {
            let cluster = connect()?;
            (collect(arguments, &cluster).await?, cluster.addresses().to_vec())
        }
    };
    if let Some(path) = &arguments.bundle {
        bundle::write(path, facts.clone(), arguments.key_names)?;
        tell_line(&format!("wrote the bundle to {}", path.display()));
    }
    let mut findings = findings(arguments, &facts);
    addressing::address_commands(&mut findings, &facts, &given);
    let verdict = arguments
        .can_stop
        .as_ref()
        .map(|name| almadia_diagnosis::can_stop(&facts, &findings, name));
    let verdict = verdict.transpose().map_err(CommandError::Usage)?;
    let is_healthy = findings
        .iter()
        .all(|finding| finding.severity != Severity::Problem);
    let mut report = render::report(&facts, &findings, is_healthy, verdict.as_ref());
    if arguments.bundle.as_deref().is_some_and(is_stdout) {
        String::from_utf8_lossy(&report.text).lines().for_each(tell_line);
        report = Report::printed();
    }
    if !verdict.map_or(is_healthy, |verdict| verdict.is_safe) {
        report.exit_code = EXIT_FAILED;
    }
    Ok(report)
}

async fn collect(arguments: &DoctorArguments, cluster: &Cluster) -> Result<ClusterFacts, CommandError> {
    let plain = Security::ignoring_environment(&TlsArguments::default());
    let job = arguments
        .backup_metrics
        .as_ref()
        .map(|url| address(url.trim().trim_end_matches("/metrics"), &plain));
    let job = job.transpose()?;
    let (facts, backup_job) = tokio::join!(collector::inspect(cluster), async {
        Some(collector::backup_job(job.as_ref()?, cluster.timeout()).await)
    });
    let mut facts = facts?;
    if let Some(name) = &arguments.can_stop
        && let Ok(verdict) = almadia_diagnosis::can_stop(&facts, &findings(arguments, &facts), name)
        && verdict.is_safe
    {
        data_files::test(cluster, &mut facts, verdict.member_id).await?;
    }
    facts.backup_job = backup_job;
    Ok(facts)
}

fn findings(arguments: &DoctorArguments, facts: &ClusterFacts) -> Vec<Finding> {
    let mut findings = almadia_diagnosis::findings(facts);
    findings.retain(|finding| {
        !arguments
            .ignore
            .iter()
            .any(|kind| kind.trim().replace('-', "_") == finding.kind)
    });
    findings
}
