//! One request and its response on a stream, with the checks that `h3` leaves to its caller (RFC 9114 4.1, 4.2).

use std::sync::Arc;

use bytes::{Buf, Bytes};
use h3::error::StreamError;
use http::{HeaderMap, Method, StatusCode, Uri, header, response::Parts};
use url::Position;

use super::{bounded::Stream, fault::Fault, session::Session};
use crate::{
    address_limit::AddressPermit,
    body::Cut,
    exchange::{Outgoing, Request},
    failure::FailureKind,
    read::Chunks,
};

/// Interim responses, such as 103, that may precede the final one.
const MAX_INTERIM: usize = 16;
/// Headers that HTTP/3 forbids.
const HOP_BY_HOP: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// A request in flight. Dropping it cancels the request.
pub(crate) struct Message {
    stream: h3::client::RequestStream<Stream<h3_quinn::BidiStream<Bytes>>, Bytes>,
    session: Arc<Session>,
    /// Bytes of the body that are announced and still to come.
    pub(super) remaining: Option<u64>,
    /// The method or status rules out a body.
    bodiless: bool,
    overlong: bool,
    pub(super) permit: Option<AddressPermit>,
    _in_flight: Arc<()>,
}

impl Message {
    pub(super) async fn send(session: Arc<Session>, request: &Outgoing) -> Result<Self, Fault> {
        let _in_flight = session.begin_request();
        let head = request_head(request).map_err(|error| Fault::new(FailureKind::InvalidUrl, error))?;
        let mut stream = session.sender.clone().send_request(head).await.map_err(|error| match error {
            StreamError::HeaderTooBig { max_size, .. } => Fault::new(
                FailureKind::InvalidRequest,
                format!("the server accepts only {max_size} bytes of headers"),
            ),
            _ => session.fault(&error),
        })?;
        // A server may stop reading and still respond. Any other error recurs when the response is read.
        if !request.body.is_empty() {
            let _ = stream.send_data(request.body.clone()).await;
        }
        let _ = stream.finish().await;
        let bodiless = request.method == Method::HEAD;
        Ok(Self { stream, session, remaining: None, bodiless, overlong: false, permit: None, _in_flight })
    }

    pub(super) async fn response_head(&mut self) -> Result<Parts, Fault> {
        let id = self.stream.id();
        for _ in 0..=MAX_INTERIM {
            let response = tokio::select! {
                biased;
                response = self.stream.recv_response() => response.map_err(|error| self.session.fault(&error))?,
                fault = self.session.declined(id) => return Err(fault),
            };
            let (head, ()) = response.into_parts();
            if !head.status.is_informational() {
                self.bodiless |= matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
                self.remaining = if self.bodiless { Some(0) } else { content_length(&head.headers)? };
                return Ok(head);
            }
        }
        Err(Fault::new(FailureKind::Protocol, "too many interim responses"))
    }
}

impl Chunks for Message {
    async fn next(&mut self) -> Result<Option<Bytes>, Cut> {
        if self.bodiless {
            return Ok(None);
        }
        if self.overlong {
            return Err(Cut::Framing);
        }
        let mut data = match self.stream.recv_data().await {
            Ok(Some(data)) => data,
            Ok(None) if self.remaining.is_some_and(|bytes| bytes > 0) => return Err(Cut::Incomplete),
            Ok(None) => return Ok(None),
            Err(error) if self.session.fault(&error).kind == FailureKind::Reset => {
                return Err(Cut::Incomplete);
            }
            Err(_) => return Err(Cut::Framing),
        };
        let mut length = data.remaining();
        if let Some(remaining) = &mut self.remaining {
            self.overlong = length as u64 > *remaining;
            length = length.min(usize::try_from(*remaining).unwrap_or(usize::MAX));
            *remaining -= length as u64;
        }
        Ok(Some(data.copy_to_bytes(length)))
    }
}

fn request_head(request: &Request) -> Result<http::Request<()>, http::Error> {
    let mut headers = request.headers.clone();
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
    let host = headers.remove(header::HOST);
    let authority = request.url[Position::BeforeHost..Position::AfterPort].as_bytes();
    let uri = Uri::builder()
        .scheme(http::uri::Scheme::HTTPS)
        .authority(host.as_ref().map_or(authority, |host| host.as_bytes()))
        .path_and_query(&request.url[Position::BeforePath..Position::AfterQuery]);
    let mut head = http::Request::builder().method(request.method.clone()).uri(uri.build()?).body(())?;
    *head.headers_mut() = headers;
    Ok(head)
}

/// The length may be repeated, but not contradicted (RFC 9110 8.6).
fn content_length(headers: &HeaderMap) -> Result<Option<u64>, Fault> {
    let values = headers.get_all(header::CONTENT_LENGTH).iter();
    let mut lengths = values
        .flat_map(|value| value.to_str().unwrap_or_default().split(','))
        .map(|length| length.trim().parse::<u64>().ok());
    match lengths.next() {
        None => Ok(None),
        Some(first @ Some(_)) if lengths.all(|other| other == first) => Ok(first),
        Some(_) => Err(Fault::new(FailureKind::Protocol, "the Content-Length is invalid")),
    }
}
