//! Authenticates API calls in a secure cluster: nodes by certificate, clients by access token. Every path that is not
//! listed as open needs credentials. Tokens are looked up on the leader of group 0 and cached for a second, so
//! revocation is prompt and most calls need no extra round trip.

use std::{collections::HashMap, sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use dolomedes_netproto::{
    peer::{Member, PeerConnection, identity::Fingerprint},
    wire::{CALLING_NODE, Token, TokenKind},
};
use dolomedes_raft::{
    cluster::{ClusterNode, META},
    command,
};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};
use tonic::Status;

use super::{FORWARDED, LEADER_TIMEOUT, Role, failed};
use crate::keys::Authority;

/// Paths that reveal nothing or check their own credentials. A trailing slash matches a whole service.
const OPEN: [&str; 4] = [
    "/grpc.health.v1.Health/",
    "/grpc.reflection.v1.ServerReflection/",
    "/grpc.reflection.v1alpha.ServerReflection/",
    "/dolomedes.v1.Cluster/Enrol",
];
const REMOVE_NODE: &str = "/dolomedes.v1.Cluster/RemoveNode";
/// The reply to a removed node that calls [`REMOVE_NODE`]. Workers of earlier releases match this text, so it must not change.
const CALLER_REMOVED: &str = "the calling node was removed from the cluster; use an access token";
/// How long a cached token is accepted without revalidation.
const FRESH: Duration = Duration::from_secs(1);
/// How long a call waits for the revalidation of a cached token. A later result applies to later calls.
const REVALIDATION_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a cached token is accepted while the leader is unreachable: about long enough to notice a lost quorum.
const STALE: Duration = Duration::from_secs(60);
/// The cache can hold all of a cluster's tokens.
const MAX_KNOWN: usize = dolomedes_raft::machine::limits::TOKENS as usize;
/// Concurrent lookups of unknown tokens; further ones wait. Revalidations have a separate limit of the same size.
const MAX_FORWARDED_REQUESTS: usize = 16;

/// Checks credentials and caches tokens.
pub(super) struct Authenticator {
    node: Arc<ClusterNode>,
    authority: Arc<Authority>,
    /// The paths that need less than the admin role.
    roles: HashMap<String, Role>,
    known: Mutex<HashMap<[u8; 32], CachedToken>>,
    lookups: Semaphore,
    confirmations: Arc<Semaphore>,
}

#[derive(Clone, Copy)]
struct CachedToken {
    role: Role,
    confirmed: Instant,
    /// When the last lookup started.
    asked: Instant,
    /// A lookup is in flight, so no other is needed.
    asking: bool,
}

/// The state of a token in the cache.
#[derive(PartialEq, Eq)]
enum TokenLookup {
    Fresh(Role),
    Stale(Role),
    Missing,
}

/// The path and credentials of a call.
struct Caller {
    path: String,
    authorization: Option<String>,
    node: Option<String>,
    forwarded: bool,
    connection: Option<PeerConnection>,
}

impl Authenticator {
    pub(super) fn new(
        node: Arc<ClusterNode>,
        authority: Arc<Authority>,
        roles: HashMap<String, Role>,
    ) -> Self {
        Self {
            node,
            authority,
            roles,
            known: Mutex::default(),
            lookups: Semaphore::new(MAX_FORWARDED_REQUESTS),
            confirmations: Arc::new(Semaphore::new(MAX_FORWARDED_REQUESTS)),
        }
    }

    /// Authenticates and authorizes a call. Returns the caller's role, unless the path is open.
    async fn admit(self: &Arc<Self>, caller: Caller) -> Result<Option<Role>, Status> {
        if is_open(&caller.path) {
            return Ok(None);
        }
        if let Some(node) = &caller.node {
            return self.admit_node(node, &caller).map(|()| Some(Role::Admin));
        }
        let authorization = caller.authorization.ok_or_else(|| {
            Status::unauthenticated(
                "this call needs an access token (`authorization: Bearer …`); `dolomedes cluster token create` creates one",
            )
        })?;
        let role = self.admit_token(&token(&authorization, |ca| self.authority.knows(ca))?).await?;
        let required = self.roles.get(&caller.path).copied().unwrap_or(Role::Admin);
        if role < required {
            return Err(Status::permission_denied(format!(
                "this call needs the {0} role, but the token has the {1} role; an administrator can create one with \
                 `dolomedes cluster token create --role {0}`",
                required.name(),
                role.name()
            )));
        }
        Ok(Some(role))
    }

