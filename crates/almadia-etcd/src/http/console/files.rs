//! Serves the console's files, which are compiled into the binary.
//!
//! All files are compressed once, on the first request, and identified by a hash of their content.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;
use std::sync::LazyLock;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Response, StatusCode, header};

/// Number of hash bytes in an ETag.
const TAG_BYTES: usize = 16;

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

macro_rules! files {
    ($($path:literal: $kind:ident,)*) => {
        [$(($path, $kind, include_bytes!(concat!("../../../console/", $path)).as_slice())),*]
    };
}

static LAID_IN: [(&str, &str, &[u8]); 32] = files! {
    "index.html": HTML,
    "icon.svg": SVG,
    "style/base.css": CSS,
    "style/parts.css": CSS,
    "style/picture.css": CSS,
    "main.js": SCRIPT,
    "dom.js": SCRIPT,
    "route.js": SCRIPT,
    "api.js": SCRIPT,
    "live.js": SCRIPT,
    "state.js": SCRIPT,
    "words.js": SCRIPT,
    "help.js": SCRIPT,
    "headline.js": SCRIPT,
    "findings.js": SCRIPT,
    "last-hour.js": SCRIPT,
    "changes.js": SCRIPT,
    "members.js": SCRIPT,
    "links.js": SCRIPT,
    "log.js": SCRIPT,
    "timeline.js": SCRIPT,
    "charts.js": SCRIPT,
    "line-chart.js": SCRIPT,
    "keys.js": SCRIPT,
    "folders.js": SCRIPT,
    "history.js": SCRIPT,
    "diff.js": SCRIPT,
    "shell.js": SCRIPT,
    "usage.js": SCRIPT,
    "resources.js": SCRIPT,
    "requests.js": SCRIPT,
    "slow.js": SCRIPT,
};

static FILES: LazyLock<Vec<StaticFile>> = LazyLock::new(|| LAID_IN.iter().map(StaticFile::of).collect());

/// An embedded static file.
pub(in crate::http) struct StaticFile {
    path: &'static str,
    kind: HeaderValue,
    tag: HeaderValue,
    plain: Bytes,
    packed: Bytes,
}

/// Looks up a file by path.
pub(super) fn find(path: &str) -> Option<&'static StaticFile> {
    FILES.iter().find(|file| file.path == path)
}

impl StaticFile {
    fn of(laid_in: &(&'static str, &'static str, &'static [u8])) -> Self {
        let &(path, kind, plain) = laid_in;
        let hash = digest(&SHA256, plain);
        let hex: String = hash.as_ref()[..TAG_BYTES]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let mut packed = GzEncoder::new(Vec::new(), Compression::best());
        let written = packed.write_all(plain).and_then(|()| packed.finish());
        Self {
            path,
            kind: HeaderValue::from_static(kind),
            tag: HeaderValue::try_from(format!("\"{hex}\""))
                .expect("hexadecimal digits can stand in a header"),
            plain: Bytes::from_static(plain),
            packed: written.expect("writing into memory does not fail").into(),
        }
    }

    /// Returns the file, compressed if the client accepts gzip, or 304 if the client's copy is current.
    pub(super) fn respond(&self, asked: &HeaderMap) -> Response<Body> {
        let mut response = Response::new(Body::empty());
        let headers = response.headers_mut();
        headers.insert(header::ETAG, self.tag.clone());
        headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        // Browsers must revalidate, because another release may serve the same address.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        if self.is_known(asked) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            return response;
        }
        headers.insert(header::CONTENT_TYPE, self.kind.clone());
        let bytes = if takes_gzip(asked) {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            &self.packed
        } else {
            &self.plain
        };
        *response.body_mut() = Body::new(super::super::FullBody::new(bytes.clone()));
        response
    }

    /// Returns whether `If-None-Match` matches this file (RFC 9110, section 13.1.2).
    fn is_known(&self, asked: &HeaderMap) -> bool {
        let known = asked
            .get(header::IF_NONE_MATCH)
            .and_then(|tags| tags.to_str().ok());
        known.is_some_and(|tags| {
            tags.split(',')
                .map(|tag| tag.trim().trim_start_matches("W/"))
                .any(|tag| tag == "*" || tag.as_bytes() == self.tag.as_bytes())
        })
    }
}

/// Returns whether `Accept-Encoding` lists gzip with a non-zero weight.
fn takes_gzip(asked: &HeaderMap) -> bool {
    let taken = asked
        .get(header::ACCEPT_ENCODING)
        .and_then(|taken| taken.to_str().ok());
    taken.unwrap_or_default().split(',').any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let is_gzip = parts.next().is_some_and(|name| name.eq_ignore_ascii_case("gzip"));
        let refused = parts
            .filter_map(|part| part.strip_prefix("q="))
            .any(|weight| weight.parse() == Ok(0.0));
        is_gzip && !refused
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The content security policy would block external and inline resources.
    #[test]
    fn page_has_no_external_or_inline_resources() {
        for file in FILES.iter() {
            let text = std::str::from_utf8(&file.plain).expect("files are text");
            let without_namespace = text.replace("http://www.w3.org/2000/svg", "");
            for wrong in [
                "http://",
                "https://",
                "innerHTML",
                "insertAdjacentHTML",
                "eval(",
                " style=\"",
                "onclick=",
            ] {
                assert!(!without_namespace.contains(wrong), "{} has {wrong}", file.path);
            }
        }
    }

    #[test]
    fn gzip_is_used_only_if_accepted() {
        let takes = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT_ENCODING, text.parse().expect("a header"));
            takes_gzip(&headers)
        };
        for yes in ["gzip", "deflate, GZIP", "br;q=1.0, gzip;q=0.5"] {
            assert!(takes(yes), "{yes}");
        }
        for no in ["", "br", "gzip;q=0", "gzip; q=0.0", "xgzip"] {
            assert!(!takes(no), "{no}");
        }
        assert!(!takes_gzip(&HeaderMap::new()));
    }
}
