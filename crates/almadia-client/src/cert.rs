//! Creates and inspects certificates for tests and small deployments: `almadia cert`.
//!
//! It contacts no cluster and does not track issued certificates, because larger deployments have their own CA.

use crate::error::{CommandError, EXIT_OK};
use crate::file_argument::named_path;
use crate::global::Output;
use crate::output::Report;
use almadia_net::tls::certificate::{CertificateInfo, read_chain};
use almadia_net::tls::issue::{self, CertificateParams, IssueError, IssuedCertificate, Purpose};
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

#[doc(hidden)]
pub use self::DirectoryArguments as Place;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The subcommands of `almadia cert`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum CertCommand {
    /// Create a certificate authority (CA): ca.crt, to distribute, and ca.key, to keep secret.
    #[command(after_help = "\
Examples:
  almadia cert ca --dir pki
  almadia cert ca --dir pki --name 'staging etcd' --days 730")]
    Ca(AuthorityArguments),
    /// Issue a server certificate for a member's client port.
    #[command(after_help = "\
Examples:
  almadia cert server --dir pki --host almadia-0.almadia-peers --host 10.0.0.1
  almadia server --cert-file pki/server.crt --key-file pki/server.key --listen-client-urls https://0.0.0.0:2379 …")]
    Server(HostArguments),
    /// Issue a peer certificate for connections between members.
    #[command(after_help = "\
Examples:
  almadia cert peer --dir pki --name almadia-0 --host almadia-0.almadia-peers.stores.svc.cluster.local
  almadia server --peer-cert-file pki/peer.crt --peer-key-file pki/peer.key --peer-trusted-ca-file pki/ca.crt …")]
    Peer(HostArguments),
    /// Issue a client certificate. With --client-cert-auth, its common name is the user name.
    #[command(after_help = "\
Examples:
  almadia cert client --dir pki --name ann
  almadia get color --cacert pki/ca.crt --cert pki/client.crt --key pki/client.key --endpoints https://almadia-0.almadia-peers:2379")]
    Client(UserArguments),
    /// Create a certificate revocation list (CRL) for --client-crl-file and --peer-crl-file.
    #[command(after_help = "\
Examples:
  almadia cert revoke --dir pki pki/ann.crt pki/bob.crt       list all revoked certificates every time")]
    Revoke(RevokeArguments),
    /// Show the subject, issuer, validity period and hosts of certificates.
    #[command(after_help = "\
Examples:
  almadia cert show pki/server.crt
  almadia cert show pki/server.crt -o json | jq '.[0].not_after'")]
    Show(ShowArguments),
}

/// The directory of the files.
#[derive(Clone, Debug, clap::Args)]
pub struct DirectoryArguments {
    /// Directory that contains ca.crt and ca.key; new files are written there.
    #[arg(long, value_name = "DIR", default_value = ".", value_parser = named_path())]
    pub dir: PathBuf,
    /// Overwrite existing files.
    #[arg(long)]
    pub force: bool,
}

/// An authority.
#[derive(Clone, Debug, clap::Args)]
pub struct AuthorityArguments {
    /// The directory.
    #[command(flatten)]
    pub place: DirectoryArguments,
    /// Common name of the CA.
    #[arg(long, value_name = "NAME", default_value = "almadia CA")]
    pub name: String,
    /// Validity period of the certificate, in days.
    #[arg(long, value_name = "DAYS", default_value_t = 3650)]
    pub days: u32,
}

/// A certificate for hosts.
#[derive(Clone, Debug, clap::Args)]
pub struct HostArguments {
    /// The directory.
    #[command(flatten)]
    pub place: DirectoryArguments,
    /// DNS name or IP address that the certificate is valid for. Repeat the flag, or separate several with
    /// commas.
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',', required = true)]
    pub hosts: Vec<String>,
    /// Common name of the certificate [default: the first --host].
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Base name of the output files FILE.crt and FILE.key [default: server or peer].
    #[arg(long, value_name = "FILE")]
    pub file: Option<String>,
    /// Validity period of the certificate, in days.
    #[arg(long, value_name = "DAYS", default_value_t = 365)]
    pub days: u32,
}