    fn admit_node(&self, node: &str, caller: &Caller) -> Result<(), Status> {
        let number =
            node.parse().map_err(|_| Status::unauthenticated("the calling node's number is invalid"))?;
        let connection = caller.connection.as_ref().ok_or_else(|| {
            Status::unauthenticated("the server attached no connection info to the request")
        })?;
        let member = Member { cluster: self.node.cluster(), node: number };
        connection.is_of(member).map_err(Status::unauthenticated)?;
        self.node.admits(number).map_err(|reason| {
            if caller.path == REMOVE_NODE && !caller.forwarded {
                return Status::permission_denied(CALLER_REMOVED);
            }
            // The node may be forwarding for a client, which should try another member.
            Status::unavailable(reason)
        })
    }

    async fn admit_token(self: &Arc<Self>, token: &Token) -> Result<Role, Status> {
        let hash = token.hash();
        match self.check_cache(hash) {
            TokenLookup::Fresh(role) => return Ok(role),
            TokenLookup::Stale(role) => return self.confirm(hash, role).await,
            TokenLookup::Missing => {}
        }
        // Limited, so that invalid tokens cannot overload the leader.
        let turn = tokio::time::timeout(self.node.extend(LEADER_TIMEOUT), self.lookups.acquire()).await;
        let _turn = turn
            .map_err(|_| Status::resource_exhausted("too many token lookups are in progress; try again"))?;
        // Another call may have looked it up meanwhile.
        if let TokenLookup::Fresh(role) = self.check_cache(hash) {
            return Ok(role);
        }
        self.validate(hash, false).await
    }

    /// Revalidates a cached token, which stays valid unless the leader rejects it.
    async fn confirm(self: &Arc<Self>, hash: [u8; 32], role: Role) -> Result<Role, Status> {
        let Ok(turn) = self.confirmations.clone().try_acquire_owned() else { return Ok(role) };
        self.known.lock().entry(hash).and_modify(|known| known.asking = true);
        let gate = self.clone();
        let asking = tokio::spawn(async move {
            let result = gate.validate(hash, true).await;
            gate.known.lock().entry(hash).and_modify(|known| known.asking = false);
            drop(turn);
            result
        });
        match tokio::time::timeout(self.node.extend(REVALIDATION_TIMEOUT), asking).await {
            Ok(Ok(Err(status))) if status.code() == tonic::Code::Unauthenticated => Err(status),
            Ok(Ok(Ok(current))) => Ok(current),
            // The leader is unreachable or slow.
            _ => Ok(role),
        }
    }

    /// Looks a token up and caches the result. A `known` token that was evicted meanwhile is not added again, because
    /// that rejection is newer.
    async fn validate(&self, hash: [u8; 32], known: bool) -> Result<Role, Status> {
        if let Some(role) = self.fetch_role(hash).await? {
            if !known || self.known.lock().contains_key(&hash) {
                self.cache(hash, role);
            }
            return Ok(role);
        }
        self.known.lock().remove(&hash);
        Err(refused())
    }

    /// Checks the cache. Only one caller per [`FRESH`] period is asked to revalidate.
    fn check_cache(&self, hash: [u8; 32]) -> TokenLookup {
        let now = Instant::now();
        let mut known = self.known.lock();
        let Some(found) = known.get_mut(&hash).filter(|found| now - found.confirmed < STALE) else {
            return TokenLookup::Missing;
        };
        if found.asking || now - found.asked < FRESH {
            return TokenLookup::Fresh(found.role);
        }
        found.asked = now;
        TokenLookup::Stale(found.role)
    }

    /// The role of the token, if it is a valid access token.
    async fn fetch_role(&self, hash: [u8; 32]) -> Result<Option<Role>, Status> {
        tokio::time::timeout(self.node.extend(LEADER_TIMEOUT), self.node.known_leader(META))
            .await
            .map_err(|_| Status::unavailable("cannot verify the token: group 0 has no leader"))?;
        let lookups = Role::ALL.map(|role| self.node.token(role.key(hash)));
        let found =
            futures_util::future::try_join_all(lookups).await.map_err(|error| match failed(error) {
                // A read is safe to retry.
                status if status.code() == tonic::Code::Unknown => Status::unavailable(status.message()),
                status => status,
            })?;
        let access = found.into_iter().flatten().find(|found| found.kind == command::TokenKind::Access);
        Ok(access.map(|found| Role::of_key(found.hash)))
    }

