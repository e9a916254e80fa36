//! Sends records to the new cluster in batches of whole revisions.

use almadia_command::{ImportBatch, ImportedAuth, ImportedLease, ImportedRecord};
use almadia_data_dir::rng::OsRng;
use almadia_proto::almadia_v1::admin_client::AdminClient;
use almadia_proto::almadia_v1::{ImportRequest, ImportResponse};
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{RangeRequest, RangeStreamResponse};
use almadia_proto::mvccpb::KeyValue;
use almadia_snapshot::etcd::cut_over_alarm;
use almadia_store::{Alarm, Record};
use bytes::Bytes;
use prost::Message;
use tonic::{Code, Streaming};

use super::{MigrationError, UNBOUNDED, between, current_header, patient, range};
use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::output::tell;

/// Size at which a batch ends at the next revision boundary. Applying a batch delays a member's heartbeats.
const BATCH_BYTES: usize = 384 << 10;

/// Maximum payload per request, well below the default request limit of 1.5 MiB.
const PART_BYTES_MAX: usize = 512 << 10;

pub(super) struct MigrationTarget {
    cluster: Cluster,
    id: u64,
    /// The next request, without its payload.
    next: ImportRequest,
    applied: ImportResponse,
    batch: ImportBatch,
    batch_bytes: usize,
}

/// All keys of the target at one revision, in order.
pub(super) struct RangePageStream(Streaming<RangeStreamResponse>);

