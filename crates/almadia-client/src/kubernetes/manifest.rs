//! Takes a client's settings from the static pod manifest of kube-apiserver.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use almadia_proto::quota_preset::KUBERNETES_PREFIX;
use clap::ArgMatches;
use clap::builder::TypedValueParser;
use clap::parser::ValueSource;
use yaml_serde::Value;

use crate::document::{list_items, read_document};
use crate::error::CommandError;
use crate::file_argument::named_path;
use crate::global::GlobalOptions;

/// Where kubeadm and RKE2 write the manifest.
const USUAL_PATHS: [&str; 2] = [
    "/etc/kubernetes/manifests/kube-apiserver.yaml",
    "/var/lib/rancher/rke2/agent/pod-manifests/kube-apiserver.yaml",
];
const SERVERS: &str = "--etcd-servers";

/// The connection flags that the manifest has supplied, for suggested commands. etcdctl cannot read a manifest.
pub(crate) static IMPLIED_FLAGS: OnceLock<Vec<String>> = OnceLock::new();

/// The manifest on the command line. A subcommand that includes it again receives the global value.
#[derive(Clone, Debug, clap::Args)]
pub struct ManifestArguments {
    /// Take the endpoints and certificates, and for `kube` and `undo` the prefix and the encryption keys, from this pod
    /// manifest of kube-apiserver; `auto` finds that of kubeadm or RKE2. Other flags have precedence.
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        help_heading = "Client options",
        value_parser = named_path().try_map(|path| ApiServerManifest::load(path, &USUAL_PATHS.map(Path::new)).map(Arc::new))
    )]
    pub api_server_manifest: Option<Arc<ApiServerManifest>>,
}

/// The API server's container, and the volumes of its pod.
#[derive(Debug)]
pub struct ApiServerManifest {
    /// The file that was read.
    pub path: PathBuf,
    container: Value,
    volumes: Value,
}

impl ManifestArguments {
    /// Replaces the connection settings that are not on the command line.
    pub fn apply(&self, global: &mut GlobalOptions, matches: &ArgMatches) -> Result<(), CommandError> {
        let Some(manifest) = &self.api_server_manifest else {
            return Ok(());
        };
        let is_unset = |id: &str| matches.value_source(id) != Some(ValueSource::CommandLine);
        let mut implied = Vec::new();
        if is_unset("endpoints") {
            let lists = manifest.values(SERVERS)?;
            global.endpoints = lists
                .iter()
                .flat_map(|list| list.split(','))
                .map(str::to_owned)
                .collect();
            implied.push(format!("--endpoints={}", lists.join(",")));
        }
        for (name, flag, setting) in [
            ("cacert", "--etcd-cafile", &mut global.tls.cacert),
            ("cert", "--etcd-certfile", &mut global.tls.cert),
            ("key", "--etcd-keyfile", &mut global.tls.key),
        ] {
            if is_unset(&format!("tls_{name}")) {
                *setting = manifest.file(flag)?;
                implied.extend(setting.iter().map(|path| format!("--{name}={}", path.display())));
            }
        }
        IMPLIED_FLAGS.get_or_init(|| implied);
        Ok(())
    }
}

impl ApiServerManifest {
    /// The API server's `--etcd-prefix`.
    pub fn prefix(&self) -> Result<&str, CommandError> {
        Ok(self.values("--etcd-prefix")?.pop().unwrap_or(KUBERNETES_PREFIX))
    }

    /// The host's path of the file that a flag names.
    pub fn file(&self, flag: &str) -> Result<Option<PathBuf>, CommandError> {
        let Some(path) = self.values(flag)?.pop().filter(|path| !path.is_empty()) else {
            return Ok(None);
        };
        let path = Path::new(self.container["workingDir"].as_str().unwrap_or("/")).join(path);
        let innermost = list_items(&self.container["volumeMounts"])
            .iter()
            .filter_map(|mount| Some((mount, path.strip_prefix(mount["mountPath"].as_str()?).ok()?)))
            .min_by_key(|(_, rest)| rest.components().count());
        let Some((mount, rest)) = innermost else {
            return Ok(Some(path));
        };
        let root = list_items(&self.volumes)
            .iter()
            .find(|volume| volume["name"] == mount["name"])
            .and_then(|volume| volume["hostPath"]["path"].as_str())
            .ok_or_else(|| self.unusable(flag, "is not on a hostPath volume"))?;
        let path = Path::new(root)
            .join(mount["subPath"].as_str().unwrap_or_default())
            .join(rest);
        // An empty part has left a trailing slash.
        Ok(Some(path.components().collect()))
    }