/// A certificate for a user.
#[derive(Clone, Debug, clap::Args)]
pub struct UserArguments {
    /// The directory.
    #[command(flatten)]
    pub place: DirectoryArguments,
    /// User name, which becomes the common name of the certificate.
    #[arg(long, value_name = "NAME")]
    pub name: String,
    /// Base name of the output files FILE.crt and FILE.key [default: client].
    #[arg(long, value_name = "FILE")]
    pub file: Option<String>,
    /// Validity period of the certificate, in days.
    #[arg(long, value_name = "DAYS", default_value_t = 365)]
    pub days: u32,
}

/// The certificates to revoke.
#[derive(Clone, Debug, clap::Args)]
pub struct RevokeArguments {
    /// The directory.
    #[command(flatten)]
    pub place: DirectoryArguments,
    /// Name of the CRL file in --dir.
    #[arg(long, value_name = "FILE", default_value = "ca.crl")]
    pub file: String,
    /// Validity period of the CRL, in days.
    #[arg(long, value_name = "DAYS", default_value_t = 365)]
    pub days: u32,
    /// All revoked certificates of this CA. The new CRL replaces the previous one. Use - for standard input.
    #[arg(value_name = "CERTIFICATE")]
    pub certificates: Vec<PathBuf>,
}

/// The certificates to show.
#[derive(Clone, Debug, clap::Args)]
pub struct ShowArguments {
    /// PEM files that contain the certificates, or - for standard input.
    #[arg(value_name = "CERTIFICATE", required = true)]
    pub certificates: Vec<PathBuf>,
}

/// Runs the command. If it fails, prints the reason in one line on standard error.
pub fn run(command: &CertCommand, output: Output) -> ExitCode {
    let done = execute(command).and_then(|report| {
        report.print(output)?;
        Ok(EXIT_OK)
    });
    crate::finish(done)
}

fn execute(command: &CertCommand) -> Result<Report, CommandError> {
    match command {
        CertCommand::Ca(arguments) => {
            let made = issue::authority(&arguments.name, days(arguments.days)).map_err(failed)?;
            save_pair(&arguments.place, "ca", &made)
        }
        CertCommand::Server(arguments) => for_host(arguments, Purpose::Server, "server"),
        CertCommand::Peer(arguments) => for_host(arguments, Purpose::Peer, "peer"),
        CertCommand::Client(arguments) => {
            let params = CertificateParams {
                name: arguments.name.clone(),
                hosts: Vec::new(),
                purpose: Purpose::Client,
                validity: days(arguments.days),
            };
            let file = arguments.file.as_deref().unwrap_or("client");
            let made = issue::signed(&params, &authority(&arguments.place.dir)?).map_err(failed)?;
            save_pair(&arguments.place, file, &made)
        }
        CertCommand::Revoke(arguments) => revoke(arguments),
        CertCommand::Show(arguments) => show(&arguments.certificates),
    }
}

fn for_host(arguments: &HostArguments, purpose: Purpose, usual_file: &str) -> Result<Report, CommandError> {
    let params = CertificateParams {
        name: arguments
            .name
            .clone()
            .unwrap_or_else(|| arguments.hosts[0].clone()),
        hosts: arguments.hosts.clone(),
        purpose,
        validity: days(arguments.days),
    };
    let made = issue::signed(&params, &authority(&arguments.place.dir)?).map_err(failed)?;
    save_pair(
        &arguments.place,
        arguments.file.as_deref().unwrap_or(usual_file),
        &made,
    )
}

fn revoke(arguments: &RevokeArguments) -> Result<Report, CommandError> {
    let mut serials = Vec::new();
    for path in &arguments.certificates {
        serials.extend(read(path)?.iter().take(1).map(CertificateInfo::serial_bytes));
    }
    let list = issue::revocations(&authority(&arguments.place.dir)?, &serials, days(arguments.days))
        .map_err(failed)?;
    let path = arguments.place.dir.join(&arguments.file);
    // Each new list replaces the previous one.
    issue::save(&path, &list, false, true).map_err(failed)?;
    let text = format!(
        "wrote {}: {} revoked certificate(s)\n",
        path.display(),
        serials.len()
    );
    Ok(Report::new(
        text,
        json!({ "crl": path.display().to_string(), "revoked": serials.len() }),
    ))
}

