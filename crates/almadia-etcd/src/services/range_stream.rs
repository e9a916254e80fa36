//! Serves etcd 3.7's RangeStream, which returns a range in chunks.
//!
//! All chunks are read at one revision, but no view is held between them. A slow client therefore pins no memory, and
//! gets an error if its revision is compacted, as in etcd. Only results that are not sorted by key are buffered, within
//! the budget for large responses.

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, ReadRequest, ServiceContext, read_freshness};
use crate::error::ApiError;
use crate::messages::check;
use crate::messages::encode::{
    SegmentBuilder, header_len, message_len, put_header, put_message, put_range, range_len,
};
use crate::messages::translate;
use crate::proto::etcdserverpb::{self as pb, ResponseHeader};
use crate::transport::response_budget::{ResponsePermit, SMALL_KEYS_MAX};
use crate::transport::stream;
use crate::transport::wire::EncodeResponse;
use crate::transport::wire::Segment;
use crate::usage::RequestKind;
use almadia_command::{Range, SortOrder, SortTarget};
use almadia_member::access::{AuthorizedView, Permit};
use almadia_store::RangeResult;
use bytes::{BufMut, Bytes};
use pb::range_request::{SortOrder as WireOrder, SortTarget as WireTarget};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::codegen::tokio_stream::Stream;

/// Maximum number of keys in the first chunk. The limit then doubles or halves until a chunk is about the maximum
/// request size.
const FIRST_KEYS_MAX: i64 = 10;

/// Maximum number of keys per chunk, equal to that of a small response.
const KEYS_MAX: i64 = SMALL_KEYS_MAX as i64;

/// Maximum number of bytes that a chunk with several keys loads from disk, which the stream then holds.
const LOADED_BYTES_MAX: u64 = 256 * 1024;

/// Serves a RangeStream call.
pub(crate) async fn serve<B: ApiBackend>(shared: &Arc<ServiceContext<B>>, call: Call) -> Response<Body> {
    let caller = call.caller();
    let begun = async {
        let request: pb::RangeRequest = call.message(shared).await?;
        check(&request)?;
        let first_key = request.key.clone();
        let noted = shared.note_read(&caller, first_key.clone());
        let freshness = read_freshness(request.serializable);
        let (keys_only, count_only) = (request.keys_only, request.count_only);
        let mut range = translate::range(request);
        let view = shared
            .authorize(&caller, freshness, ReadRequest::Range(&range))
            .await?;
        let (sorted, view) = match range.sort_target == SortTarget::Key as i32 || count_only {
            true => (None, view),
            false => {
                let (sorted, view) = SortedResults::read(shared, &caller, view, &range).await?;
                (Some(sorted), view)
            }
        };
        (range.sort_order, range.sort_target) = (SortOrder::None as i32, SortTarget::Key as i32);
        let count = Range {
            count_only: true,
            ..range.clone()
        };
        let count = view.range(&count).map_err(ApiError::from)?.count;
        if range.revision <= 0 {
            range.revision = view.revision().get();
        }
        let limit = range.limit;
        noted.answered(0);
        Ok::<_, Status>(RangeChunks {
            caller: caller.clone(),
            first_key,
            header: shared.read_header(&view),
            permit: view.into_permit(),
            shared: shared.clone(),
            keys_only,
            count,
            left: if count_only {
                0
            } else if limit > 0 {
                limit
            } else {
                i64::MAX
            },
            keys_max: FIRST_KEYS_MAX,
            range,
            sorted,
            rests: false,
            is_over: false,
        })
    };
    match begun.await {
        Ok(pieces) => shared.paced(&caller, stream::respond(pieces)),
        Err(status) => status.into_http(),
    }
}

/// Rejects reads that cannot be streamed.
fn check(request: &pb::RangeRequest) -> Result<(), Status> {
    check::range(request)?;
    let is_key_order = request.sort_order == WireOrder::None as i32
        || (request.sort_order == WireOrder::Ascend as i32 && request.sort_target == WireTarget::Key as i32);
    if !is_key_order {
        return Err(Status::unimplemented(
            "RangeStream does not support custom sort orders",
        ));
    }
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if filters.iter().any(|filter| *filter != 0) {
        return Err(Status::unimplemented(
            "RangeStream does not support revision filters",
        ));
    }
    Ok(())
}

/// Buffered results that are not in key order. They are read in one pass, as in Range. (etcd sorts each chunk
/// separately and resumes after its last key, so later chunks skip or repeat keys.)
struct SortedResults {
    answer: RangeResult,
    /// Number of records sent in earlier chunks.
    taken: usize,
    _permit: Option<ResponsePermit>,
}

impl SortedResults {
    /// Reads all results. Also returns the view that was used, which is refreshed after a long wait.
    async fn read<B: ApiBackend>(
        shared: &ServiceContext<B>,
        caller: &Caller,
        view: AuthorizedView,
        range: &Range,
    ) -> Result<(Self, AuthorizedView), Status> {
        let read = shared.admit_read(caller, view, ReadRequest::Range(range)).await?;
        let (view, range) = (read.view.clone(), range.clone());
        let answer = shared
            .budget
            .build_for(read.client, read.keys, move || view.range(&range))
            .await?
            .map_err(ApiError::from)?;
        let sorted = Self {
            answer,
            taken: 0,
            _permit: read.memory,
        };
        Ok((sorted, read.view))
    }

