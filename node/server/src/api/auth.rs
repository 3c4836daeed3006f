//! Authenticates API calls in a secure cluster: nodes by certificate, clients by access token. Every path that is not
//! listed as open needs credentials.

use std::{collections::HashMap, sync::Arc};

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use dolomedes_netproto::{
    peer::{Member, PeerConnection},
    wire::CALLING_NODE,
};
use dolomedes_raft::cluster::ClusterNode;
use tonic::Status;

use super::{FORWARDED, Role};
use crate::service::Tokens;

/// Paths that reveal nothing or check their own credentials. A trailing slash matches a whole service.
const OPEN: [&str; 4] = [
    "/grpc.health.v1.Health/",
    "/grpc.reflection.v1.ServerReflection/",
    "/grpc.reflection.v1alpha.ServerReflection/",
    "/dolomedes.v1.Cluster/Enrol",
];
const REMOVE_NODE: &str = "/dolomedes.v1.Cluster/RemoveNode";
/// The reply to a removed node that calls [`REMOVE_NODE`]. Workers match this text, so it must not change.
const CALLER_REMOVED: &str = "the calling node was removed from the cluster; use an access token";

/// Checks the credentials of calls.
pub(super) struct Authenticator {
    pub node: Arc<ClusterNode>,
    pub tokens: Arc<Tokens>,
    /// The paths that need less than the admin role.
    pub roles: HashMap<String, Vec<Role>>,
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
    /// Authenticates and authorizes a call. Returns the caller's role, unless the path is open.
    async fn admit(&self, caller: Caller) -> Result<Option<Role>, Status> {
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
        let role = self.tokens.role(bearer(&authorization)?).await?;
        let sufficient = self.roles.get(&caller.path).map_or(&[Role::Admin][..], Vec::as_slice);
        if !sufficient.iter().any(|needed| role.includes(*needed)) {
            let mut names = Vec::from_iter(sufficient.iter().map(|needed| needed.name()));
            let narrowest = names.first().copied().unwrap_or_default();
            if sufficient
                .iter()
                .all(|needed| matches!(needed, Role::Produce | Role::Consume | Role::Coordinate))
            {
                names.push(Role::Write.name());
            }
            return Err(Status::permission_denied(format!(
                "this call needs the {} role, but the token has the {} role; an administrator can create one with \
                 `dolomedes cluster token create --role {narrowest}`",
                names.join(" or "),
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
}

fn is_open(path: &str) -> bool {
    OPEN.iter().any(|open| if open.ends_with('/') { path.starts_with(open) } else { path == *open })
}

/// The token in an `authorization` header.
fn bearer(authorization: &str) -> Result<&str, Status> {
    let (scheme, token) = authorization.split_once(' ').unwrap_or((authorization, ""));
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(Status::unauthenticated("`authorization` must be `Bearer` and an access token"));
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
    fn the_scheme_must_be_bearer() {
        for (header, token) in
            [("Bearer a", Some("a")), ("bEARER a", Some("a")), ("Basic a", None), ("a", None), ("", None)]
        {
            assert_eq!(bearer(header).ok(), token, "{header}");
        }
    }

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
}
