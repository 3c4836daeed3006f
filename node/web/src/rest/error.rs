//! The API's error replies, and request bodies that fail with them.

use std::{fmt::Display, time::Duration};

use axum::{
    Json,
    extract::{FromRequest, FromRequestParts, Path, Request},
    response::{IntoResponse, Response},
};
use dolomedes_crawl::crawl::failure_kind;
use dolomedes_fetch::FailureKind;
use http::{HeaderValue, StatusCode, header, request::Parts};
use schemars::JsonSchema;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use tonic::{Code, Status};

use super::{BODY_TIMEOUT, MAX_BODY_BYTES};

#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct Error {
    pub status: StatusCode,
    pub text: String,
    retry_after: Option<Duration>,
    /// Why the site has not responded, if that is the cause.
    pub failure: Option<FailureKind>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Error")]
pub(super) struct ErrorReply {
    #[schemars(extend("const" = false))]
    success: bool,
    error: String,
}

impl Error {
    pub(super) fn new(status: StatusCode, text: impl Display) -> Self {
        Self { status, text: format!("{text:#}"), retry_after: None, failure: None }
    }

    pub(super) fn bad(text: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// A page that cannot be fetched. Clients repeat a request after 502, and take 500 for a fault of ours.
    pub(super) fn of_site(error: &anyhow::Error) -> Self {
        Self { failure: failure_kind(error), ..Self::new(StatusCode::FAILED_DEPENDENCY, error) }
    }

    pub(super) fn conflict(text: impl Display) -> Self {
        Self::new(StatusCode::CONFLICT, text)
    }

    /// A failure that may pass.
    pub(super) fn unavailable(cause: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, format!("{cause}; try again later"))
    }

    pub(super) fn busy(text: impl Display, retry_after: Duration) -> Self {
        Self { retry_after: Some(retry_after), ..Self::new(StatusCode::TOO_MANY_REQUESTS, text) }
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::FailedPrecondition => StatusCode::CONFLICT,
            Code::InvalidArgument => StatusCode::BAD_REQUEST,
            Code::ResourceExhausted => return Self::busy(status.message(), Duration::ZERO),
            Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(code, status.message())
    }
}

/// A failed call keeps its status. Anything else is a conflict with the job's state.
impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Self {
        error.downcast().unwrap_or_else(|error| Self::new(StatusCode::CONFLICT, error))
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let mut response =
            (self.status, Json(ErrorReply { success: false, error: self.text })).into_response();
        let headers = response.headers_mut();
        headers.extend(
            self.retry_after.map(|wait| (header::RETRY_AFTER, HeaderValue::from(wait.as_secs() + 1))),
        );
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

/// A body that is a JSON object. A web page cannot send that type without a preflight, which is never granted.
pub(super) struct Body(pub Map<String, Value>);

impl<S: Send + Sync> FromRequest<S> for Body {
    type Rejection = Error;

    async fn from_request(request: Request, state: &S) -> Result<Self, Error> {
        let read = tokio::time::timeout(BODY_TIMEOUT, Json::<Value>::from_request(request, state)).await;
        match read.map_err(|_| {
            Error::new(StatusCode::REQUEST_TIMEOUT, "the request's body did not arrive in time")
        })? {
            Ok(Json(Value::Object(members))) => Ok(Self(members)),
            Ok(_) => Err(Error::bad("the body must be a JSON object")),
            Err(refusal) if refusal.status() == StatusCode::PAYLOAD_TOO_LARGE => Err(Error::new(
                refusal.status(),
                format!("the body is over {} MiB; split the request", MAX_BODY_BYTES >> 20),
            )),
            Err(refusal) => Err(Error::new(refusal.status(), refusal.body_text())),
        }
    }
}

/// The name or id of a job in a path.
pub(super) struct Name(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Name {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        Ok(Self(Path::from_request_parts(parts, state).await.map_err(Error::bad)?.0))
    }
}

/// A query string that fails with our error reply.
pub(super) struct Query<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        Ok(Self(axum::extract::Query::try_from_uri(&parts.uri).map_err(Error::bad)?.0))
    }
}
