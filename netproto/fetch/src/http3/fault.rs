//! Maps the errors of `quinn` and `h3` to failure kinds. Pure.

use h3::error::{Code, ConnectionError as H3Error, StreamError};
use quinn::{ConnectionError, TransportErrorCode};

use super::frames::Violation;
use crate::{failure::FailureKind as Kind, tls_message};

/// Maximum characters of an error message, parts of which come from the server.
const MAX_MESSAGE: usize = 1000;

/// Why an attempt has no response.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) message: String,
    pub(super) cause: Cause,
}

/// Decides whether a request is sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The server declined the request without processing it: GOAWAY, rejected 0-RTT data, status 425.
    Declined,
    /// The connection was closed in good order, or the server has forgotten it.
    Stale,
    Other,
}

impl Fault {
    pub(super) fn new(kind: Kind, message: impl ToString) -> Self {
        let message = message.to_string().chars().filter(|c| !c.is_control()).take(MAX_MESSAGE).collect();
        Self { kind, message, cause: Cause::Other }
    }

    pub(super) fn because(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }

    pub(super) fn declined(message: &str) -> Self {
        Self::new(Kind::Reset, message).because(Cause::Declined)
    }

    pub(super) fn no_answer() -> Self {
        Self::new(Kind::ConnectTimeout, "no answer over QUIC: the host has no HTTP/3, or UDP is blocked")
    }

    pub(super) fn of_handshake(error: &ConnectionError) -> Self {
        match error {
            ConnectionError::TimedOut => Self::no_answer(),
            _ => Self::of_tls(error).unwrap_or_else(|| Self::new(Kind::Connect, error)),
        }
    }

    fn of_tls(error: &ConnectionError) -> Option<Self> {
        // RFC 9001 4.8
        let alert = |code: TransportErrorCode| u8::try_from(u64::from(code).checked_sub(0x100)?).ok();
        let message = match error {
            ConnectionError::TransportError(own) => alert(own.code).map(|_| own.reason.clone())?,
            ConnectionError::ConnectionClosed(close) => {
                tls_message::explain(&rustls::Error::AlertReceived(alert(close.error_code)?.into()))
            }
            _ => return None,
        };
        Some(Self::new(Kind::Tls, message))
    }

    /// For an established connection.
    pub(super) fn of_close(error: &ConnectionError) -> Self {
        let lost = |kind| Self::new(kind, format!("the QUIC connection ended: {error}"));
        // The server verifies a client certificate after the client has completed its handshake.
        Self::of_tls(error).unwrap_or_else(|| match error {
            ConnectionError::ApplicationClosed(close)
                if [0, Code::H3_NO_ERROR.value()].contains(&close.error_code.into_inner()) =>
            {
                lost(Kind::Reset).because(Cause::Stale)
            }
            ConnectionError::Reset => lost(Kind::Reset).because(Cause::Stale),
            ConnectionError::TransportError(_) => lost(Kind::Protocol),
            _ => lost(Kind::Reset),
        })
    }

    /// `closed` says why the connection ended, if it has.
    pub(super) fn of_stream(error: &StreamError, closed: Option<Self>) -> Self {
        match error {
            StreamError::RemoteClosing => Self::declined("the server is closing the connection (GOAWAY)"),
            StreamError::RemoteTerminate { code } if *code == Code::H3_REQUEST_REJECTED => {
                Self::declined("the server rejected the request (H3_REQUEST_REJECTED)")
            }
            StreamError::RemoteTerminate { code } => {
                Self::new(Kind::Reset, format!("the server reset the stream ({code})"))
            }
            StreamError::HeaderTooBig { .. } => Self::new(Kind::HeaderTooLarge, Violation::HeadTooLarge),
            StreamError::Undefined(inner) => match inner.downcast_ref() {
                Some(Violation::HeadTooLarge) => Self::new(Kind::HeaderTooLarge, inner),
                Some(Violation::Flood | Violation::Unexpected(_)) => Self::new(Kind::Protocol, inner),
                Some(Violation::Truncated) | None => Self::new(Kind::Reset, inner),
            },
            StreamError::ConnectionError(H3Error::Remote(_) | H3Error::Timeout) => {
                closed.unwrap_or_else(|| Self::new(Kind::Reset, error))
            }
            _ => Self::new(Kind::Protocol, error),
        }
    }
}
