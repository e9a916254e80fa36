//! Parses `--initial-cluster` into member names and their peer URLs.

use crate::url::{split_urls, trimmed};

/// An invalid `--initial-cluster`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InitialClusterError {
    /// The list has no entries.
    #[error("--initial-cluster must not be empty")]
    Empty,
    /// An entry has no `=`.
    #[error("--initial-cluster: {0}: expected name=url")]
    Entry(String),
}

/// Parses `name=url,name=url` into members in order of first appearance. A repeated name has multiple URLs. Whitespace
/// around names and URLs is ignored.
pub fn parse(text: &str) -> Result<Vec<(String, Vec<String>)>, InitialClusterError> {
    let mut peers: Vec<(String, Vec<String>)> = Vec::new();
    for entry in split_urls(text) {
        let Some((name, url)) = entry.split_once('=') else {
            return Err(InitialClusterError::Entry(entry));
        };
        let (name, url) = (name.trim(), trimmed(url));
        match peers.iter_mut().find(|(listed, _)| listed == name) {
            Some((_, urls)) if urls.contains(&url) => {}
            Some((_, urls)) => urls.push(url),
            None => peers.push((name.to_owned(), vec![url])),
        }
    }
    if peers.is_empty() {
        return Err(InitialClusterError::Empty);
    }
    Ok(peers)
}
