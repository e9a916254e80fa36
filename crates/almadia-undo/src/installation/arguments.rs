//! Defines the flags that locate and decrypt Kubernetes objects.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::internal::{DEFAULT_PREFIX, ManifestArguments, named_path, prefix_above};
use almadia_kube::Layout;
use almadia_kube::internal::OPENSHIFT_PREFIXES;

use super::encryption_config::EncryptionConfig;
use super::{Installation, discovery, openshift};
use crate::source::HistorySource;
use crate::undo::shell_word;

pub(super) const PREFIX_FLAG: &str = "--kubernetes-prefix";
const ENCRYPTION_FLAG: &str = "--encryption-provider-config";

/// The API server's settings on the command line.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InstallationArguments {
    /// The --etcd-prefix of the Kubernetes API server [default: /registry if it is in use, or else found from the stored
    /// keys].
    #[arg(long, value_name = "PREFIX")]
    kubernetes_prefix: Option<String>,
    /// Decrypt Kubernetes objects locally with the API server's current EncryptionConfiguration. Repeat the flag to add
    /// the keys of other files, such as retired ones.
    #[arg(long, value_name = "FILE", value_parser = named_path())]
    encryption_provider_config: Vec<PathBuf>,
    #[command(flatten)]
    manifest: ManifestArguments,
}

impl InstallationArguments {
    /// Unless the prefix is given, takes it from the first source that has a Kubernetes cluster.
    pub async fn open(&self, sources: &[&HistorySource<'_>]) -> Result<Installation, CommandError> {
        let prefix = match self.given_prefix()? {
            Some(prefix) => prefix,
            None => discovery::find_prefix(sources).await?,
        };
        self.with_layout(openshift::layout(&prefix, sources).await?)
    }

    /// Unless the prefix is given, takes the one that contains `key`.
    pub async fn open_at(&self, cluster: &Cluster, key: &[u8]) -> Result<Installation, CommandError> {
        let mut known = OPENSHIFT_PREFIXES.into_iter().chain([DEFAULT_PREFIX]);
        let known = known.find(|prefix| key.starts_with(prefix.as_bytes()));
        let prefix = match self.given_prefix()?.or(known.map(str::to_owned)) {
            None => prefix_above(cluster, key).await?,
            prefix => prefix,
        };
        let prefix = prefix.as_deref().unwrap_or(DEFAULT_PREFIX);
        self.with_layout(openshift::layout(prefix, &[&HistorySource::Live(cluster)]).await?)
    }

    /// Reads the encryption keys.
    pub fn with_layout(&self, layout: Layout) -> Result<Installation, CommandError> {
        let flag = |name, value: &Path| format!("{name} {}", shell_word(value.as_os_str().as_bytes()));
        let (mut files, mut flags) = (self.encryption_provider_config.clone(), Vec::new());
        let manifest = &self.manifest.api_server_manifest;
        if layout.prefix() != DEFAULT_PREFIX || manifest.is_some() && self.kubernetes_prefix.is_some() {
            flags.push(flag(
                PREFIX_FLAG,
                format!("/{}", layout.prefix().trim_matches('/')).as_ref(),
            ));
        }
        flags.extend(files.iter().map(|file| flag(ENCRYPTION_FLAG, file)));
        if let Some(manifest) = manifest {
            flags.push(flag("--api-server-manifest", &manifest.path));
            if files.is_empty() {
                files.extend(manifest.file(ENCRYPTION_FLAG)?);
            }
        }
        Ok(Installation {
            layout: layout.into(),
            encryption: EncryptionConfig::load(&files)?.into(),
            flags: flags.into(),
        })
    }

    fn given_prefix(&self) -> Result<Option<String>, CommandError> {
        Ok(
            match (&self.kubernetes_prefix, &self.manifest.api_server_manifest) {
                (None, Some(manifest)) => Some(manifest.prefix()?.to_owned()),
                (given, _) => given.clone(),
            },
        )
    }
}