    /// Returns up to `limit` further records.
    fn next(&self, limit: i64) -> RangeResult {
        let left = &self.answer.records[self.taken..];
        let len = usize::try_from(limit).map_or(left.len(), |limit| limit.min(left.len()));
        RangeResult {
            records: left[..len].to_vec(),
            count: 0,
            more: len < left.len() || self.answer.more,
        }
    }
}

/// The state of an in-progress RangeStream call.
struct RangeChunks<B> {
    shared: Arc<ServiceContext<B>>,
    permit: Permit,
    /// The client and the key that `almadia top` attributes the chunks to.
    caller: Caller,
    first_key: Bytes,
    header: ResponseHeader,
    /// The remaining range, starting at the next key.
    range: Range,
    /// The buffered records, if the result is not sorted by key.
    sorted: Option<SortedResults>,
    keys_only: bool,
    /// Number of keys in the whole range.
    count: i64,
    /// Number of keys remaining under the request's limit.
    left: i64,
    /// Maximum number of keys in the next chunk.
    keys_max: i64,
    /// Set after reading a chunk, to yield to other tasks.
    rests: bool,
    is_over: bool,
}

impl<B: ApiBackend> RangeChunks<B> {
    /// Truncates a chunk to about the target size, keeping at least one key. Sizes are known only after the read.
    fn cut(&mut self, answer: &mut RangeResult) {
        let bytes_max = 2 * self.shared.config.request_bytes_max;
        let mut bytes = 0;
        let fits = answer.records.iter().take_while(|record| {
            bytes += if self.keys_only {
                record.key().len()
            } else {
                record.encoded().len()
            };
            bytes <= bytes_max
        });
        let fits = fits.count().max(1);
        if fits < answer.records.len() {
            answer.records.truncate(fits);
            answer.more = true;
            self.keys_max = i64::try_from(fits).unwrap_or(i64::MAX);
        }
    }

    fn read(&mut self, limit: i64) -> Result<RangeResult, ApiError> {
        if let Some(sorted) = &self.sorted {
            return Ok(sorted.next(limit));
        }
        let mut range = Range {
            limit,
            ..self.range.clone()
        };
        let view = self
            .shared
            .reauthorize(&self.caller, &self.permit, ReadRequest::Range(&range))?;
        while range.limit > 1 && view.evicted_bytes(&range, LOADED_BYTES_MAX) > LOADED_BYTES_MAX {
            range.limit /= 2;
            self.keys_max = range.limit;
        }
        Ok(view.range_uncounted(&range)?)
    }

    fn next(&mut self) -> Result<RangeChunk, Status> {
        let limit = self.keys_max.min(self.left);
        let mut answer = RangeResult::default();
        if limit > 0 {
            answer = self.read(limit)?;
            self.cut(&mut answer);
        }
        if let Some(sorted) = &mut self.sorted {
            sorted.taken += answer.records.len();
        }
        let found = i64::try_from(answer.records.len()).expect("keys in memory are fewer than an i64 counts");
        self.left -= found;
        self.is_over = !answer.more || self.left == 0;
        let mut piece = RangeChunk {
            header: None,
            answer,
            keys_only: self.keys_only,
        };
        if self.is_over {
            piece.header = Some(self.header);
            piece.answer.count = self.count;
            return Ok(piece);
        }
        piece.answer.more = false;
        let last = piece.answer.records.last().map(|record| record.key());
        let next = [last.unwrap_or_default(), &[0]].concat();
        self.range.key = Bytes::from(next);
        let (bytes, wanted) = (piece.encoded_len(), self.shared.config.request_bytes_max);
        if bytes < wanted / 2 {
            self.keys_max = (2 * self.keys_max).min(KEYS_MAX);
        }
        Ok(piece)
    }
}

impl<B: ApiBackend> Stream for RangeChunks<B> {
    type Item = Result<RangeChunk, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        if std::mem::take(&mut self.rests) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let piece = self.next();
        if let Ok(piece) = &piece {
            let sent = (RequestKind::Read, 0, piece.encoded_len());
            self.shared.note_sent(&self.caller, sent, || &self.first_key[..]);
        }
        self.is_over |= piece.is_err();
        self.rests = !self.is_over;
        Poll::Ready(Some(piece))
    }
}

/// A `RangeStreamResponse`, with a partial `RangeResponse` in field 1. Only the last has a header, `more` and `count`.
#[derive(Debug)]
struct RangeChunk {
    header: Option<ResponseHeader>,
    answer: RangeResult,
    keys_only: bool,
}

impl RangeChunk {
    fn content_len(&self) -> usize {
        self.header.as_ref().map_or(0, header_len) + range_len(&self.answer, self.keys_only)
    }
}

impl EncodeResponse for RangeChunk {
    fn encoded_len(&self) -> usize {
        message_len(self.content_len())
    }

    fn encode(&self, into: &mut impl BufMut) {
        put_message(1, self.content_len(), into);
        if let Some(header) = &self.header {
            put_header(header, into);
        }
        put_range(&self.answer, self.keys_only, into);
    }

    fn into_segments(self) -> VecDeque<Segment> {
        let mut segments = SegmentBuilder::default();
        put_message(1, self.content_len(), &mut segments.bytes);
        if let Some(header) = &self.header {
            put_header(header, &mut segments.bytes);
        }
        segments.range(self.answer, self.keys_only);
        segments.finish()
    }
}
