//! Serves the KV service: reads from a view, writes through the log.

use crate::backend::ApiBackend;
use crate::context::{
    Call, Caller, MethodResponse, ReadEstimate, ReadRequest, ServiceContext, read_freshness,
};
use crate::error::ApiError;
use crate::messages::check;
use crate::messages::encode::{DeleteRangeReply, KeysOnlyFlags, PutReply, RangeReply, TxnReply};
use crate::messages::translate;
use crate::proto::etcdserverpb as pb;
use crate::services::range_stream;
use crate::slow::request_trace;

use crate::transport::wire::{EncodeResponse as _, ProstResponse};
use crate::usage::key_of;
use almadia_command::Kind;
use almadia_store::CommandResponse;
use futures_util::future::{BoxFuture, FutureExt as _};
use prost::Message;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Dispatches a call. Each method's future is boxed separately, so that a get does not pay for the size of a
/// transaction's future.
pub(crate) fn serve<'a, B: ApiBackend>(
    shared: &'a Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> BoxFuture<'a, Option<Response<Body>>> {
    let context = shared.as_ref();
    match method {
        "Range" => call.unary(context, range).map(Some).boxed(),
        "RangeStream" => range_stream::serve(shared, call).map(Some).boxed(),
        "Put" => call.unary(context, put).map(Some).boxed(),
        "DeleteRange" => call.unary(context, delete_range).map(Some).boxed(),
        "Txn" => call.unary(context, txn).map(Some).boxed(),
        "Compact" => call.unary(context, compact).map(Some).boxed(),
        _ => std::future::ready(None).boxed(),
    }
}

/// Reads the keys of a range.
pub(crate) async fn range<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::RangeRequest,
) -> Result<MethodResponse<RangeReply>, Status> {
    request_trace::about(&request.key);
    shared.refuse_as_learner(request.serializable)?;
    check::range(&request)?;
    let noted = shared.note_read(&caller, request.key.clone());
    let (freshness, keys_only) = (read_freshness(request.serializable), request.keys_only);
    let range = translate::range(request);
    let view = shared
        .authorize(&caller, freshness, ReadRequest::Range(&range))
        .await?;
    if view.prefetch(&range) {
        // Other requests run while the disk reads. A read that must wait for it costs a hand-over to another thread.
        tokio::task::yield_now().await;
    }
    let read = shared
        .admit_read(&caller, view, ReadRequest::Range(&range))
        .await?;
    let (header, permit) = (shared.read_header(&read.view), read.memory);
    let answer = shared
        .budget
        .build_for(read.client, read.keys, move || read.view.range(&range))
        .await?;
    let reply = RangeReply {
        header,
        answer: answer.map_err(ApiError::from)?,
        keys_only,
        permit,
    };
    noted.answered(reply.encoded_len());
    Ok(MethodResponse::unlogged(reply))
}

/// Stores a value.
pub(crate) async fn put<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::PutRequest,
) -> Result<MethodResponse<PutReply>, Status> {
    request_trace::about(&request.key);
    check::put(&request)?;
    let len = request.encoded_len();
    let noted = shared.note_write(&caller, request.key.clone(), len);
    let put = translate::put(request);
    let permit = match put.prev_kv {
        // Boxed, so that the future of every put does not contain this one.
        true => Box::pin(ReadEstimate::of_put(shared, &put).permit_for_change(shared, &caller)).await?,
        false => None,
    };
    let written = shared.write_keys(&caller, Kind::Put(put), len).await?;
    noted.answered(0);
    let CommandResponse::Put { prev } = written.answer else {
        unreachable!("a put was answered with {:?}", written.answer);
    };
    Ok(MethodResponse {
        answer: PutReply {
            header: written.header,
            prev,
            permit,
        },
        position: Some(written.position),
    })
}

/// Removes the keys of a range.
pub(crate) async fn delete_range<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::DeleteRangeRequest,
) -> Result<MethodResponse<DeleteRangeReply>, Status> {
    request_trace::about(&request.key);
    check::delete_range(&request)?;
    let len = request.encoded_len();
    let noted = shared.note_write(&caller, request.key.clone(), len);
    let removal = translate::delete_range(request);
    let reads = ReadEstimate::of_removal(shared, &removal);
    let permit = reads.permit_for_change(shared, &caller).await?;
    let written = shared
        .write_keys(&caller, Kind::DeleteRange(removal), len)
        .await?;
    noted.answered(0);
    let CommandResponse::DeleteRange { deleted, prev } = written.answer else {
        unreachable!("a removal was answered with {:?}", written.answer);
    };
    let answer = DeleteRangeReply {
        header: written.header,
        deleted,
        prev,
        permit,
    };
    Ok(MethodResponse {
        answer,
        position: Some(written.position),
    })
}

/// Evaluates compares and executes one of two lists of operations.
pub(crate) async fn txn<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::TxnRequest,
) -> Result<MethodResponse<TxnReply>, Status> {
    if let Some(compare) = request.compare.first() {
        request_trace::about(&compare.key);
    }
    check::txn(&request, shared.config.txn_operations_max)?;
    let values = KeysOnlyFlags::of(&request);
    let (len, serializable) = (request.encoded_len(), translate::is_serializable(&request));
    let txn = translate::txn(request);
    if almadia_store::is_read_only(&txn) {
        let noted = shared.note_read(&caller, key_of(&txn));
        let view = shared
            .authorize(&caller, read_freshness(serializable), ReadRequest::Txn(&txn))
            .await?;
        let read = shared.admit_read(&caller, view, ReadRequest::Txn(&txn)).await?;
        let (header, permit) = (shared.read_header(&read.view), read.memory);
        let answer = shared
            .budget
            .build_for(read.client, read.keys, move || read.view.read_txn(&txn))
            .await?;
        let reply = TxnReply {
            header,
            answer: answer.map_err(ApiError::from)?,
            values,
            permit,
        };
        noted.answered(reply.encoded_len());
        return Ok(MethodResponse::unlogged(reply));
    }
    let noted = shared.note_write(&caller, key_of(&txn), len);
    let reads = ReadEstimate::of_writing_txn(shared, &txn)?;
    let permit = reads.permit_for_change(shared, &caller).await?;
    let written = shared.write_keys(&caller, Kind::Txn(txn), len).await?;
    noted.answered(0);
    let CommandResponse::Txn(answer) = written.answer else {
        unreachable!("a transaction was answered with {:?}", written.answer);
    };
    let answer = TxnReply {
        header: written.header,
        answer,
        values,
        permit,
    };
    Ok(MethodResponse {
        answer,
        position: Some(written.position),
    })
}

/// Compacts the history up to a revision.
pub(crate) async fn compact<B: ApiBackend>(
    shared: &ServiceContext<B>,
    caller: Caller,
    request: pb::CompactionRequest,
) -> Result<MethodResponse<ProstResponse<pb::CompactionResponse>>, Status> {
    let len = request.encoded_len();
    let written = shared
        .write(&caller, Kind::Compact(translate::compact(&request)), len)
        .await?;
    let answer = ProstResponse(pb::CompactionResponse {
        header: Some(written.header),
    });
    Ok(MethodResponse {
        answer,
        position: Some(written.position),
    })
}
