//! Runs the Helm chart's job that renews self-signed certificates: `almadia renew-secrets`.

use std::time::Duration;

use almadia_client::error::{CommandError, EXIT_OK};
use almadia_client::foreground::Foreground;
use almadia_client::output::print;
use almadia_net::tls::issue::{CertificateParams, Purpose};
use almadia_server::tls::secrets;

/// The arguments of `almadia renew-secrets`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Name prefix of the Secrets NAME-ca-tls, NAME-server-tls, NAME-peer-tls and NAME-root-tls.
    name: String,
    /// Host names and IP addresses for the server certificate.
    #[arg(long, required = true, value_delimiter = ',')]
    server_hosts: Vec<String>,
    /// Host names for the peer certificate.
    #[arg(long, required = true, value_delimiter = ',')]
    peer_hosts: Vec<String>,
    /// Common name of the peer certificate.
    #[arg(long)]
    peer_name: String,
    /// Validity of the certificates, in days.
    #[arg(long)]
    days: u16,
}

/// Runs the command.
pub fn run(arguments: Arguments) -> Result<u8, CommandError> {
    let Arguments {
        name,
        server_hosts,
        peer_hosts,
        peer_name,
        days,
    } = arguments;
    let secret =
        |part| crate::server::object_beside_pod(&format!("{name}-{part}-tls")).map_err(CommandError::usage);
    let validity = Duration::from_hours(24 * u64::from(days));
    let wanted = [
        ("server", Purpose::Server, name.clone(), server_hosts),
        ("peer", Purpose::Peer, peer_name, peer_hosts),
        ("root", Purpose::Client, "root".to_owned(), Vec::new()),
    ];
    Foreground::new()?.block_on(async {
        let authority = secrets::authority(&secret("ca")?)
            .await
            .map_err(CommandError::failed)?;
        for (part, purpose, name, hosts) in wanted {
            let (secret, params) = (
                secret(part)?,
                CertificateParams {
                    name,
                    hosts,
                    purpose,
                    validity,
                },
            );
            let is_new = secrets::renew(&secret, &params, &authority)
                .await
                .map_err(CommandError::failed)?;
            print(
                format!(
                    "{}: {}\n",
                    secret.name,
                    if is_new { "issued" } else { "still valid" }
                )
                .as_bytes(),
            )?;
        }
        Ok(EXIT_OK)
    })
}
