//! Fails API calls while the disk is stalled, so that clients try another member. Their connection alone would look
//! healthy.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::Body,
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use tokio::sync::watch;
use tonic::{
    Status,
    codegen::{Body as HttpBody, StdError},
};

const HANGS: &str = "this node's disk is stalled; try another member";

type Hung = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Returns once the disk is stalled.
async fn hung(mut hangs: watch::Receiver<bool>) {
    if hangs.wait_for(|hangs| *hangs).await.is_err() {
        // The node is shutting down, which ends the call anyway.
        std::future::pending().await
    }
}

/// Middleware that fails a call once `hangs` says that the disk is stalled.
pub(super) async fn guard(
    State(hangs): State<watch::Receiver<bool>>,
    request: Request,
    next: Next,
) -> Response {
    if *hangs.borrow() {
        return Status::unavailable(HANGS).into_http();
    }

    let mut hung: Hung = Box::pin(hung(hangs));
    tokio::select! {
        biased;
        answer = next.run(request) => answer.map(|body| Body::new(GuardedBody { body, hung: Some(hung) })),
        // The call may still take effect.
        () = &mut hung => Status::unknown(HANGS).into_http(),
    }
}

/// A response body, possibly a long-lived stream, that ends when the disk stalls.
struct GuardedBody<R> {
    body: R,
    /// `None` once a stall has ended the body.
    hung: Option<Hung>,
}

impl<R> HttpBody for GuardedBody<R>
where
    R: HttpBody<Data = Bytes> + Unpin,
    R::Error: Into<StdError>,
{
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let answer = &mut *self;
        let Some(hung) = &mut answer.hung else { return Poll::Ready(None) };
        if let Poll::Ready(frame) = Pin::new(&mut answer.body).poll_frame(cx) {
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        if hung.as_mut().poll(cx).is_pending() {
            return Poll::Pending;
        }
        answer.hung = None;
        let mut trailers = HeaderMap::new();
        let told = Status::unavailable(HANGS).add_header(&mut trailers);
        Poll::Ready(Some(told.map(|()| Frame::trailers(trailers)).map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.hung.is_none() || self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::{BodyExt as _, StreamBody};

    use super::*;

    /// A stream that stays pending after its first message.
    fn silent() -> impl HttpBody<Data = Bytes, Error = Infallible> + Unpin {
        let first = Ok(Frame::data(Bytes::from_static(b"first")));
        StreamBody::new(futures_util::StreamExt::chain(
            futures_util::stream::iter([first]),
            futures_util::stream::pending(),
        ))
    }

    #[tokio::test]
    async fn a_stalled_disk_ends_a_stream_with_a_retryable_status() {
        let (tell, hangs) = watch::channel(false);
        let mut answer = GuardedBody { body: silent(), hung: Some(Box::pin(hung(hangs))) };
        assert_eq!(answer.frame().await.unwrap().unwrap().into_data().unwrap(), "first");
        tell.send_replace(true);
        let trailers = answer.frame().await.unwrap().unwrap().into_trailers().unwrap();
        let status = Status::from_header_map(&trailers).unwrap();
        assert_eq!((status.code(), status.message()), (tonic::Code::Unavailable, HANGS));
        assert!(answer.frame().await.is_none() && answer.is_end_stream());
    }
}
