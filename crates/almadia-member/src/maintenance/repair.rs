//! Repairs corrupt segments with records from peers, and serves the peers' repair requests.
//!
//! A position identifies the same record on every member, so any peer can supply it. The member continues to serve all
//! other data during a repair.

use super::{Maintenance, TICK};
use crate::forward::wire::ask;
use crate::leader::{LeaderRequestKind, LeaderResponse, LeaderResponseKind};
use crate::member::{Inner, Member};
use crate::overview::address_of;
use almadia_command::Revision;
use almadia_consensus::{ConsensusStopped, Lane, PeerAddress};
use almadia_pacing::Backoff;
use almadia_store::{Position, Record};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Maximum number of positions per request.
const POSITIONS_MAX: usize = 1024;

/// Maximum bytes of records per response. A single record may be larger.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Timeout for a connection or response, after which the next peer is tried.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum backoff after a failed repair. Each attempt scans all keys.
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// Time after which a deletion that no peer has is repaired without its timestamp and author. A single negative
/// response is not enough, because the peer may be catching up or may have failed to read its own disk.
const PROVENANCE_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of one attempt to repair all corrupt segments.
enum RepairAttempt {
    Repaired,
    /// The disk failed, or a peer that may have the missing records did not respond.
    Failed,
    /// Every peer responded, and none has these records.
    NotOnPeers(Vec<Position>),
}

/// A list of records with their positions. Requests contain only the positions.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RepairRecords {
    #[prost(message, repeated, tag = "1")]
    records: Vec<WireRecord>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct WireRecord {
    #[prost(int64, tag = "1")]
    revision: i64,
    #[prost(uint32, tag = "2")]
    sub: u32,
    #[prost(bytes = "bytes", tag = "3")]
    encoded: Bytes,
    /// CRC32C of `encoded` and `provenance`.
    #[prost(fixed32, tag = "4")]
    checksum: u32,
    /// Empty below cluster version 3, so that earlier releases compute the same checksum.
    #[prost(bytes = "bytes", tag = "5")]
    provenance: Bytes,
}

impl WireRecord {
    fn new((revision, sub): Position, encoded: &[u8], provenance: &[u8]) -> Self {
        Self {
            revision: revision.0,
            sub,
            encoded: Bytes::copy_from_slice(encoded),
            checksum: crc32c::crc32c_append(crc32c::crc32c(encoded), provenance),
            provenance: Bytes::copy_from_slice(provenance),
        }
    }

    fn record(&self) -> Option<Record> {
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&self.encoded), &self.provenance);
        let record = Record::decode(self.sub, &self.encoded).filter(|_| checksum == self.checksum)?;
        Some(record.with_provenance_bytes(&self.provenance))
    }
}

impl Maintenance {
    /// Repairs the segments in which a read has failed.
    pub(super) async fn repair(&self) -> Result<(), ConsensusStopped> {
        let mut backoff = Backoff::new(TICK, PAUSE_MAX);
        // The records that no peer has, and since when.
        let mut lost: Option<(Vec<Position>, Instant)> = None;
        loop {
            self.consensus.next_tick(backoff.advance()).await;
            match self.repair_once().await? {
                RepairAttempt::Repaired => {
                    backoff.reset();
                    lost = None;
                }
                RepairAttempt::Failed => lost = None,
                RepairAttempt::NotOnPeers(positions) => {
                    lost.take_if(|(earlier, _)| *earlier != positions);
                    let (_, since) = lost.get_or_insert_with(|| (positions.clone(), Instant::now()));
                    if self.consensus.members().len() == 1 || since.elapsed() >= PROVENANCE_TIMEOUT {
                        self.on_keeper(move |keeper, _| keeper.abandon_provenance(&positions))
                            .await?;
                    }
                }
            }
        }
    }

