//! Who calls. The password is an access token, and `Authenticate` hands it back as the token for further calls.

use std::time::Duration;

use axum::{
    extract::{self, State},
    middleware::Next,
};
use dolomedes_raft::cluster::META;
use futures_util::FutureExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use super::{
    Etcd, errors,
    wire::{AuthenticateRequest, AuthenticateResponse, auth_server::Auth},
};
use crate::api::{Answer, Api, Denial, Role};

const LOGIN: &str = "/etcdserverpb.Auth/Authenticate";
/// How often a stream's token is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type Replies<T> = ReceiverStream<Result<T, Status>>;

/// What [`check`] has found.
#[derive(Clone)]
struct Credentials {
    token: String,
    role: Role,
}

#[derive(Clone)]
pub(super) struct Caller {
    /// `None` in an insecure cluster.
    credentials: Option<Credentials>,
    /// Whether it wants an error at once if there is no leader.
    requires_leader: bool,
}

impl Caller {
    pub(super) fn of<T>(request: Request<T>) -> (Self, T) {
        let (metadata, mut extensions, message) = request.into_parts();
        (
            Self { credentials: extensions.remove(), requires_leader: metadata.contains_key("hasleader") },
            message,
        )
    }

    pub(super) fn may(&self, writes: bool) -> Result<(), Status> {
        let role = self.credentials.as_ref().map_or(Role::Admin, |credentials| credentials.role);
        if role.includes(Role::Coordinate) || role == Role::Read && !writes {
            Ok(())
        } else {
            Err(errors::denied())
        }
    }

    pub(super) fn check_leader(&self, api: &Api) -> Result<(), Status> {
        if self.requires_leader && api.node.known_leader(META).now_or_never().is_none() {
            return Err(errors::no_leader());
        }
        Ok(())
    }

    /// The error for its stream when this node is cut off.
    pub(super) fn cut_off(&self) -> Status {
        if self.requires_leader { errors::no_leader() } else { errors::cut_off() }
    }
}

impl Etcd {
    /// Returns when a long call must end, because its token is revoked or the node stops.
    pub(super) async fn interrupted(&self, caller: &Caller) -> Status {
        let revoked = async {
            let Some(Credentials { token, .. }) = &caller.credentials else {
                return std::future::pending().await;
            };
            while !matches!(self.0.api.role(token).await, Err(Denial::Invalid(_))) {
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
        };
        match self.0.stopping.run_until_cancelled(revoked).await {
            Some(()) => errors::bad_token(),
            None => errors::stopped(),
        }
    }

    /// Runs `work`, which sends the replies, until it ends, is interrupted or has lost its caller.
    pub(super) fn stream<T: Send + 'static, F>(
        &self,
        caller: Caller,
        work: impl FnOnce(Self, Caller, mpsc::Sender<Result<T, Status>>) -> F,
    ) -> Answer<Replies<T>>
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        caller.may(false)?;
        let ((sender, receiver), this) = (mpsc::channel(1), self.clone());
        let work = work(self.clone(), caller.clone(), sender.clone());
        tokio::spawn(async move {
            let ended = tokio::select! {
                ended = work => ended,
                status = this.interrupted(&caller) => Err(status),
                () = sender.closed() => Ok(()),
            };
            if let Err(status) = ended {
                let _ = sender.send(Err(status)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn role(&self, token: &str, invalid: fn() -> Status) -> Result<Role, Status> {
        self.0.api.role(token).await.map_err(|denial| match denial {
            Denial::Invalid(_) => invalid(),
            Denial::Unavailable(_) => errors::timed_out(),
        })
    }
}

/// The port's middleware. It admits a call before its body is read.
pub(super) async fn check(
    State(etcd): State<Etcd>,
    mut request: extract::Request,
    next: Next,
) -> axum::response::Response {
    let uri = request.uri().clone();
    if etcd.0.api.is_secure() && uri.path() != LOGIN {
        let token = request.headers().get("token").or(request.headers().get("authorization"));
        let Some(token) = token.and_then(|token| token.to_str().ok()) else {
            return errors::no_token().into_http();
        };
        let token = token.trim_start_matches("Bearer ").to_owned();
        match etcd.role(&token, errors::bad_token).await {
            Ok(role) => _ = request.extensions_mut().insert(Credentials { token, role }),
            Err(status) => return status.into_http(),
        }
    }

    let response = next.run(request).await;
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() == Code::Unimplemented => errors::unimplemented(uri.path()).into_http(),
        _ => response,
    }
}

#[tonic::async_trait]
impl Auth for Etcd {
    async fn authenticate(&self, request: Request<AuthenticateRequest>) -> Answer<AuthenticateResponse> {
        let password = request.get_ref().password.trim();
        self.role(password, errors::bad_password).await?;
        // A client sends it in a header, where not every password of an insecure cluster could stand.
        let token = if self.0.api.is_secure() { password } else { "insecure" };
        Ok(Response::new(AuthenticateResponse { header: self.header(0), token: token.to_owned() }))
    }
}
