//! Admission of peer requests. Checks the metadata, the client certificate and the membership before the payload is
//! read, and limits each peer's connections and requests.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use tonic::{Request, Status, service::Interceptor};

use super::{
    NodeNumber, Security,
    bounds::{
        CONNECTIONS_PER_PEER, CONTROL_CALLS, MIN_CLUSTER_VERSION, SERVER_SLACK, SNAPSHOT_CALLS,
        STREAMS_PER_PEER,
    },
    hello::{Hello, LaneKind, Member},
    security, status, version,
};

/// Decides which nodes belong to the cluster. Called for every request and new stream, so it must not block.
pub trait Membership: Send + Sync + 'static {
    /// Checks that `node` is admitted.
    ///
    /// # Errors
    /// The reason, which is sent to the node.
    fn admits(&self, node: NodeNumber) -> Result<(), String>;

    /// The cluster version. Nodes whose binary does not support it are refused.
    fn cluster_version(&self) -> u32 {
        MIN_CLUSTER_VERSION
    }
}

impl<F: Fn(NodeNumber) -> Result<(), String> + Send + Sync + 'static> Membership for F {
    fn admits(&self, node: NodeNumber) -> Result<(), String> {
        self(node)
    }
}

/// Server-side state of a connection. The accept loop must add it to the extensions of every request, or peer requests
/// are refused.
#[derive(Clone, Debug)]
pub struct PeerConnection(Arc<ConnectionState>);

#[derive(Debug)]
struct ConnectionState {
    /// The client certificate, verified against the CA.
    certificate: Option<CertificateDer<'static>>,
    /// The member that the certificate was found to name.
    shown: OnceLock<Member>,
    /// The node that owns the connection, and its permit under that node's connection limit.
    owner: Mutex<Option<(NodeNumber, Permit)>>,
}

impl PeerConnection {
    /// A connection with a client certificate that TLS has verified against the cluster's CA. `None` if there is no
    /// certificate or no TLS.
    pub fn new(certificate: Option<CertificateDer<'static>>) -> Self {
        Self(Arc::new(ConnectionState { certificate, shown: OnceLock::new(), owner: Mutex::new(None) }))
    }

    /// The public key of the client's certificate, if it presented one.
    pub fn public_key(&self) -> Option<Vec<u8>> {
        super::identity::public_key(self.0.certificate.as_ref()?)
    }

    /// Checks that the client presented the certificate of `member`.
    ///
    /// # Errors
    /// If it presented another certificate, or none.
    pub fn is_of(&self, member: Member) -> Result<(), String> {
        if self.0.shown.get() == Some(&member) {
            return Ok(());
        }
        let certificate = self.0.certificate.as_ref().ok_or("the client presented no certificate")?;
        security::names(certificate, member)?;
        // A certificate names one member only.
        let _ = self.0.shown.set(member);
        Ok(())
    }
}

/// An admitted request. It counts against its peer's limit until dropped.
#[derive(Clone, Debug)]
pub(super) struct Admitted {
    pub(super) from: NodeNumber,
    pub(super) to: NodeNumber,
    pub(super) line: LaneKind,
    _permit: Arc<Permit>,
}

/// Checks every request before it is read.
#[derive(Clone)]
pub struct Gate {
    local: Member,
    mutual: bool,
    membership: Arc<dyn Membership>,
    table: Table,
}

impl Gate {
    pub(super) fn new(local: Member, security: &Security, membership: Arc<dyn Membership>) -> Self {
        let mutual = matches!(security, Security::Mutual(_));
        Self { local, mutual, membership, table: Table::default() }
    }