fn days(count: u32) -> Duration {
    DAY * count
}

fn failed(error: IssueError) -> CommandError {
    CommandError::failed(error)
}

/// Loads the CA's certificate and key.
fn authority(directory: &Path) -> Result<IssuedCertificate, CommandError> {
    let text = |name: &str| {
        let path = directory.join(name);
        std::fs::read_to_string(&path).map_err(|error| {
            CommandError::failed(format!(
                "cannot read {}: {error}; create a CA first with 'almadia cert ca --dir {}'",
                path.display(),
                directory.display()
            ))
        })
    };
    Ok(IssuedCertificate {
        certificate: text("ca.crt")?,
        key: text("ca.key")?,
    })
}

fn save_pair(
    place: &DirectoryArguments,
    name: &str,
    made: &IssuedCertificate,
) -> Result<Report, CommandError> {
    let directory = &place.dir;
    almadia_disk::create_directories(directory, 0o777).map_err(|error| {
        CommandError::failed(format!(
            "cannot create directory {}: {error}",
            directory.display()
        ))
    })?;
    let certificate = directory.join(format!("{name}.crt"));
    let key = directory.join(format!("{name}.key"));
    // Both files or neither: a new key does not work with an old certificate.
    if let Some(path) = [&certificate, &key]
        .into_iter()
        .find(|path| !place.force && path.exists())
    {
        return Err(failed(IssueError::Exists { path: path.clone() }));
    }
    issue::save(&key, &made.key, true, place.force).map_err(failed)?;
    issue::save(&certificate, &made.certificate, false, place.force).map_err(failed)?;
    let facts = read(&certificate)?;
    let text = format!(
        "wrote {} and {} (keep the key secret)\n{}",
        certificate.display(),
        key.display(),
        describe(&facts[0])
    );
    let json = json!({
        "certificate": certificate.display().to_string(),
        "key": key.display().to_string(),
        "shows": as_json(&facts[0]),
    });
    Ok(Report::new(text, json))
}

fn read(path: &Path) -> Result<Vec<CertificateInfo>, CommandError> {
    read_chain(if path == "-" { "/dev/stdin".as_ref() } else { path })
        .map_err(|reason| CommandError::failed(format!("{}: {reason}", path.display())))
}

fn show(paths: &[PathBuf]) -> Result<Report, CommandError> {
    let (mut text, mut all) = (String::new(), Vec::new());
    for path in paths {
        for facts in read(path)? {
            let _ = writeln!(text, "{}", path.display());
            text += &describe(&facts);
            all.push(as_json(&facts));
        }
    }
    Ok(Report::new(text, Value::Array(all)))
}

fn describe(facts: &CertificateInfo) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: &str| {
        let _ = writeln!(text, "  {name:<11} {value}");
    };
    line("subject", &facts.subject);
    line("issuer", &facts.issuer);
    line("serial", &facts.serial);
    line(
        "valid",
        &format!("{} to {}", facts.not_before_text(), facts.not_after_text()),
    );
    if !facts.hosts().is_empty() {
        line("hosts", &facts.hosts().join(", "));
    }
    let purpose = match (facts.is_authority, facts.usages.is_empty()) {
        (true, _) => "sign certificates".to_owned(),
        (false, true) => "any".to_owned(),
        (false, false) => facts.usages.join(", "),
    };
    line("purpose", &purpose);
    text
}

fn as_json(facts: &CertificateInfo) -> Value {
    json!({
        "subject": facts.subject,
        "common_name": facts.common_name,
        "issuer": facts.issuer,
        "serial": facts.serial,
        "not_before": facts.not_before,
        "not_after": facts.not_after,
        "hosts": facts.hosts(),
        "is_authority": facts.is_authority,
        "usages": facts.usages,
    })
}
