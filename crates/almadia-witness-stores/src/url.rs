//! Parses the URL of a witness into a canonical form.
//!
//! No error quotes the URL, because a malformed one may contain a password anywhere.

use almadia_net::url::Url;
use std::collections::BTreeSet;

const FORMS: &str = "expected s3://BUCKET/PREFIX or etcd://HOST:PORT,.../PREFIX";
const ETCD_PORT: u16 = 2379;

/// A store and a prefix without empty segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WitnessUrl {
    S3 {
        bucket: String,
        prefix: String,
    },
    Etcd {
        endpoints: BTreeSet<String>,
        prefix: String,
    },
}

impl WitnessUrl {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.contains('@') {
            return Err(
                "the URL must not contain credentials; use --witness-user and --witness-password-file \
                        for etcd, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for S3"
                    .to_owned(),
            );
        }
        let invalid = |reason: &str| format!("{reason}; {FORMS}");
        let (scheme, rest) = text
            .trim()
            .split_once("://")
            .ok_or_else(|| invalid("the URL has no scheme"))?;
        if rest.contains("://") {
            return Err(invalid("the URL has more than one scheme"));
        }
        if rest.contains(['?', '#']) {
            return Err(invalid("the URL must not have a query or a fragment"));
        }
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        if !segments.iter().copied().all(is_name) {
            return Err(invalid(
                "the prefix must consist of names with letters, digits, '-', '_' and '.'",
            ));
        }
        let prefix = segments.join("/");
        match scheme.to_ascii_lowercase().as_str() {
            "s3" if is_name(authority) => Ok(Self::S3 {
                bucket: authority.to_owned(),
                prefix,
            }),
            "s3" => Err(invalid(
                "invalid bucket name (the store's address belongs in AWS_ENDPOINT_URL)",
            )),
            "etcd" if prefix.is_empty() => Err(invalid("the URL has no prefix")),
            "etcd" => Ok(Self::Etcd {
                endpoints: endpoints(authority).map_err(invalid)?,
                prefix,
            }),
            "https" | "etcds" => Err(invalid(
                "unsupported scheme (--witness-cacert enables TLS for etcd)",
            )),
            _ => Err(invalid("unsupported scheme")),
        }
    }
}

/// Returns the canonical `HOST:PORT` of an HTTP or HTTPS URL.
pub(crate) fn authority_of(url: &str) -> Option<String> {
    let url = Url::parse(url).ok().filter(|url| url.port != 0)?.to_string();
    Some(url.split_once("://")?.1.to_owned())
}

fn endpoints(list: &str) -> Result<BTreeSet<String>, &'static str> {
    let parse = |host: &str| match host.contains(':') && !host.ends_with(']') {
        true => authority_of(&format!("http://{host}")),
        false => authority_of(&format!("http://{host}:{ETCD_PORT}")),
    };
    let hosts = list.split(',').map(str::trim).filter(|host| !host.is_empty());
    match hosts.map(parse).collect::<Option<BTreeSet<_>>>() {
        None => Err("the URL has an invalid host or port"),
        Some(endpoints) if endpoints.is_empty() => Err("the URL has no host"),
        Some(endpoints) => Ok(endpoints),
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !matches!(text, "" | "." | "..") && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_location_are_equal() {
        let parse = |text| WitnessUrl::parse(text).unwrap();
        for (left, right, is_equal) in [
            ("etcd://a:2379,b:1/x/y", " ETCD://B:1, a,A:2379,//x//y/\n", true),
            ("etcd://[::1]:2379/x", "etcd://[0:0::1]/x", true),
            ("s3://b/x", "S3://b//x/", true),
            ("s3://b", "s3://b/", true),
            ("etcd://a/x", "etcd://a/X", false),
            ("etcd://a/x", "etcd://a:2380/x", false),
        ] {
            assert_eq!(parse(left) == parse(right), is_equal, "{left} {right}");
        }
    }

    #[test]
    fn errors_name_the_cause_and_never_quote_the_url() {
        for (text, cause) in [
            ("etcd://u:hunter2@a/x", "credentials"),
            ("s3://u:hunter2/+@b/x", "credentials"),
            ("s3://b/x?key=hunter2", "query"),
            ("hunter2", "no scheme"),
            ("hunter2://a/x", "unsupported scheme"),
            ("https://a/x", "--witness-cacert"),
            ("etcd://a,etcd://b/x", "more than one scheme"),
            ("etcd://a/x,b/x", "the prefix"),
            ("s3://b/../x", "the prefix"),
            ("etcd://a:2379/", "no prefix"),
            ("etcd:///x", "no host"),
            ("etcd://u:hunter2/x", "invalid host or port"),
            ("etcd://a:0/x", "invalid host or port"),
            ("s3://a:9000/b/x", "AWS_ENDPOINT_URL"),
        ] {
            let error = WitnessUrl::parse(text).unwrap_err();
            assert!(
                error.contains(cause) && !error.contains("hunter2"),
                "{text}: {error}"
            );
        }
    }
}
