//! Checks access tokens. They are looked up on the leader of group 0 and cached for a second, so revocation is prompt and most
//! requests need no extra round trip.

use std::{collections::HashMap, sync::Arc, time::Duration};

use dolomedes_netproto::{
    peer::identity::Fingerprint,
    wire::{Token, TokenKind},
};
use dolomedes_raft::{
    cluster::{ClusterNode, META},
    command,
    group::SubmitError,
};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

use super::{Error, LEADER_TIMEOUT, Role};
use crate::keys::Authority;

const UNKNOWN: &str = "the access token is not known: it was revoked or has expired; create one with `dolomedes cluster token create`";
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

pub(crate) struct Tokens {
    node: Arc<ClusterNode>,
    authority: Arc<Authority>,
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

impl Tokens {
    pub(crate) fn new(node: Arc<ClusterNode>, authority: Arc<Authority>) -> Arc<Self> {
        Arc::new(Self {
            node,
            authority,
            known: Mutex::default(),
            lookups: Semaphore::new(MAX_FORWARDED_REQUESTS),
            confirmations: Arc::new(Semaphore::new(MAX_FORWARDED_REQUESTS)),
        })
    }

    /// The role of the access token `text`.
    pub(crate) async fn role(self: &Arc<Self>, text: &str) -> Result<Role, Error> {
        let hash = parse(text, |ca| self.authority.knows(ca))?.hash();
        match self.check_cache(hash) {
            TokenLookup::Fresh(role) => return Ok(role),
            TokenLookup::Stale(role) => return self.confirm(hash, role).await,
            TokenLookup::Missing => {}
        }
        // Limited, so that invalid tokens cannot overload the leader.
        let turn = tokio::time::timeout(self.node.extend(LEADER_TIMEOUT), self.lookups.acquire()).await;
        let _turn = turn.map_err(|_| Error::TooManyLookups)?;
        // Another call may have looked it up meanwhile.
        if let TokenLookup::Fresh(role) = self.check_cache(hash) {
            return Ok(role);
        }
        self.validate(hash, false).await
    }

    /// Revalidates a cached token, which stays valid unless the leader rejects it.
    async fn confirm(self: &Arc<Self>, hash: [u8; 32], role: Role) -> Result<Role, Error> {
        let Ok(turn) = self.confirmations.clone().try_acquire_owned() else { return Ok(role) };
        self.known.lock().entry(hash).and_modify(|known| known.asking = true);
        let tokens = self.clone();
        let asking = tokio::spawn(async move {
            let result = tokens.validate(hash, true).await;
            tokens.known.lock().entry(hash).and_modify(|known| known.asking = false);
            drop(turn);
            result
        });
        match tokio::time::timeout(self.node.extend(REVALIDATION_TIMEOUT), asking).await {
            Ok(Ok(Err(error @ Error::Unauthenticated(_)))) => Err(error),
            Ok(Ok(Ok(current))) => Ok(current),
            // The leader is unreachable or slow.
            _ => Ok(role),
        }
    }

    /// Looks a token up and caches the result. A `known` token that was evicted meanwhile is not added again, because
    /// that rejection is newer.
    async fn validate(&self, hash: [u8; 32], known: bool) -> Result<Role, Error> {
        if let Some(role) = self.fetch_role(hash).await? {
            if !known || self.known.lock().contains_key(&hash) {
                self.cache(hash, role);
            }
            return Ok(role);
        }
        self.known.lock().remove(&hash);
        Err(Error::Unauthenticated(UNKNOWN.to_owned()))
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
    async fn fetch_role(&self, hash: [u8; 32]) -> Result<Option<Role>, Error> {
        tokio::time::timeout(self.node.extend(LEADER_TIMEOUT), self.node.known_leader(META))
            .await
            .map_err(|_| Error::unavailable("cannot verify the token: group 0 has no leader"))?;
        let lookups = Role::ALL.map(|role| self.node.token(role.key(hash)));
        let found = futures_util::future::try_join_all(lookups).await.map_err(|error| match error {
            // A read is safe to retry.
            SubmitError::Unknown => Error::Unavailable(error.to_string()),
            error => error.into(),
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

/// Parses an access token of this cluster.
fn parse(text: &str, is_own: impl Fn(&Fingerprint) -> bool) -> Result<Token, Error> {
    let token = text.parse::<Token>().map_err(|error| Error::Unauthenticated(error.to_string()))?;
    if token.kind() != TokenKind::Access {
        return Err(Error::Unauthenticated("this is a join token; calls need an access token".to_owned()));
    }
    if !is_own(token.ca()) {
        return Err(Error::Unauthenticated("the access token belongs to another cluster".to_owned()));
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_access_tokens_of_the_cluster_pass() {
        let access = Token::draw(TokenKind::Access, [7; 32]).unwrap();
        let join = Token::draw(TokenKind::Join, [7; 32]).unwrap().reveal();
        let foreign = Token::draw(TokenKind::Access, [8; 32]).unwrap().reveal();
        let text = access.reveal();
        assert_eq!(parse(&text, |ca| *ca == [7; 32]).unwrap(), access);

        let cases = [
            ("", "begins with"),
            (&text[..50], "damaged"),
            (&join, "join token"),
            (&foreign, "another cluster"),
        ];
        for (given, says) in cases {
            let Err(Error::Unauthenticated(reason)) = parse(given, |ca| *ca == [7; 32]) else {
                panic!("{says}")
            };
            assert!(reason.contains(says) && !reason.contains(&text[..50]), "{reason}");
        }
    }
}