    fn cache(&self, hash: [u8; 32], role: Role) {
        let now = Instant::now();
        let mut known = self.known.lock();
        if known.len() >= MAX_KNOWN {
            known.retain(|_, known| now - known.confirmed < FRESH);
        }
        if known.len() < MAX_KNOWN {
            known.insert(hash, CachedToken { role, confirmed: now, asked: now, asking: false });
        }
    }
}

fn is_open(path: &str) -> bool {
    OPEN.iter().any(|open| if open.ends_with('/') { path.starts_with(open) } else { path == *open })
}

fn refused() -> Status {
    Status::unauthenticated(
        "the access token is not known: it was revoked or has expired; create one with `dolomedes cluster token create`",
    )
}

/// Parses an `authorization` header into an access token for this cluster.
fn token(authorization: &str, is_own: impl Fn(&Fingerprint) -> bool) -> Result<Token, Status> {
    let (scheme, text) = authorization.split_once(' ').unwrap_or((authorization, ""));
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(Status::unauthenticated("`authorization` must be `Bearer` and an access token"));
    }
    let token: Token = text
        .parse()
        .map_err(|error: dolomedes_netproto::wire::TokenError| Status::unauthenticated(error.to_string()))?;
    if token.kind() != TokenKind::Access {
        return Err(Status::unauthenticated("this is a join token; calls need an access token"));
    }
    if !is_own(token.ca()) {
        return Err(Status::unauthenticated("the access token belongs to another cluster"));
    }
    Ok(token)
}

/// Middleware that admits a call, and adds the caller's role to it.
pub(super) async fn check(
    State(gate): State<Arc<Authenticator>>,
    mut request: Request,
    next: Next,
) -> Response {
    let headers = request.headers();
    // A non-ASCII value is invalid either way.
    let header = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default().to_owned());
    let caller = Caller {
        path: request.uri().path().to_owned(),
        authorization: header("authorization"),
        node: header(CALLING_NODE),
        forwarded: headers.contains_key(FORWARDED),
        connection: request.extensions().get::<PeerConnection>().cloned(),
    };

    match gate.admit(caller).await {
        Ok(Some(role)) => _ = request.extensions_mut().insert(role),
        Ok(None) => {}
        Err(status) => return status.into_http(),
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_paths_need_credentials() {
        for open in [
            "/grpc.health.v1.Health/Check",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
            "/dolomedes.v1.Cluster/Enrol",
        ] {
            assert!(is_open(open), "{open}");
        }
        for closed in [
            "",
            "/",
            "/dolomedes.v1.Cluster/EnrolAll",
            "/dolomedes.v1.Cluster/Status",
            "/dolomedes.v1.Queues/Put",
            "//grpc.health.v1.Health/Check",
            "/grpc.health.v1.HealthMore/Check",
        ] {
            assert!(!is_open(closed), "{closed}");
        }
    }

    #[test]
    fn only_access_tokens_of_the_cluster_pass() {
        let access = Token::draw(TokenKind::Access, [7; 32]).unwrap();
        let join = Token::draw(TokenKind::Join, [7; 32]).unwrap().reveal();
        let foreign = Token::draw(TokenKind::Access, [8; 32]).unwrap().reveal();
        let text = access.reveal();
        for scheme in ["Bearer", "bearer", "BEARER"] {
            assert_eq!(token(&format!("{scheme} {text}"), |ca| *ca == [7; 32]).unwrap(), access);
        }
        for (header, says) in [
            (text.clone(), "`Bearer`"),
            (format!("Basic {text}"), "`Bearer`"),
            (String::new(), "`Bearer`"),
            ("Bearer".to_owned(), "begins with"),
            (format!("Bearer {}", &text[..50]), "damaged"),
            (format!("Bearer {join}"), "join token"),
            (format!("Bearer {foreign}"), "another cluster"),
        ] {
            let status = token(&header, |ca| *ca == [7; 32]).unwrap_err();
            assert_eq!(status.code(), tonic::Code::Unauthenticated);
            assert!(status.message().contains(says) && !status.message().contains(&text), "{status:?}");
        }
    }
}
