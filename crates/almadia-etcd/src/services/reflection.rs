//! Serves gRPC reflection, so that clients need no proto files.
//!
//! The descriptors are compiled into the binary.

use crate::backend::ApiBackend;
use crate::context::{Call, ServiceContext};
use crate::error::ApiError;
use crate::proto::grpc_reflection_v1 as pb;
use crate::transport::wire::ProstResponse;
use crate::transport::{message_reader::Messages, stream};
use almadia_proto::descriptors::{FILES, ProtoFile};
use bytes::Bytes;
use pb::server_reflection_request::MessageRequest;
use pb::server_reflection_response::MessageResponse;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::codegen::tokio_stream::Stream;
use tonic::{Code, Status};

/// Returns the encoded file descriptors in dependency order.
pub(crate) fn files() -> impl Iterator<Item = &'static [u8]> {
    FILES.iter().map(|file| file.bytes)
}

/// Dispatches a call; returns `None` for an unknown method. `v1alpha` uses the same messages.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    if method != "ServerReflectionInfo" {
        return None;
    }
    Some(stream::respond(ReflectionSession {
        questions: call.messages(shared),
        cut: shared.cut(false),
        is_over: false,
    }))
}

struct ReflectionSession {
    questions: Messages<pb::ServerReflectionRequest>,
    cut: Pin<Box<dyn Future<Output = ApiError> + Send>>,
    is_over: bool,
}

impl Stream for ReflectionSession {
    type Item = Result<ProstResponse<pb::ServerReflectionResponse>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        if let Poll::Ready(error) = self.cut.as_mut().poll(context) {
            self.is_over = true;
            return Poll::Ready(Some(Err(error.into())));
        }
        let question = ready!(pin!(self.questions.next()).poll(context));
        self.is_over = !matches!(question, Ok(Some(_)));
        Poll::Ready(match question {
            Ok(Some(question)) => Some(Ok(ProstResponse(answer(question)))),
            Ok(None) => None,
            Err(status) => Some(Err(status)),
        })
    }
}

fn answer(question: pb::ServerReflectionRequest) -> pb::ServerReflectionResponse {
    let found = match &question.message_request {
        Some(MessageRequest::FileByFilename(name)) => files_with(|file| file.name == name),
        Some(MessageRequest::FileContainingSymbol(symbol)) => {
            files_with(|file| file.symbols.contains(&symbol.as_str()))
        }
        Some(MessageRequest::ListServices(_)) => Some(services()),
        // proto3 has no extensions.
        Some(MessageRequest::FileContainingExtension(_) | MessageRequest::AllExtensionNumbersOfType(_)) => {
            None
        }
        None => Some(refusal(Code::InvalidArgument, "the reflection request is empty")),
    };
    pb::ServerReflectionResponse {
        valid_host: question.host.clone(),
        original_request: Some(question),
        message_response: Some(found.unwrap_or_else(|| refusal(Code::NotFound, "not found"))),
    }
}

fn refusal(code: Code, text: &str) -> MessageResponse {
    MessageResponse::ErrorResponse(pb::ErrorResponse {
        error_code: code as i32,
        error_message: text.to_owned(),
    })
}

fn services() -> MessageResponse {
    let names = FILES.iter().flat_map(|file| file.services);
    let service = names.map(|name| pb::ServiceResponse {
        name: (*name).to_owned(),
    });
    MessageResponse::ListServicesResponse(pb::ListServiceResponse {
        service: service.collect(),
    })
}

/// Returns the matching file, followed by its dependencies.
fn files_with(is_wanted: impl Fn(&ProtoFile) -> bool) -> Option<MessageResponse> {
    let mut files = vec![FILES.iter().find(|file| is_wanted(file))?];
    let mut at = 0;
    while at < files.len() {
        for needed in files[at].imports {
            let is_there = files.iter().any(|file| file.name == *needed);
            if !is_there {
                files.extend(FILES.iter().find(|file| file.name == *needed));
            }
        }
        at += 1;
    }
    let bytes = files.iter().map(|file| Bytes::from_static(file.bytes));
    Some(MessageResponse::FileDescriptorResponse(
        pb::FileDescriptorResponse {
            file_descriptor_proto: bytes.collect(),
        },
    ))
}
