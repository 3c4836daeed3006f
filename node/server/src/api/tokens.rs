//! Token management, and authentication of nodes that join a secure cluster.

use dolomedes_netproto::{
    peer::identity::{check_proof, node_uuid},
    wire::{
        self,
        v1::{self, AccessRole},
    },
};
use dolomedes_raft::{
    command::{Command, TokenHash, TokenKind},
    group::Group,
    machine::read::TokenInfo,
};
use tonic::Status;

use super::{Role, read, submit};
use crate::keys::Authority;

/// Verifies a joining node's credentials and returns the hash of its join token, on which the state machine
/// makes the final decision. Runs on the leader of group 0.
pub(super) async fn check_enrolment(
    group: &Group,
    authority: &Authority,
    request: &v1::EnrolRequest,
    uuid: u128,
) -> Result<TokenHash, Status> {
    if request.token.is_empty() {
        return Err(Status::unauthenticated(
            "a join token is required; create one with `dolomedes cluster token create --join` and pass it \
             with --token",
        ));
    }
    let token: wire::Token = request
        .token
        .parse()
        .map_err(|error: wire::TokenError| Status::invalid_argument(error.to_string()))?;
    if token.kind() != wire::TokenKind::Join {
        return Err(Status::invalid_argument(
            "this is an access token, but joining needs a join token; create one with `dolomedes cluster \
             token create --join`",
        ));
    }
    if !authority.knows(token.ca()) {
        return Err(Status::permission_denied(
            "the join token belongs to another cluster; check --join and --token",
        ));
    }
    check_proof(&request.public_key, token.ca(), &request.address, &request.proof)
        .map_err(|error| Status::permission_denied(error.to_string()))?;
    if node_uuid(&request.public_key) != uuid {
        return Err(Status::invalid_argument("the node's id does not match its public key"));
    }
    let hash = token.hash();
    let (known, found) =
        read(group, move |state| Ok((state.node_by_uuid(uuid)?.is_some(), state.token(&hash)?))).await?;
    let good = found.is_some_and(|found| {
        found.kind == TokenKind::Join && found.expires_at.is_none_or(|end| end > group.now())
    });
    // An enrolled node that proves its identity gets its number again, even if the token is no longer valid.
    // Other requests with an invalid token never reach the log.
    if !known && !good {
        return Err(super::refused(&dolomedes_raft::command::Refusal::BadToken));
    }
    // Checked before a use of the token is consumed.
    super::authority::require_issuer(group, authority).await?;
    Ok(hash)
}

/// The tokens that have not expired.
pub(super) async fn valid(group: &Group) -> Result<Vec<TokenInfo>, Status> {
    let mut tokens = read(group, |state| state.tokens()).await?;
    let now = group.now();
    tokens.retain(|token| token.expires_at.is_none_or(|end| end > now));
    Ok(tokens)
}

pub(super) async fn create(
    group: Group,
    request: v1::CreateTokenRequest,
    role: Role,
) -> Result<v1::CreateTokenReply, Status> {
    let kind = match request.kind() {
        v1::TokenKind::Join => TokenKind::Join,
        v1::TokenKind::Access => TokenKind::Access,
        v1::TokenKind::Unspecified => return Err(Status::invalid_argument("kind is missing")),
    };
    let hash = hash(&request.hash)?;
    let command = Command::MakeToken {
        hash: role.key(hash),
        kind,
        label: request.label,
        ttl_ms: Some(request.ttl_ms).filter(|ttl| *ttl > 0),
        uses: Some(request.uses).filter(|uses| *uses > 0),
    };
    submit(&group, command, None).await?;
    remove(&group, hash, Some(role.key(hash))).await?;
    Ok(v1::CreateTokenReply {})
}

pub(super) async fn create_with_role(
    group: Group,
    request: v1::CreateRoleTokenRequest,
) -> Result<v1::CreateTokenReply, Status> {
    let role = Role::from_wire(request.role()).ok_or_else(|| {
        Status::invalid_argument("role must be a value of AccessRole other than UNSPECIFIED")
    })?;
    let token = request.token.filter(|token| token.kind() == v1::TokenKind::Access);
    create(group, token.ok_or_else(|| Status::invalid_argument("token.kind must be ACCESS"))?, role).await
}

/// Removes a token under every role, except for the key `keep`.
async fn remove(group: &Group, hash: TokenHash, keep: Option<TokenHash>) -> Result<(), Status> {
    for role in Role::ALL.into_iter().rev() {
        let key = role.key(hash);
        if Some(key) != keep && read(group, move |state| state.token(&key)).await?.is_some() {
            submit(group, Command::RevokeToken { hash: key }, None).await?;
        }
    }
    Ok(())
}

pub(super) async fn list(group: Group) -> Result<v1::ListTokensReply, Status> {
    let (good, now) = (valid(&group).await?, group.now());
    let tokens = good.into_iter().map(|token| v1::TokenInfo {
        hash: token.hash.to_vec().into(),
        kind: match token.kind {
            TokenKind::Join => v1::TokenKind::Join,
            TokenKind::Access => v1::TokenKind::Access,
        } as i32,
        label: token.label,
        age_ms: now.saturating_sub(token.made_at),
        left_ms: token.expires_at.map(|end| end.saturating_sub(now)),
        uses_left: token.uses_left,
        role: match token.kind {
            TokenKind::Join => v1::AccessRole::Unspecified,
            TokenKind::Access => Role::of_key(token.hash).to_wire(),
        } as i32,
    });
    Ok(v1::ListTokensReply { tokens: tokens.collect() })
}

pub(super) async fn revoke(
    group: Group,
    request: v1::RevokeTokenRequest,
) -> Result<v1::RevokeTokenReply, Status> {
    remove(&group, hash(&request.hash)?, None).await?;
    Ok(v1::RevokeTokenReply {})
}

fn hash(bytes: &[u8]) -> Result<TokenHash, Status> {
    bytes.try_into().map_err(|_| Status::invalid_argument("the token hash must be 32 bytes long"))
}

impl Role {
    /// The role in the API.
    pub fn to_wire(self) -> AccessRole {
        match self {
            Self::Produce => AccessRole::Produce,
            Self::Consume => AccessRole::Consume,
            Self::Coordinate => AccessRole::Coordinate,
            Self::Read => AccessRole::Read,
            Self::Write => AccessRole::Write,
            Self::Admin => AccessRole::Admin,
        }
    }

    /// The role that an API value names, if any.
    pub fn from_wire(role: AccessRole) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.to_wire() == role)
    }
}
