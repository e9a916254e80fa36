//! Matches certificates against host names and CA name constraints.
//!
//! The rules are in RFC 5280, section 4.2.1.10.

use std::net::IpAddr;
use tokio_rustls::rustls::pki_types::ServerName;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints, ParsedExtension};
use x509_parser::x509::X509Name;

/// Returns true if a certificate is valid for a host. As in Go, the common name is ignored, IP addresses do not match
/// DNS names, and a wildcard matches the first label.
pub(super) fn is_for(certificate: &X509Certificate<'_>, host: &ServerName<'_>) -> bool {
    let mut names = alternatives(certificate).iter();
    match host {
        ServerName::DnsName(host) => {
            let host = host.as_ref().trim_end_matches('.').to_ascii_lowercase();
            names.any(|name| matches!(name, GeneralName::DNSName(pattern) if covers(pattern, &host)))
        }
        ServerName::IpAddress(host) => {
            let host = IpAddr::from(*host).to_canonical();
            names.any(|name| matches!(name, GeneralName::IPAddress(bytes) if address(bytes) == Some(host)))
        }
        _ => false,
    }
}

fn covers(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    match pattern.strip_prefix("*.") {
        Some(parent) => host
            .split_once('.')
            .is_some_and(|(first, rest)| !first.is_empty() && rest == parent),
        None => !pattern.is_empty() && pattern == host,
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let any = four.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    any.ok().map(|address| address.to_canonical())
}

fn alternatives<'a, 'b>(certificate: &'b X509Certificate<'a>) -> &'b [GeneralName<'a>] {
    let extensions = certificate.extensions().iter();
    let mut names = extensions.filter_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => Some(names.general_names.as_slice()),
        _ => None,
    });
    names.next().unwrap_or_default()
}

/// The name constraints of a CA.
pub(super) struct CaNameConstraints<'a, 'b>(&'b NameConstraints<'a>);

impl<'a, 'b> CaNameConstraints<'a, 'b> {
    pub(super) fn of(certificate: &'b X509Certificate<'a>) -> Option<Self> {
        let mut extensions = certificate.extensions().iter();
        extensions.find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::NameConstraints(constraints) => Some(Self(constraints)),
            _ => None,
        })
    }

    /// Checks that a subordinate certificate has only permitted names. Returns the first violating name as the error.
    pub(super) fn check(&self, below: &X509Certificate<'_>) -> Result<(), String> {
        let subject = GeneralName::DirectoryName(below.subject.clone());
        let has_subject = below.subject.iter_rdn().next().is_some();
        let subject = has_subject.then_some(&subject);
        for name in alternatives(below).iter().chain(subject) {
            let lies_in =
                |subtrees: &Option<Vec<GeneralSubtree<'_>>>, side: ConstraintKind| -> Option<bool> {
                    let found = subtrees.iter().flatten();
                    // Subtrees of another kind do not concern this name.
                    let found = found.filter_map(|subtree| lies_in(name, &subtree.base, side));
                    found.reduce(|one, other| one || other)
                };
            let is_permitted = lies_in(&self.0.permitted_subtrees, ConstraintKind::Permitted) != Some(false);
            if !is_permitted || lies_in(&self.0.excluded_subtrees, ConstraintKind::Excluded) == Some(true) {
                return Err(name.to_string());
            }
        }
        Ok(())
    }
}

/// Returns true if all name types in the constraints are supported.
pub(super) fn are_understood(constraints: &NameConstraints<'_>) -> bool {
    let subtrees = [&constraints.permitted_subtrees, &constraints.excluded_subtrees];
    subtrees
        .into_iter()
        .flatten()
        .flatten()
        .all(|subtree| match &subtree.base {
            GeneralName::IPAddress(bytes) => matches!(bytes.len(), 8 | 32),
            GeneralName::DNSName(_)
            | GeneralName::RFC822Name(_)
            | GeneralName::URI(_)
            | GeneralName::DirectoryName(_) => true,
            _ => false,
        })
}

/// The kind of name constraint. An ambiguous name is treated as not permitted, and as excluded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConstraintKind {
    Permitted,
    Excluded,
}

/// Returns whether `name` is within the subtree `base`, or `None` if their name types differ.
fn lies_in(name: &GeneralName<'_>, base: &GeneralName<'_>, side: ConstraintKind) -> Option<bool> {
    Some(match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => domain_lies_in(name, base, side),
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bits = address.iter().zip(network).zip(mask);
            address.len() == network.len()
                && bits.all(|((bits, network), mask)| bits & mask == network & mask)
        }
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) if base.contains('@') => {
            name.eq_ignore_ascii_case(base)
        }
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => {
            let domain = name.rsplit_once('@').map_or("", |(_, domain)| domain);
            domain_lies_in(domain, base, side)
        }
        (GeneralName::URI(name), GeneralName::URI(base)) => domain_lies_in(host_of(name), base, side),
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            attributes(name).starts_with(&attributes(base))
        }
        _ => return None,
    })
}

/// Matches `base` and its subdomains, or only the subdomains if `base` has a leading dot, as in Go.
fn domain_lies_in(name: &str, base: &str, side: ConstraintKind) -> bool {
    let (name, base) = (name.to_ascii_lowercase(), base.to_ascii_lowercase());
    if name.is_empty() {
        return side == ConstraintKind::Excluded;
    }
    if let Some(front) = name.strip_suffix(&base) {
        return base.is_empty() || front.is_empty() || base.starts_with('.') || front.ends_with('.');
    }
    // A wildcard may match exactly the excluded name.
    let parent = base.split_once('.').map(|(_, parent)| parent);
    side == ConstraintKind::Excluded && parent.is_some_and(|parent| name.strip_prefix("*.") == Some(parent))
}

fn host_of(uri: &str) -> &str {
    let rest = uri.split_once("://").map_or("", |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    host.split(':').next().unwrap_or_default()
}

/// Returns the attributes of a distinguished name in a form that is independent of their ASN.1 string type.
fn attributes(name: &X509Name<'_>) -> Vec<(String, String)> {
    let attributes = name.iter_attributes();
    attributes
        .map(|attribute| {
            let text = attribute.as_str().map(str::to_lowercase);
            let text = text.unwrap_or_else(|_| format!("{:?}", attribute.as_slice()));
            (attribute.attr_type().to_id_string(), text)
        })
        .collect()
}