    fn admit(&self, request: &Request<()>) -> Result<Admitted, Status> {
        let refused = |reason: String| status::refused(&reason);
        let hello = Hello::read(request.metadata()).map_err(refused)?;
        hello.check(self.local).map_err(refused)?;
        let connection = request.extensions().get::<PeerConnection>();
        let connection = connection
            .ok_or_else(|| status::refused("the server attached no connection info to the request"))?;
        let mut owner = connection.0.owner.lock();
        match &*owner {
            Some((node, _)) if *node == hello.from => {}
            Some((node, _)) => {
                return Err(refused(format!(
                    "this is a connection of node {node}, not of node {}",
                    hello.from
                )));
            }
            None => self.identify(connection, hello.from)?,
        }
        self.membership.admits(hello.from).map_err(refused)?;
        version::check_sender(hello.max_version, self.membership.cluster_version()).map_err(refused)?;
        if owner.is_none() {
            *owner = Some((hello.from, self.table.take(hello.from, Counted::Connection)?));
        }
        drop(owner);
        let permit = self.table.take(hello.from, Counted::On(hello.line))?;
        Ok(Admitted { from: hello.from, to: hello.to, line: hello.line, _permit: Arc::new(permit) })
    }

    /// Whether the connection's certificate is that of `from`.
    fn identify(&self, connection: &PeerConnection, from: NodeNumber) -> Result<(), Status> {
        if !self.mutual {
            return Ok(());
        }
        let Some(certificate) = &connection.0.certificate else {
            return Err(status::refused(
                "the client presented no certificate; nodes need one from the cluster's CA",
            ));
        };
        let member = Member { cluster: self.local.cluster, node: from };
        security::names(certificate, member).map_err(|reason| status::refused(&reason))
    }
}

impl Interceptor for Gate {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let admitted = self.admit(&request)?;
        request.extensions_mut().insert(admitted);
        Ok(request)
    }
}

/// The resources that are limited per peer.
#[derive(Clone, Copy, Debug)]
enum Counted {
    Connection,
    On(LaneKind),
}

impl Counted {
    fn limit(self) -> usize {
        match self {
            Self::Connection => CONNECTIONS_PER_PEER,
            Self::On(LaneKind::Control) => CONTROL_CALLS * SERVER_SLACK,
            Self::On(LaneKind::Append) => STREAMS_PER_PEER * SERVER_SLACK,
            Self::On(LaneKind::Snapshot) => SNAPSHOT_CALLS * SERVER_SLACK,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Connection => "connections",
            Self::On(LaneKind::Control) => "control calls",
            Self::On(LaneKind::Append) => "streams",
            Self::On(LaneKind::Snapshot) => "snapshot calls",
        }
    }

    fn slot(self) -> usize {
        match self {
            Self::Connection => 0,
            Self::On(LaneKind::Control) => 1,
            Self::On(LaneKind::Append) => 2,
            Self::On(LaneKind::Snapshot) => 3,
        }
    }
}

/// Resource counts of each connected peer.
#[derive(Clone, Debug, Default)]
struct Table(Arc<Mutex<HashMap<NodeNumber, [usize; 4]>>>);

impl Table {
    fn take(&self, node: NodeNumber, what: Counted) -> Result<Permit, Status> {
        let mut rows = self.0.lock();
        let row = rows.entry(node).or_default();
        if row[what.slot()] >= what.limit() {
            let reason = format!("node {node} has {} {} here already", what.limit(), what.name());
            return Err(status::busy(&reason));
        }
        row[what.slot()] += 1;
        Ok(Permit { node, what, table: self.clone() })
    }
}