    /// Fetches records and rewrites segments for as long as that makes progress.
    async fn repair_once(&self) -> Result<RepairAttempt, ConsensusStopped> {
        if !self.consensus.view().has_damage() {
            return Ok(RepairAttempt::Repaired);
        }
        let mut have_all_responded = true;
        let (mut fetched, mut asked) = (Vec::new(), Vec::new());
        loop {
            match self
                .on_keeper(|keeper, view| keeper.repair_damaged(view, fetched))
                .await?
            {
                Ok(missing) if missing.is_empty() => return Ok(RepairAttempt::Repaired),
                Ok(missing) if missing != asked => asked = missing,
                Ok(_) => break,
                Err(error) => {
                    tracing::error!(%error, "failed to rewrite a corrupt segment file; retrying. Check the disk and its free space");
                    return Ok(RepairAttempt::Failed);
                }
            }
            fetched = Vec::new();
            let mut missing = asked.iter().copied().collect();
            for peer in self.consensus.members().iter().filter(|peer| peer.id != self.own) {
                let response = self.fetch(address_of(peer), &mut missing, &mut fetched).await;
                have_all_responded &= response.is_some();
            }
            if fetched.is_empty() {
                break;
            }
        }
        tracing::error!(
            records = asked.len(), first_revision = %asked[0].0,
            "failed to fetch the records of a corrupt block from any peer; retrying. If there are no \
             peers, overwrite the affected keys and compact, or restore a backup"
        );
        Ok(match have_all_responded {
            true => RepairAttempt::NotOnPeers(asked),
            false => RepairAttempt::Failed,
        })
    }

    /// Moves the records that the peer has from `missing` to `fetched`. Returns `None` if the peer fails to respond.
    async fn fetch(
        &self,
        peer: PeerAddress,
        missing: &mut BTreeSet<Position>,
        fetched: &mut Vec<Record>,
    ) -> Option<()> {
        if missing.is_empty() {
            return Some(());
        }
        let mut pending = Vec::from_iter(missing.iter().copied());
        let mut pipe = timeout(PEER_TIMEOUT, self.network.dial(peer, Lane::Forward))
            .await
            .ok()?
            .ok()?;
        for number in 1.. {
            let records = pending
                .iter()
                .take(POSITIONS_MAX)
                .map(|position| WireRecord::new(*position, &[], &[]))
                .collect();
            let asked = ask(
                &mut pipe,
                number,
                LeaderRequestKind::ReadRecords(RepairRecords { records }),
            );
            let LeaderResponseKind::Records(sent) = timeout(PEER_TIMEOUT, asked).await.ok()?? else {
                return None;
            };
            let before = missing.len();
            fetched.extend(
                sent.records
                    .iter()
                    .filter_map(WireRecord::record)
                    .filter(|record| missing.remove(&record.position())),
            );
            if missing.len() == before {
                // The peer has none of these, but it may have later ones.
                pending.drain(..pending.len().min(POSITIONS_MAX));
            }
            pending.retain(|position| missing.contains(position));
            if pending.is_empty() {
                break;
            }
        }
        Some(())
    }
}

/// Handles a peer's request for records. A diverged member sends none.
pub(crate) fn send_records(member: &Weak<Inner>, asked: &RepairRecords) -> Option<LeaderResponse> {
    let member = Member {
        inner: member.upgrade()?,
    };
    let view = (!member.is_fenced()).then(|| member.view())?;
    let positions = asked
        .records
        .iter()
        .take(POSITIONS_MAX)
        .map(|asked| (Revision(asked.revision), asked.sub));
    let (mut records, mut bytes) = (Vec::new(), 0);
    for record in view.records_at(positions) {
        bytes += record.encoded().len();
        if bytes > RESPONSE_BYTES_MAX && !records.is_empty() {
            break;
        }
        records.push(WireRecord::new(
            record.position(),
            record.encoded(),
            record.provenance_bytes(),
        ));
    }
    Some(LeaderResponse {
        kind: Some(LeaderResponseKind::Records(RepairRecords { records })),
    })
}
