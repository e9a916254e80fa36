//! Streams an archived snapshot of Almadia without writing its plaintext to disk.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Take};
use std::path::Path;

use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;
use almadia_proto::mvccpb::KeyValue;
use almadia_store::{Record, disk};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use prost::Message;

use super::Archive;
use super::catalog::RestorePoint;
use super::changes::HistoryItem;
use super::format::ChangeQuery;
use super::name::Snapshot;
use super::object::ReadError;
use super::timelines::RestoreRoute;

const BUFFER_BYTES: usize = 256 << 10;

/// A snapshot reader that strips the trailing SHA-256 and verifies it at the end of the stream.
pub(super) struct VerifyingReader {
    content: Take<Box<dyn Read + Send>>,
    /// The running digest, or `None` once it has been verified.
    digest: Option<Context>,
}

impl Archive {
    /// Calls `visit` for each version of the selected keys up to a point, oldest first. A key's last version is its
    /// state at that point, and deletions have version 0. On corruption, iteration restarts from an older snapshot.
    pub async fn visit_versions(
        &self,
        at: RestorePoint,
        ranges: &[KeyRange],
        visit: &mut dyn FnMut(KeyValue) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let query = ChangeQuery {
            ranges: ranges.to_vec(),
            events: false,
        };
        let excluded = self.excluded_at(at).await?;
        self.around_damage(async || {
            let route = self.route(at)?;
            // The caller would take outdated versions of further excluded keys for their state.
            if route.legs.len() > 1 && self.excluded_on(&route).await? != excluded {
                return Err(self.lost(at));
            }
            match self.visit_route(&route, &query, visit).await {
                Ok(()) => Ok(()),
                Err(error) => Err(self.abandon(route.base, at, error).await),
            }
        })
        .await
    }

    async fn visit_route(
        &self,
        route: &RestoreRoute,
        query: &ChangeQuery,
        visit: &mut dyn FnMut(KeyValue) -> Result<(), CommandError>,
    ) -> Result<(), ReadError> {
        let mut visit_record = |record: Record| -> Result<(), ReadError> {
            if query.contains(record.key()) {
                visit(KeyValue::decode(record.encoded()).map_err(ReadError::damaged)?)?;
            }
            Ok(())
        };
        let scratch = std::env::temp_dir();
        if route.base.timeline.is_etcd() {
            let (mut reader, _) = self.open_etcd_snapshot(route.base, &scratch).await?;
            reader.records()?.try_for_each(|record| visit_record(record?))?;
        } else {
            let mut records = self.open_snapshot(route.base, &scratch).await?.records();
            records.try_for_each(|record| visit_record(record.map_err(ReadError::damaged)?))?;
        }
        for (from, to) in &route.legs {
            let mut changes = self.changes(*from, *to, query);
            while let Some(item) = changes.next().await? {
                if let HistoryItem::Revision(revision) = item {
                    let mut pairs = revision.changes.into_iter().filter_map(|change| change.kv);
                    pairs.try_for_each(&mut *visit)?;
                }
            }
        }
        Ok(())
    }

    /// Opens a snapshot, first downloading it to `scratch` if it is in a bucket.
    pub(super) async fn open_snapshot(
        &self,
        snapshot: Snapshot,
        scratch: &Path,
    ) -> Result<disk::Archive<VerifyingReader>, ReadError> {
        let file = self.folder.open_file(&snapshot.name(), scratch).await?;
        let file = BufReader::with_capacity(BUFFER_BYTES, file.ok_or(ReadError::Missing)?);
        let reader = if snapshot.timeline.is_encrypted {
            VerifyingReader::new(self.identities.decrypt(file)?)
        } else {
            VerifyingReader::new(file)
        };
        let opened = disk::Archive::open(reader.map_err(ReadError::damaged)?).map_err(ReadError::damaged)?;
        if opened.revision().get() != snapshot.mark.position.revision {
            return Err(ReadError::damaged("it has the content of another snapshot"));
        }
        Ok(opened)
    }
}

impl VerifyingReader {
    fn new(mut file: impl Read + Seek + Send + 'static) -> io::Result<Self> {
        let bytes = file.seek(SeekFrom::End(0))?;
        file.rewind()?;
        let file: Box<dyn Read + Send> = Box::new(file);
        Ok(Self {
            content: file.take(bytes.saturating_sub(SHA256_OUTPUT_LEN as u64)),
            digest: Some(Context::new(&SHA256)),
        })
    }
}

impl Read for VerifyingReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(out)?;
        if let Some(digest) = &mut self.digest {
            digest.update(&out[..count]);
        }
        if let Some(digest) = self.digest.take_if(|_| self.content.limit() == 0) {
            let mut expected = [0; SHA256_OUTPUT_LEN];
            self.content.get_mut().read_exact(&mut expected)?;
            if digest.finish().as_ref() != expected {
                return Err(io::Error::other("the SHA-256 does not match"));
            }
        }
        Ok(count)
    }
}