    fn load(given: PathBuf, usual: &[&Path]) -> Result<Self, String> {
        let path = if given == *"auto" { find(usual)? } else { given };
        let in_file = |cause: &str| format!("{}: {cause}", path.display());
        let pod = read_document(&path).map_err(|cause| in_file(&cause))?;
        let containers = list_items(&pod["spec"]["containers"]).iter();
        match Vec::from_iter(containers.filter(|container| !flag_values(container, SERVERS).is_empty()))[..] {
            [container] => Ok(Self {
                container: container.clone(),
                volumes: pod["spec"]["volumes"].clone(),
                path,
            }),
            [] => Err(in_file(
                "it is not a Pod with --etcd-servers among a container's arguments",
            )),
            _ => Err(in_file("several containers have --etcd-servers")),
        }
    }

    fn values(&self, flag: &str) -> Result<Vec<&str>, CommandError> {
        let values = flag_values(&self.container, flag);
        match values.iter().any(|value| value.contains("$(")) {
            true => Err(self.unusable(flag, "refers to a variable of the container")),
            false => Ok(values),
        }
    }

    fn unusable(&self, flag: &str, cause: &str) -> CommandError {
        CommandError::usage(format!(
            "{flag} in {} {cause}; give that setting as a flag of this command",
            self.path.display()
        ))
    }
}

fn find(usual: &[&Path]) -> Result<PathBuf, String> {
    let names = |word| Vec::from_iter(usual.iter().map(|path| path.to_string_lossy())).join(word);
    // A directory that only root may read counts, so that the error is about the permission.
    match Vec::from_iter(usual.iter().filter(|path| path.try_exists().unwrap_or(true)))[..] {
        [path] => Ok(path.into()),
        [] => Err(format!(
            "neither {} exists; run the command on a control plane node, or name the file",
            names(" nor ")
        )),
        _ => Err(format!("it can be {}; name one", names(" or "))),
    }
}

/// Returns all values of a flag, which the API server also accepts with underscores or as two words.
fn flag_values<'a>(container: &'a Value, flag: &str) -> Vec<&'a str> {
    let words = ["command", "args"]
        .iter()
        .flat_map(|list| list_items(&container[list]));
    let (mut words, mut values) = (words.filter_map(Value::as_str), Vec::new());
    while let Some(word) = words.next() {
        let (name, value) = word.split_once('=').unzip();
        if name.unwrap_or(word).replace('_', "-") == flag {
            values.extend(value.or_else(|| words.next()));
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "
spec:
  containers:
  - command: [sidecar, --etcd-prefix=/wrong]
  - command: [kube-apiserver, --etcd-servers=a, --etcd-servers-overrides=c, --etcd-prefix=/old]
    args: [--etcd_prefix, /new, --etcd-servers=b, --a=/pki/a, --b=/pki/b, --c=/pki2/c, --d=/secret/d, --e=$(E)]
    volumeMounts:
    - {name: host, mountPath: /pki/}
    - {name: host, mountPath: /pki/b, subPath: file}
    - {name: secret, mountPath: /secret}
  volumes: [{name: secret, secret: {}}, {name: host, hostPath: {path: /host}}]";

    #[test]
    fn settings_are_translated_and_ambiguity_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| directory.path().join(name));
        let load = || ApiServerManifest::load("auto".into(), &[&first, &second]);
        assert!(load().unwrap_err().starts_with("neither"));
        std::fs::write(&second, POD).unwrap();
        let manifest = load().unwrap();
        assert_eq!(manifest.prefix().unwrap(), "/new");
        assert_eq!(manifest.values(SERVERS).unwrap(), ["a", "b"]);
        for (flag, path) in [("--a", "/host/a"), ("--b", "/host/file"), ("--c", "/pki2/c")] {
            assert_eq!(manifest.file(flag).unwrap().unwrap().as_os_str(), path);
        }
        for (flag, cause) in [("--d", "hostPath"), ("--e", "variable")] {
            assert!(manifest.file(flag).unwrap_err().to_string().contains(cause));
        }
        for (text, cause) in [
            ("text", "not a Pod"),
            (&POD.replace("sidecar", "--etcd-servers=d"), "several"),
        ] {
            std::fs::write(&second, text).unwrap();
            assert!(load().unwrap_err().contains(cause));
        }
        std::fs::write(&first, POD).unwrap();
        assert!(load().unwrap_err().ends_with("name one"));
    }
}