/// One unit of a resource, released on drop.
#[derive(Debug)]
struct Permit {
    node: NodeNumber,
    what: Counted,
    table: Table,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut rows = self.table.0.lock();
        if let Some(row) = rows.get_mut(&self.node) {
            row[self.what.slot()] = row[self.what.slot()].saturating_sub(1);
            if *row == [0; 4] {
                rows.remove(&self.node);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    const CLUSTER: u128 = 9;

    fn gate() -> Gate {
        let membership = |node| if node < 10 { Ok(()) } else { Err(format!("node {node} was removed")) };
        Gate::new(Member { cluster: CLUSTER, node: 1 }, &Security::Insecure, Arc::new(membership))
    }

    fn request(connection: &PeerConnection, from: NodeNumber, line: LaneKind) -> Request<()> {
        let hello = Hello::new(Member { cluster: CLUSTER, node: from }, 1, line);
        let mut request = Request::from_parts(hello.metadata(), tonic::Extensions::new(), ());
        request.extensions_mut().insert(connection.clone());
        request
    }

    #[test]
    fn a_peer_is_admitted_if_the_version_ranges_overlap() {
        struct At(u32);
        impl Membership for At {
            fn admits(&self, _: NodeNumber) -> Result<(), String> {
                Ok(())
            }
            fn cluster_version(&self) -> u32 {
                self.0
            }
        }
        for (cluster, min, max, admitted) in [
            (1, 1_u32, None, true),
            (1, 2, Some(2_u32), true),
            (1, 1, Some(99), true),
            (2, 1, Some(2), true),
            (2, 1, None, false),
            (2, 99, Some(99), false),
        ] {
            let gate =
                Gate::new(Member { cluster: CLUSTER, node: 1 }, &Security::Insecure, Arc::new(At(cluster)));
            let mut request = request(&PeerConnection::new(None), 2, LaneKind::Append);
            let metadata = request.metadata_mut();
            metadata.insert("dolomedes-version", min.into());
            match max {
                Some(max) => metadata.insert("dolomedes-max-version", max.into()),
                None => metadata.remove("dolomedes-max-version"),
            };
            assert_eq!(gate.admit(&request).is_ok(), admitted, "{min} to {max:?} at version {cluster}");
        }
    }

    #[test]
    fn a_connection_is_bound_to_the_first_node_that_uses_it() {
        let gate = gate();
        let connection = PeerConnection::new(None);
        gate.admit(&request(&connection, 2, LaneKind::Control)).unwrap();
        gate.admit(&request(&connection, 2, LaneKind::Control)).unwrap();
        let other = gate.admit(&request(&connection, 3, LaneKind::Control)).unwrap_err();
        assert!(other.message().contains("a connection of node 2, not of node 3"), "{other}");
    }

    #[test]
    fn a_non_member_is_refused_and_leaves_no_state() {
        let gate = gate();
        let refused = gate.admit(&request(&PeerConnection::new(None), 11, LaneKind::Append)).unwrap_err();
        assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, "node 11 was removed"));
        assert!(gate.table.0.lock().is_empty());
    }

    #[test]
    fn a_request_of_an_unknown_connection_is_refused() {
        let mut request = request(&PeerConnection::new(None), 2, LaneKind::Append);
        request.extensions_mut().clear();
        assert_eq!(gate().admit(&request).unwrap_err().code(), Code::FailedPrecondition);
    }

    #[test]
    fn connections_calls_and_streams_have_separate_limits_per_peer() {
        let gate = gate();
        let connections: Vec<_> = (0..CONNECTIONS_PER_PEER).map(|_| PeerConnection::new(None)).collect();
        let mut held = Vec::new();
        for connection in &connections {
            held.push(gate.admit(&request(connection, 2, LaneKind::Control)).unwrap());
        }
        let busy = gate.admit(&request(&PeerConnection::new(None), 2, LaneKind::Control)).unwrap_err();
        assert_eq!(busy.code(), Code::ResourceExhausted, "{busy}");
        held.clear();

        for (line, limit) in [(LaneKind::Control, 256), (LaneKind::Append, 128), (LaneKind::Snapshot, 8)] {
            let mut held = Vec::new();
            for _ in 0..limit {
                held.push(gate.admit(&request(&connections[0], 2, line)).unwrap());
            }
            let busy = gate.admit(&request(&connections[0], 2, line)).unwrap_err();
            assert_eq!(busy.code(), Code::ResourceExhausted, "{busy}");
            // Other peers are not affected, and dropping a request frees its slot.
            let other = PeerConnection::new(None);
            gate.admit(&request(&other, 3, line)).unwrap();
            held.pop();
            gate.admit(&request(&connections[0], 2, line)).unwrap();
        }
        drop(connections);
        assert!(gate.table.0.lock().is_empty());
    }
}
