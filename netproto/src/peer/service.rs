//! The peer service: passes requests and streams through the [`Gate`] to a [`Handler`].

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use tokio::sync::mpsc;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

use super::admission::{Admitted, Gate, Membership};
use super::bounds::{FRAME_OVERHEAD, MAX_FRAME};
use super::hello::{self, ANY_NODE, LaneKind, Member};
use super::stream::{self, End, Outgoing, StreamEnd};
use super::wire::Frame;
use super::wire::peer_server::{Peer, PeerServer};
use super::{Handler, Lane, PeerStream, STREAM_DEPTH, Security, frame, status};

/// Timeout for a stream's first frame, which states its purpose.
const OPENING_DEADLINE: Duration = Duration::from_secs(5);

/// The gRPC service `dolomedes.peer.v1.Peer`; goes into [`tonic::service::Routes`] beside others.
pub type PeerService = InterceptedService<PeerServer<PeerEndpoint>, Gate>;

/// Creates the service that passes requests for `local` to `handler`.
///
/// Every request needs a [`super::PeerConnection`] in its extensions, which [`super::serve`] adds. A removed member is
/// refused from its next request on. Its open streams continue until the handler closes them.
pub fn service(
    local: Member,
    security: &Security,
    membership: Arc<dyn Membership>,
    handler: Arc<dyn Handler>,
) -> PeerService {
    let server = PeerServer::new(PeerEndpoint { local, handler })
        .max_decoding_message_size(MAX_FRAME + FRAME_OVERHEAD);
    InterceptedService::new(server, Gate::new(local, security, membership))
}

/// The service behind the [`Gate`].
pub struct PeerEndpoint {
    local: Member,
    handler: Arc<dyn Handler>,
}

#[tonic::async_trait]
impl Peer for PeerEndpoint {
    type StreamStream = ResponseStream;

    async fn call(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let admitted = admitted(&request)?;
        let lane = match admitted.line {
            LaneKind::Control => Lane::Control,
            LaneKind::Snapshot => Lane::Snapshot,
            LaneKind::Append => return Err(status::refused("the append lane is for streams, not for calls")),
        };
        let payload = frame::open(request.into_inner()).map_err(status::unusable)?;
        let answer = self.handler.call(admitted.from, lane, payload).await;
        let answer = answer.map_err(|reason| status::refused(&reason))?;
        // Not a refusal: the request was handled.
        let answer = frame::seal(answer).map_err(|error| Status::internal(format!("the answer: {error}")))?;
        let mut response = Response::new(answer);
        if admitted.to == ANY_NODE {
            hello::name_responder(response.metadata_mut(), self.local.node);
        }
        Ok(response)
    }

    async fn stream(&self, request: Request<Streaming<Frame>>) -> Result<Response<ResponseStream>, Status> {
        let admitted = admitted(&request)?;
        if admitted.line != LaneKind::Append {
            return Err(status::refused("streams are for the append lane only"));
        }
        let mut incoming = request.into_inner();
        let opening = tokio::time::timeout(OPENING_DEADLINE, incoming.message()).await;
        let opening =
            opening.map_err(|_| status::refused("timed out waiting for the stream's first frame"))??;
        let opening =
            opening.ok_or_else(|| status::refused("the stream has ended before its first frame"))?;
        let opening = frame::open(opening).map_err(status::unusable)?;

        let closure = StreamEnd::default();
        let (sender, outgoing) = Outgoing::new(admitted.from, None, &closure);
        let (inbox, frames) = mpsc::channel(STREAM_DEPTH);
        let stream = PeerStream { sender, frames };
        self.handler.accept(admitted.from, opening, stream).map_err(|reason| status::refused(&reason))?;
        let held = admitted.clone();
        tokio::spawn(stream::pump(incoming, inbox, admitted.from, closure, End::Accepter, held));
        Ok(Response::new(ResponseStream { outgoing, _admitted: admitted }))
    }
}

/// The response half of a stream. The stream counts against its peer's limit until this is dropped too.
pub struct ResponseStream {
    outgoing: Outgoing,
    _admitted: Admitted,
}

impl Stream for ResponseStream {
    type Item = Result<Frame, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.outgoing).poll_next(cx)
    }
}

fn admitted<T>(request: &Request<T>) -> Result<Admitted, Status> {
    let admitted = request.extensions().get::<Admitted>();
    admitted.cloned().ok_or_else(|| status::refused("the request skipped the admission check"))
}