impl MigrationTarget {
    /// Begins or resumes the import, fencing off any earlier importer.
    pub(super) async fn begin(cluster: &Cluster, source: u64) -> Result<Self, CommandError> {
        let id = distinct_id(cluster, source).await?;
        let importer = OsRng::open()
            .map_err(|error| {
                CommandError::failed(format!("cannot open the system's random number source: {error}"))
            })?
            .draw();
        let next = ImportRequest {
            source,
            importer,
            ..ImportRequest::default()
        };
        let mut target = Self {
            cluster: patient(cluster),
            id,
            next,
            applied: ImportResponse::default(),
            batch: ImportBatch::default(),
            batch_bytes: 0,
        };
        match target.send(Bytes::new(), false).await {
            Err(error) if error.is_refused(Code::Unimplemented) => Err(CommandError::usage(
                "the server at --endpoints cannot receive a migration: it is etcd, etcd's grpc-proxy or an \
                 older Almadia release; to move data to etcd, use 'almadia snapshot save --format etcd'",
            )),
            begun => begun.map(|()| target),
        }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(super) fn urls(&self) -> Vec<&str> {
        let addresses = self.cluster.addresses().iter();
        addresses.map(|address| address.url.as_str()).collect()
    }

    /// The last revision that the target has acknowledged.
    pub(super) fn revision(&self) -> i64 {
        self.applied.revision
    }

    pub(super) fn is_finished(&self) -> bool {
        self.applied.is_finished
    }

    /// Tells the operator how to reopen the target, unless the cut-over may have completed despite `error`.
    pub(super) fn explain_reopening(&self, error: &CommandError) {
        if !self.is_finished() && !matches!(error, CommandError::Unknown { .. }) {
            tell(format_args!(
                "almadia: the new cluster at {} rejects writes until a migration finishes. To reopen it, correct the \
                 error below and run this command with --cut-over. To abandon the migration instead, stop the new \
                 cluster's members, empty their data directories and any --wal-dir, and start them again",
                self.urls().join(",")
            ));
        }
    }

    /// Returns this importer's own alarm, so that an aborting importer never clears the alarm of one that finished.
    pub(super) fn alarm(&self) -> Alarm {
        self.alarm_of(self.next.importer)
    }

    /// Returns true if the alarm belongs to any importer of this target.
    pub(super) fn owns(&self, alarm: Alarm) -> bool {
        alarm == self.alarm_of(alarm.member.0)
    }

    fn alarm_of(&self, importer: u64) -> Alarm {
        cut_over_alarm(self.id << u16::BITS | importer & u64::from(u16::MAX))
    }

    /// Discards unsent records. Auth state is sent with the first batch, so keys are never readable without a login.
    pub(super) fn restart(&mut self, compacted: i64, auth: Option<ImportedAuth>) {
        (self.batch, self.batch_bytes) = (
            ImportBatch {
                compacted,
                auth,
                ..ImportBatch::default()
            },
            0,
        );
    }

    pub(super) async fn push(&mut self, record: &Record) -> Result<(), CommandError> {
        if self.batch_bytes >= BATCH_BYTES && record.mod_revision().0 > self.batch.revision {
            self.flush(self.batch.revision).await?;
        }
        self.batch.revision = record.mod_revision().0;
        self.batch_bytes += record.encoded().len();
        self.batch.records.push(ImportedRecord {
            sub: record.sub(),
            encoded: Bytes::copy_from_slice(record.encoded()),
        });
        Ok(())
    }

    /// Sends the batch, which must contain all changes up to `revision`.
    pub(super) async fn flush(&mut self, revision: i64) -> Result<(), CommandError> {
        let batch = ImportBatch {
            revision,
            ..std::mem::take(&mut self.batch)
        };
        (self.batch.compacted, self.batch_bytes) = (batch.compacted, 0);
        let mut rest = Bytes::from(batch.encode_to_vec());
        while !rest.is_empty() {
            self.send(rest.split_to(rest.len().min(PART_BYTES_MAX)), rest.is_empty())
                .await?;
        }
        Ok(())
    }

    /// Opens the target for writes.
    pub(super) async fn finish(&mut self, leases: Vec<ImportedLease>) -> Result<(), CommandError> {
        (self.batch.is_final, self.batch.leases) = (true, leases);
        self.flush(self.revision()).await
    }

    async fn send(&mut self, part: Bytes, is_last_part: bool) -> Result<(), CommandError> {
        let request = ImportRequest {
            part,
            is_last_part,
            ..self.next
        };
        self.applied = self
            .cluster
            .ask(RetryPolicy::Freely, request, AdminClient::import)
            .await?
            .into_inner();
        self.next.step += 1;
        Ok(())
    }

    pub(super) async fn count(&self) -> Result<i64, CommandError> {
        Ok(range(
            &self.cluster,
            RangeRequest {
                count_only: true,
                ..between(UNBOUNDED, UNBOUNDED)
            },
        )
        .await?
        .count)
    }

    pub(super) async fn pages(&self, keys_only: bool) -> Result<RangePageStream, CommandError> {
        self.pages_at(0, keys_only).await
    }

    /// Streams all keys at `revision`, where 0 is the current one.
    pub(super) async fn pages_at(
        &self,
        revision: i64,
        keys_only: bool,
    ) -> Result<RangePageStream, CommandError> {
        RangePageStream::open(&self.cluster, revision, keys_only).await
    }
}

impl RangePageStream {
    pub(super) async fn open(
        cluster: &Cluster,
        revision: i64,
        keys_only: bool,
    ) -> Result<Self, CommandError> {
        let request = RangeRequest {
            revision,
            keys_only,
            ..between(UNBOUNDED, UNBOUNDED)
        };
        // On a connection of its own: a stream that waits to be read must not hold up other responses.
        Ok(Self(
            cluster
                .again()
                .ask(RetryPolicy::Freely, request, KvClient::range_stream)
                .await?
                .into_inner(),
        ))
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, MigrationError> {
        let page = self.0.message().await.map_err(|status| {
            MigrationError::Outdated(format!(
                "failed to read the copied keys from the new cluster: {}",
                status.message()
            ))
        })?;
        Ok(page.map(|page| page.range_response.unwrap_or_default().kvs))
    }
}

/// Returns the target's cluster ID, unless it is that of the source.
pub(super) async fn distinct_id(cluster: &Cluster, source: u64) -> Result<u64, CommandError> {
    match current_header(cluster).await?.cluster_id {
        id if id == source => Err(CommandError::usage(
            "--from and --endpoints refer to the same cluster; --endpoints must be the new Almadia cluster",
        )),
        id => Ok(id),
    }
}
