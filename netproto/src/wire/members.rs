//! A client's member list: the configured members, plus discovered ones as a fallback. A long-running client therefore
//! survives the replacement of all original machines.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use tonic::service::interceptor::InterceptedService;

use super::{
    access::{Access, Credentials},
    client::{ClientError, Connection},
    dial,
    liveness::LastProbe,
    v1::{StatusReply, StatusRequest, cluster_client::ClusterClient},
};
use crate::peer::{path::Path, pinned::Renewal};

/// Interval between refreshes of the member list.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between refreshes after a member has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long the answer may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the member list.
const MAX_MEMBERS: usize = 64;

/// A cluster member.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) address: String,
    pub(super) connection: Connection,
    pub(super) path: Arc<Path>,
    /// Whether the last connection attempt timed out, or the member was silent.
    pub(super) timed_out: Arc<AtomicBool>,
    pub(super) last_probe: Arc<LastProbe>,
}

/// The configured and discovered members. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Members {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    access: Access,
    renewal: Renewal,
    credentials: Credentials,
    connect: Duration,
    /// The number of configured members, which come first.
    given: usize,
    all: RwLock<Arc<Vec<Member>>>,
    /// The time of the last refresh.
    asked: Mutex<Instant>,
}

impl Members {
    pub(super) fn new(given: &[String], access: &Access, connect: Duration) -> Result<Self, ClientError> {
        let shared = Shared {
            access: access.clone(),
            renewal: Renewal::default(),
            credentials: access.credentials(),
            connect,
            given: given.len(),
            all: RwLock::default(),
            asked: Mutex::new(Instant::now()),
        };
        let all = given.iter().map(|address| shared.member(address)).collect::<Result<Vec<_>, _>>()?;
        if all.is_empty() {
            return Err(ClientError::Address(String::new()));
        }
        *shared.all.write() = Arc::new(all);
        Ok(Self { shared: Arc::new(shared) })
    }

    pub(super) fn renewal(&self) -> &Renewal {
        &self.shared.renewal
    }

    pub(super) fn all(&self) -> Arc<Vec<Member>> {
        self.shared.all.read().clone()
    }

    /// The index of a configured member. Discovered members may be unreachable from here.
    pub(super) fn given(&self, address: &str) -> Option<usize> {
        self.all().iter().take(self.shared.given).position(|member| member.address == address)
    }

    /// The order in which to try the first `all` members: `first`, the configured ones, then the rest.
    pub(super) fn order(&self, first: usize, all: usize) -> Vec<usize> {
        order(first, self.shared.given, all)
    }

    /// Whether a refresh is due, by age or after a failure.
    pub(super) fn is_due(&self, failed: bool) -> bool {
        let mut asked = self.shared.asked.lock();
        let due = asked.elapsed() >= if failed { RETRY_INTERVAL } else { POLL_INTERVAL };
        if due {
            *asked = Instant::now();
        }
        due
    }

    /// Refreshes the list from the member that has just responded, if that is due.
    pub(super) fn refresh_from(&self, answered: &Connection, failed: bool) {
        if !self.is_due(failed) {
            return;
        }
        let (members, mut cluster) = (self.clone(), ClusterClient::new(answered.clone()));
        tokio::spawn(async move {
            // A failed refresh is retried later.
            if let Ok(Ok(status)) =
                tokio::time::timeout(TIMEOUT, cluster.status(StatusRequest::default())).await
            {
                members.learn(status.into_inner());
            }
        });
    }

    /// Updates the list from a cluster status.
    pub(super) fn learn(&self, status: StatusReply) {
        self.replace(status.nodes.into_iter().map(|node| node.address));
    }

    fn replace(&self, told: impl Iterator<Item = String>) {
        let before = self.all();
        let mut all: Vec<Member> = before.iter().take(self.shared.given).cloned().collect();
        for address in told {
            if all.len() >= MAX_MEMBERS || all.iter().any(|member| member.address == address) {
                continue;
            }
            let known = before.iter().find(|member| member.address == address).cloned();
            // Ignore malformed addresses.
            all.extend(known.or_else(|| self.shared.member(&address).ok()));
        }
        *self.shared.all.write() = Arc::new(all);
    }
}

