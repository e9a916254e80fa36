//! Reads from kine, using only requests that all kine releases support.

use std::time::Duration;

use almadia_proto::etcdserverpb::cluster_client::ClusterClient;
use almadia_proto::etcdserverpb::{MemberListRequest, MemberListResponse, RangeRequest, RangeResponse};
use bytes::Bytes;
use tokio::time::sleep;
use tonic::Code;

use super::listing::{COMPACTION_KEY, KineListing};
use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::migrate::{MigrationError, between, patient, range};
use crate::progress::ProgressReporter;

/// kine creates this key at startup. For a missing key, older releases answer with a cached revision.
pub(super) const HEALTH_KEY: Bytes = Bytes::from_static(b"/registry/health");

/// The keys of Kubernetes and k3s. Older releases list only prefixes that end in a slash.
const SLASH_RANGE: (&str, &str) = ("/", "0");

/// A bound after all keys, in every collation of PostgreSQL.
const UNICODE_END: &str = "\u{10ffff}";

/// Maximum length of a key in MySQL and MariaDB.
const MYSQL_KEY_BYTES_MAX: usize = 630;

/// Number of keys that [`probe`] reads from each range, which is more than kine has of its own.
const PROBE_KEYS: i64 = 8;

/// Maximum keys per page. Small pages are slow, because kine counts all remaining keys for each page. A page still fits
/// in a gRPC message at kine's maximum value size of 2 MiB.
const PAGE_KEYS_MAX: i64 = 1000;

/// PostgreSQL assigns a revision before the commit, so a revision can become visible before an earlier one. kine closes such a gap
/// within milliseconds, or gives up on it after a second.
const SETTLE_TIME: Duration = Duration::from_secs(1);

pub(super) struct KineSource {
    cluster: Cluster,
    /// A bound after all keys that the database accepts.
    keys_end: String,
}

