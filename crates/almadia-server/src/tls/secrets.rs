//! Issues and renews a cluster's certificates in Kubernetes Secrets.
//!
//! The Secrets must already exist, because RBAC cannot restrict `create` to specific resource names.

use crate::config::ApiObject;
use crate::kubernetes::{ANSWER_MAX, ApiConnection, RbacPermission};
use almadia_net::tls::certificate::{CertificateInfo, now};
use almadia_net::tls::issue::{self, CertificateParams, IssueError, IssuedCertificate};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

const RIGHT: RbacPermission = RbacPermission {
    verbs: "get and patch",
    kind: "Secret",
};

/// Validity period of the CA. It must outlast the cluster, because replacing the CA would lock out all clients.
const AUTHORITY_VALIDITY: Duration = Duration::from_secs(50 * 365 * 24 * 60 * 60);

/// Returns the CA stored in the Secret, generating one if the Secret is empty.
///
/// # Errors
/// Returns a one-line error message.
pub async fn authority(secret: &ApiObject) -> Result<IssuedCertificate, String> {
    let found = get(secret).await?;
    if let (Some(certificate), Some(key)) = (field(&found, "tls.crt"), field(&found, "tls.key")) {
        return Ok(IssuedCertificate { certificate, key });
    }
    let issued = issue::authority(&secret.name, AUTHORITY_VALIDITY).map_err(|error| error.to_string())?;
    patch(secret, content(&found, &issued, &issued)).await?;
    Ok(issued)
}

/// Issues a new certificate into the Secret if necessary. Returns whether the Secret was updated.
///
/// # Errors
/// Returns a one-line error message.
pub async fn renew(
    secret: &ApiObject,
    params: &CertificateParams,
    authority: &IssuedCertificate,
) -> Result<bool, String> {
    match renewal(&get(secret).await?, params, authority, now()).map_err(|error| error.to_string())? {
        Some(content) => patch(secret, content).await.map(|()| true),
        None => Ok(false),
    }
}

/// Issues a new certificate, or returns `None` if the current one matches and has a third of the requested validity
/// left.
fn renewal(
    found: &Value,
    params: &CertificateParams,
    authority: &IssuedCertificate,
    now: i64,
) -> Result<Option<Value>, IssueError> {
    let issued = issue::signed(params, authority)?;
    let both = field(found, "tls.crt")
        .as_deref()
        .and_then(facts)
        .zip(facts(&issued.certificate));
    let fits = both.is_some_and(|(old, new)| {
        BTreeSet::from_iter(old.hosts()) == BTreeSet::from_iter(new.hosts())
            && old.not_after - now > params.validity.as_secs().cast_signed() / 3
    });
    let stays = fits && field(found, "ca.crt").as_ref() == Some(&authority.certificate);
    Ok((!stays).then(|| content(found, &issued, authority)))
}

fn facts(pem: &str) -> Option<CertificateInfo> {
    let first = almadia_pem::read(pem.as_bytes()).ok()?.into_iter().next()?;
    CertificateInfo::read(&first.bytes.into()).ok()
}

fn field(secret: &Value, name: &str) -> Option<String> {
    String::from_utf8(BASE64_STANDARD.decode(secret["data"][name].as_str()?).ok()?).ok()
}

/// Builds the Secret's patch with the resource version that was read, so that only one of two concurrent jobs creates
/// the CA.
fn content(found: &Value, issued: &IssuedCertificate, authority: &IssuedCertificate) -> Value {
    let encode = |text| BASE64_STANDARD.encode(text);
    json!({
        "metadata": { "resourceVersion": found["metadata"]["resourceVersion"] },
        "data": { "tls.crt": encode(&issued.certificate), "tls.key": encode(&issued.key), "ca.crt": encode(&authority.certificate) },
    })
}

fn path(secret: &ApiObject) -> String {
    format!("/api/v1/namespaces/{}/secrets/{}", secret.namespace, secret.name)
}

async fn get(secret: &ApiObject) -> Result<Value, String> {
    let mut answer = ApiConnection::get(secret, RIGHT, &path(secret)).await?;
    let bytes = timeout(ANSWER_MAX, answer.whole())
        .await
        .map_err(|_| "the Kubernetes API request timed out")??;
    serde_json::from_slice(&bytes)
        .map_err(|error| format!("cannot parse the Secret from the Kubernetes API: {error}"))
}

async fn patch(secret: &ApiObject, content: Value) -> Result<(), String> {
    ApiConnection::patch(secret, RIGHT, &path(secret), content.to_string())
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_renewed_on_age_or_name_or_ca_change() {
        const DAY: i64 = 86_400;
        let [authority, other] = ["a", "b"].map(|name| issue::authority(name, AUTHORITY_VALIDITY).unwrap());
        let params = |hosts: &str| CertificateParams {
            name: "store".to_owned(),
            hosts: hosts.split(' ').map(str::to_owned).collect(),
            purpose: issue::Purpose::Server,
            validity: Duration::from_hours(90 * 24),
        };
        let empty = json!({ "metadata": { "resourceVersion": "7" } });
        let secret = renewal(&empty, &params("a b ::1"), &authority, now())
            .unwrap()
            .unwrap();
        assert_eq!(secret["metadata"], empty["metadata"]);
        let renews = |hosts, authority, days| {
            renewal(&secret, &params(hosts), authority, now() + days * DAY)
                .unwrap()
                .is_some()
        };
        assert!(!renews("0::1 b a", &authority, 59));
        assert!(renews("a b ::1", &authority, 61));
        assert!(renews("a b c ::1", &authority, 0));
        assert!(renews("a b ::1", &other, 0));
    }
}