impl Shared {
    fn member(&self, address: &str) -> Result<Member, ClientError> {
        let malformed = || ClientError::Address(address.to_owned());
        let path = dial::path_to(address).ok_or_else(malformed)?;
        let channel = dial::channel(path.clone(), self.access.tls(&self.renewal)?, self.connect)
            .ok_or_else(malformed)?;
        let connection = InterceptedService::new(channel, self.credentials.clone());
        Ok(Member {
            address: address.to_owned(),
            connection,
            path,
            timed_out: Arc::default(),
            last_probe: Arc::default(),
        })
    }
}

/// Why a member did not serve a call, from the least informative cause to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// The call's deadline passed during the attempt, which may have only just begun.
    Silent,
    Unreachable,
    /// The member failed verification, for example because it belongs to another cluster.
    Distrusted,
    /// The member gave a reason, such as a lost quorum.
    Explained,
}

/// The last failure of each member during one call, oldest first.
#[derive(Debug, Default)]
pub(super) struct Failures(Vec<(usize, Cause, String)>);

impl Failures {
    pub(super) fn record(&mut self, member: usize, cause: Cause, message: String) {
        self.0.retain(|(earlier, ..)| *earlier != member || cause == Cause::Silent);
        self.0.push((member, cause, message));
    }

    /// The most informative failure. After a failed verification it adds another member's, because either can be the fault.
    pub(super) fn summary(&self) -> String {
        let best =
            |limit| self.0.iter().filter(|(_, cause, _)| *cause <= limit).max_by_key(|failure| failure.1);
        match (best(Cause::Explained), best(Cause::Unreachable)) {
            (Some((first, Cause::Distrusted, message)), Some((second, _, other))) if first != second => {
                format!("{message}; {other}")
            }
            (best, _) => best.map_or_default(|(.., message)| message.clone()),
        }
    }
}

fn order(first: usize, given: usize, all: usize) -> Vec<usize> {
    let others = (1..=given).map(|n| (first + n) % given).chain(given..all);
    std::iter::once(first).chain(others.filter(|at| *at != first)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_members_are_tried_before_discovered_ones() {
        for (first, given, all, wanted) in [
            (0, 1, 1, vec![0]),
            (1, 3, 3, vec![1, 2, 0]),
            (1, 3, 5, vec![1, 2, 0, 3, 4]),
            (4, 3, 5, vec![4, 2, 0, 1, 3]),
        ] {
            assert_eq!(order(first, given, all), wanted, "{first} {given} {all}");
        }
    }

    #[test]
    fn the_most_informative_failure_is_reported() {
        use Cause::*;
        for (history, expected) in [
            (&[(0, Distrusted), (1, Unreachable)][..], "0 Distrusted; 1 Unreachable"),
            (&[(0, Unreachable), (1, Distrusted), (0, Silent)], "1 Distrusted; 0 Unreachable"),
            (&[(0, Explained), (1, Distrusted), (2, Unreachable), (0, Silent)], "0 Explained"),
            (&[(0, Explained), (1, Unreachable), (0, Unreachable)], "0 Unreachable"),
            (&[(0, Silent)], "0 Silent"),
        ] {
            let mut failures = Failures::default();
            for &(member, cause) in history {
                failures.record(member, cause, format!("{member} {cause:?}"));
            }
            assert_eq!(failures.summary(), expected);
        }
    }

    #[tokio::test]
    async fn a_refresh_keeps_the_configured_members() {
        let given = ["a:1".to_owned(), "b:1".to_owned()];
        let members = Members::new(&given, &Access::Insecure, TIMEOUT).unwrap();
        let addresses =
            || members.all().iter().map(|member| member.address.clone()).collect::<Vec<_>>().join(" ");
        members.replace(["b:1", "c:1", "d:1"].map(str::to_owned).into_iter());
        assert_eq!(addresses(), "a:1 b:1 c:1 d:1");
        members.replace(["d:1", "e:1", "no address"].map(str::to_owned).into_iter());
        assert_eq!(addresses(), "a:1 b:1 d:1 e:1");
        assert_eq!((members.given("b:1"), members.given("d:1")), (Some(1), None));
    }
}