/// Checks whether the source is kine. Does not log in, because kine does not support that.
pub(in crate::migrate) async fn is_kine(source: &Cluster) -> Result<bool, CommandError> {
    match source
        .ask(
            RetryPolicy::Freely,
            MemberListRequest::default(),
            ClusterClient::member_list,
        )
        .await
    {
        Ok(response) => Ok(describes_kine(response.get_ref())),
        Err(CommandError::Refused { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Identifies kine by its member name and missing IDs, since an etcd member may also be named `kine`.
fn describes_kine(response: &MemberListResponse) -> bool {
    response.header.is_some_and(|header| header.cluster_id == 0)
        && matches!(&response.members[..], [member] if member.id == 0 && member.name == "kine")
}

impl KineSource {
    /// Checks that kine can list its database, and that the database is in use.
    pub(super) async fn open(source: &Cluster) -> Result<Self, CommandError> {
        let cluster = patient(source);
        let keys_end = probe(async |request| range(&cluster, request).await).await?;
        Ok(Self { cluster, keys_end })
    }

    /// The newest revision in the database, whichever kine process wrote it.
    pub(super) async fn revision(&self) -> Result<i64, CommandError> {
        let response = range(&self.cluster, between(HEALTH_KEY, Bytes::new())).await;
        Ok(response.map_err(read_failed)?.header.unwrap_or_default().revision)
    }

    /// All keys at the current revision.
    pub(super) async fn list(&self) -> Result<KineListing, MigrationError> {
        let mut listing = KineListing::new(self.revision().await?)?;
        sleep(SETTLE_TIME).await;
        read_all(&mut listing, &self.keys_end, PAGE_KEYS_MAX, async |request| {
            range(&self.cluster, request).await
        })
        .await?;
        Ok(listing)
    }
}

/// Returns ranges that cover all keys. The bounds are valid UTF-8 without NUL, as PostgreSQL requires.
fn ranges(keys_end: &str) -> [(&'static str, &str); 3] {
    [("\u{1}", "/"), SLASH_RANGE, ("0", keys_end)]
}

/// Reads the first keys of each range, and returns the bound for the last range. Fails if all keys are kine's own.
async fn probe(
    read: impl AsyncFn(RangeRequest) -> Result<RangeResponse, CommandError>,
) -> Result<String, CommandError> {
    let (mut keys_end, mut is_in_use) = (UNICODE_END.to_owned(), false);
    for (start, end) in ranges(UNICODE_END) {
        let request = |end: &str| RangeRequest {
            limit: PROBE_KEYS,
            ..between(start.into(), end.to_owned().into())
        };
        let mut page = read(request(end)).await;
        // Only for this error: in a linguistic collation of PostgreSQL, the ASCII bound would hide keys.
        if end == UNICODE_END && page.as_ref().is_err_and(is_mysql_charset_error) {
            keys_end = "\x7f".repeat(MYSQL_KEY_BYTES_MAX + 1);
            page = read(request(&keys_end)).await;
        }
        let pairs = page.map_err(read_failed)?.kvs;
        is_in_use |= pairs
            .iter()
            .any(|pair| pair.key != HEALTH_KEY && !pair.key.starts_with(COMPACTION_KEY));
    }
    if !is_in_use {
        return Err(CommandError::failed(
            "kine's database is empty: it has no Kubernetes objects and no /bootstrap key; nothing was changed. kine \
             creates a database that does not exist, so check that its --endpoint is the datastore of k3s. If k3s \
             uses embedded etcd, pass etcd's URLs as --from",
        ));
    }
    Ok(keys_end)
}

/// Returns whether MySQL or MariaDB has refused to compare a bound with its ASCII column.
fn is_mysql_charset_error(error: &CommandError) -> bool {
    let texts = [
        "Illegal mix of collations",
        "Conversion from collation",
        "Cannot convert string",
    ];
    matches!(error, CommandError::Refused { message, .. } if texts.iter().any(|text| message.contains(text)))
}

async fn read_all(
    listing: &mut KineListing,
    keys_end: &str,
    limit: i64,
    read: impl AsyncFn(RangeRequest) -> Result<RangeResponse, CommandError>,
) -> Result<(), MigrationError> {
    let mut progress = ProgressReporter::new();
    for (start, end) in ranges(keys_end) {
        let mut request = RangeRequest {
            revision: listing.revision,
            limit,
            ..between(start.into(), end.to_owned().into())
        };
        let (before_range, mut announced) = (listing.len(), 0);
        loop {
            let (page, before_page) = (read(request.clone()).await.map_err(page_failed)?, listing.len());
            listing.add(&page.kvs)?;
            announced = announced.max(usize::try_from(page.count).unwrap_or_default());
            progress.show(|| format!("{} keys read from kine", listing.len()));
            let Some(last) = page.kvs.last().filter(|_| page.more) else {
                break;
            };
            if listing.len() == before_page {
                return Err(MigrationError::Outdated(
                    "kine returned the same page twice".to_owned(),
                ));
            }
            // Releases differ in whether they return the start key, and some require that it exists.
            request.key = Bytes::copy_from_slice(&last.key);
        }
        // kine takes a query that its database cut short for complete. Other ranges count internal keys too.
        if (start, end) == SLASH_RANGE && listing.len() - before_range < announced {
            return Err(MigrationError::Outdated(
                "kine returned fewer keys than it counted".to_owned(),
            ));
        }
    }
    Ok(())
}

fn page_failed(error: CommandError) -> MigrationError {
    match error {
        CommandError::Refused {
            code: Code::OutOfRange,
            message,
        } => MigrationError::Outdated(format!(
            "kine no longer serves the revision being read ({message})"
        )),
        error => read_failed(error).into(),
    }
}

fn read_failed(error: CommandError) -> CommandError {
    let reason = error.into_cause();
    CommandError::failed(format!(
        "failed to read from kine: {reason}; check kine and its database, or raise --timeout, and run the \
         command again"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::kine::listing::tests::pair;
    use almadia_proto::etcdserverpb::{Member, ResponseHeader};
    use almadia_proto::mvccpb::KeyValue;
    use futures_util::FutureExt;

    const KEYS: [&str; 9] = [
        "#first",
        "/registry/b",
        "/bootstrap/1",
        "/registry/a",
        "/registry/a/b",
        "/registry/a\u{1}",
        "/z",
        "compact_rev_key",
        "über",
    ];

    /// The pagination behavior of different kine releases.
    #[derive(Clone, Copy, Debug)]
    enum PaginationStyle {
        /// v0.10: lists one prefix in revision order, starting after the revision of the start key.
        ByRevision,
        /// v0.13: lists one prefix, excluding the start key.
        AfterKey,
        /// v0.14: lists one prefix, including the start key.
        FromKey,
        /// v0.16: lists arbitrary ranges.
        Range,
    }

    fn serve(paging: PaginationStyle, request: &RangeRequest) -> RangeResponse {
        let mut kvs: Vec<KeyValue> = (2..)
            .zip(KEYS)
            .map(|(revision, key)| pair(key, revision, 0))
            .collect();
        let start = kvs
            .iter()
            .find(|pair| pair.key == request.key)
            .map(|pair| pair.mod_revision);
        kvs.retain(|pair| {
            let has_prefix = request.range_end == "0" && pair.key.starts_with(b"/");
            match paging {
                PaginationStyle::ByRevision => {
                    has_prefix && (request.key == "/" || start.is_some_and(|start| pair.mod_revision > start))
                }
                PaginationStyle::AfterKey => has_prefix && pair.key > request.key,
                PaginationStyle::FromKey => has_prefix && pair.key >= request.key,
                PaginationStyle::Range => (&request.key..&request.range_end).contains(&&pair.key),
            }
        });
        if !matches!(paging, PaginationStyle::ByRevision) {
            kvs.sort_by(|one, other| one.key.cmp(&other.key));
        }
        let count = i64::try_from(kvs.len()).unwrap();
        kvs.truncate(usize::try_from(request.limit).unwrap());
        RangeResponse {
            header: None,
            kvs,
            more: count > request.limit,
            count,
        }
    }

    fn keys_read(limit: i64, serve: impl Fn(&RangeRequest) -> RangeResponse) -> Result<usize, String> {
        let mut listing = KineListing::new(100).unwrap();
        let read = async |request: RangeRequest| {
            assert_eq!(request.revision, 100);
            Ok(serve(&request))
        };
        match read_all(&mut listing, UNICODE_END, limit, read)
            .now_or_never()
            .expect("nothing waits")
        {
            Ok(()) => Ok(listing.len()),
            Err(MigrationError::Outdated(reason)) => Err(reason),
            Err(_) => panic!("another attempt may succeed"),
        }
    }

    #[test]
    fn every_pagination_mode_returns_all_keys() {
        for limit in 2..10 {
            for (paging, count) in [
                (PaginationStyle::ByRevision, 6),
                (PaginationStyle::AfterKey, 6),
                (PaginationStyle::FromKey, 6),
                (PaginationStyle::Range, 8),
            ] {
                let read = keys_read(limit, |request| serve(paging, request));
                assert_eq!(read, Ok(count), "{paging:?}, {limit} keys a page");
            }
        }
    }

    #[test]
    fn truncated_or_endless_list_is_rejected() {
        let ends_early = |request: &RangeRequest| match request.key.starts_with(b"/registry") {
            true => RangeResponse::default(),
            false => serve(PaginationStyle::Range, request),
        };
        assert!(keys_read(2, ends_early).unwrap_err().contains("fewer keys"));
        let never_ends = |_: &RangeRequest| RangeResponse {
            kvs: vec![pair("/a", 2, 0)],
            more: true,
            ..RangeResponse::default()
        };
        assert!(keys_read(2, never_ends).unwrap_err().contains("same page"));
    }

    /// Probes a database with these keys, which fails a bound beyond ASCII with `error`.
    fn probed(keys: &[&str], error: Option<&str>) -> Result<String, String> {
        let read = async |request: RangeRequest| match error.filter(|_| !request.range_end.is_ascii()) {
            Some(message) => Err(CommandError::Refused {
                code: Code::Unknown,
                message: message.into(),
            }),
            None => Ok(RangeResponse {
                kvs: keys.iter().map(|key| pair(key, 2, 0)).collect(),
                ..RangeResponse::default()
            }),
        };
        probe(read)
            .now_or_never()
            .unwrap()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn only_a_charset_error_selects_the_ascii_bound() {
        assert_eq!(probed(&KEYS, None).unwrap(), UNICODE_END);
        let end = probed(&KEYS, Some("Error 1267 (HY000): Illegal mix of collations")).unwrap();
        assert!(end.is_ascii() && end.as_str() > "\x7f~");
        assert!(probed(&KEYS, Some("connection reset")).is_err());
    }

    #[test]
    fn database_with_only_the_keys_of_kine_is_refused() {
        let keys = [
            "/registry/health",
            "compact_rev_key",
            "compact_rev_key_apiserver",
            "/bootstrap/1",
        ];
        for count in 0..keys.len() {
            assert!(probed(&keys[..count], None).unwrap_err().contains("is empty"));
        }
        assert!(probed(&keys, None).is_ok());
    }

    #[test]
    fn kine_is_detected_by_name_and_missing_ids() {
        for (cluster_id, id, name, expected) in [
            (0, 0, "kine", true),
            (7, 8, "kine", false),
            (0, 0, "proxy", false),
        ] {
            let response = MemberListResponse {
                header: Some(ResponseHeader {
                    cluster_id,
                    ..ResponseHeader::default()
                }),
                members: vec![Member {
                    id,
                    name: name.to_owned(),
                    ..Member::default()
                }],
            };
            assert_eq!(describes_kine(&response), expected, "{response:?}");
        }
    }
}
