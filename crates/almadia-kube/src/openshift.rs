//! Lists the kinds that OpenShift's own API servers store under a second prefix.
//!
//! The source is `test/extended/etcd/etcd_storage_path.go` in <https://github.com/openshift/origin>. OAuth tokens are
//! left out, so that an undo never revives one.

use std::sync::LazyLock;

use crate::Kind;

/// The prefixes of OpenShift's kube-apiserver and of its other API servers.
pub const OPENSHIFT_PREFIXES: [&str; 2] = ["/kubernetes.io/", "/openshift.io/"];

/// The columns of `schema/kinds.txt`, and then the key directory and the short names.
const TABLE: &str = "\
apps.openshift.io v1 DeploymentConfig deploymentconfigs Namespace: deploymentconfigs dc
build.openshift.io v1 Build builds Namespace: builds
build.openshift.io v1 BuildConfig buildconfigs Namespace: buildconfigs bc
image.openshift.io v1 Image images Cluster: images
image.openshift.io v1 ImageStream imagestreams Namespace: imagestreams is
oauth.openshift.io v1 OAuthClient oauthclients Cluster: oauth/clients
route.openshift.io v1 Route routes Namespace: routes
template.openshift.io v1 BrokerTemplateInstance brokertemplateinstances Cluster: brokertemplateinstances
template.openshift.io v1 Template templates Namespace: templates
template.openshift.io v1 TemplateInstance templateinstances Namespace: templateinstances
user.openshift.io v1 Group groups Cluster: groups
user.openshift.io v1 Identity identities Cluster: useridentities
user.openshift.io v1 User users Cluster: users";

pub(crate) static KINDS: LazyLock<Vec<Kind>> = LazyLock::new(|| {
    let parse = |line: &str| {
        let (columns, names) = line.split_once(": ")?;
        let mut names = names.split(' ').map(str::to_owned);
        Some(Kind {
            resource: names.next()?,
            aliases: names.collect(),
            ..Kind::parse(columns)?
        })
    };
    TABLE
        .lines()
        .map(|line| parse(line).expect("the table is valid"))
        .collect()
});
