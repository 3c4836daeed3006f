//! The service that shows and rotates the cluster's CA. A rotation is a [`Record`] in group 0, which the leader of that
//! group advances (`driver`) once every node has installed the credentials for its phase (`certificates`).

mod certificates;
mod driver;
mod hosts;
mod record;

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_netproto::{
    peer::{
        MutualTls, Security,
        identity::{ClusterCa, fingerprint_of},
    },
    wire::v1::{self, CaPhase, authority_client::AuthorityClient, authority_server},
};
use dolomedes_raft::{
    cluster::META,
    command::{Command, Reply, SetAuthority},
    group::Group,
    machine::read::{NodeInfo, State},
};
use parking_lot::Mutex;
use tonic::{Request, Status};

use self::{
    driver::Progress,
    record::{MAX_GENERATIONS, Record},
};
use super::{Answer, Api, read, submit, there, tokens, unexpected};
use crate::keys::Authority;

/// Both services. `None` in an insecure cluster.
#[derive(Clone)]
pub(super) struct AuthorityService(Option<Arc<Rotation>>);

impl AuthorityService {
    /// Starts the driver of rotations.
    pub(super) fn start(api: Api) -> Self {
        Self(match (api.authority.clone(), api.rpc.security.clone()) {
            (Some(authority), Security::Mutual(tls)) => {
                let rotation = Arc::new(Rotation {
                    api,
                    authority,
                    tls,
                    changing: Default::default(),
                    progress: Mutex::default(),
                });
                tokio::spawn(rotation.clone().drive());
                Some(rotation)
            }
            _ => None,
        })
    }
}

/// A node's part in rotations.
struct Rotation {
    api: Api,
    authority: Arc<Authority>,
    tls: MutualTls,
    /// Held from reading the record until this node's files match it, so that they never go back to an earlier revision.
    changing: tokio::sync::Mutex<()>,
    progress: Mutex<Progress>,
}

/// The record and the members at one point in the log.
struct View {
    revision: u64,
    record: Record,
    nodes: Vec<NodeInfo>,
}

/// The rows behind a [`View`].
type Rows = (Option<(u64, Bytes)>, Vec<NodeInfo>);

fn rows(state: &State<'_>) -> dolomedes_storage::Result<Rows> {
    Ok((state.authority()?, state.nodes()?))
}

impl View {
    /// Reads it linearizably, on the leader.
    async fn read(group: &Group, authority: &Authority) -> Result<Self, Status> {
        // Read first: the files change only after there is a record.
        let trusted = authority.trusted();
        Self::new(read(group, rows).await?, trusted)
    }

    /// Reads it from the local replica, which may be stale.
    async fn read_local(group: &Group, authority: &Authority) -> Result<Self, Status> {
        let (group, trusted) = (group.clone(), authority.trusted());
        let view = move || Ok(group.view(|reader, generation| rows(&State::new(reader, META, generation)))?);
        Self::new(blocking(view).await?, trusted)
    }

    fn new((stored, nodes): Rows, trusted: String) -> Result<Self, Status> {
        let (revision, record) = match stored {
            Some((revision, bytes)) => (revision, Record::from_bytes(&bytes).map_err(Status::internal)?),
            None => (0, Record::first(trusted)),
        };
        Ok(Self { revision, record, nodes })
    }

    fn node(&self, number: u64) -> Option<&NodeInfo> {
        self.nodes.iter().find(|info| info.node == number)
    }

    /// The voters and learners of group 0, without removed nodes that have yet to leave it.
    fn members_of(&self, meta: &Group) -> Vec<u64> {
        let metrics = meta.metrics();
        metrics.voters.into_iter().chain(metrics.learners).filter(|node| self.node(*node).is_some()).collect()
    }
}

impl AuthorityService {
    fn rotation(&self) -> Result<&Arc<Rotation>, Status> {
        self.0.as_ref().ok_or_else(|| {
            Status::failed_precondition(
                "this cluster is insecure, so it has no CA; to get a secure one, restore a snapshot without --insecure",
            )
        })
    }
}

#[tonic::async_trait]
impl authority_server::Authority for AuthorityService {
    async fn get_ca(&self, request: Request<v1::GetCaRequest>) -> Answer<v1::CaStatus> {
        let rotation = self.rotation()?;
        let here = |group, _| async move { rotation.status(&group).await };
        rotation.api.rpc.serve(META, request, here, there!(AuthorityClient.get_ca)).await
    }

    async fn rotate_ca(&self, request: Request<v1::RotateCaRequest>) -> Answer<v1::CaStatus> {
        let rotation = self.rotation()?;
        let here = |group, request| async move {
            rotation.rotate(&group, request).await?;
            rotation.status(&group).await
        };
        rotation.api.rpc.serve(META, request, here, there!(AuthorityClient.rotate_ca)).await
    }
}

impl Rotation {
    async fn status(&self, group: &Group) -> Result<v1::CaStatus, Status> {
        let view = View::read(group, &self.authority).await?;
        let (record, tokens) = (&view.record, tokens::valid(group).await?);
        let old = tokens.iter().filter(|token| record.is_old(token.made_at));
        let next = record.next.as_ref().map(|next| fingerprint(&next.certificate));
        Ok(v1::CaStatus {
            fingerprint: fingerprint(&record.current.certificate)?,
            next_fingerprint: next.transpose()?.unwrap_or_default(),
            phase: record.phase().into(),
            paused: record.paused,
            pending: self.pending(&view),
            old_tokens: old.map(|token| token.hash.to_vec().into()).collect(),
            removed_key_holders: record
                .key_holders
                .iter()
                .copied()
                .filter(|node| view.node(*node).is_none())
                .collect(),
        })
    }

    async fn rotate(&self, group: &Group, request: v1::RotateCaRequest) -> Result<(), Status> {
        if request.replace.len() != 32 {
            return Err(Status::invalid_argument(
                "replace must be the 32 bytes of the fingerprint from GetCa",
            ));
        }
        let _changing = self.changing.lock().await;
        let mut view = View::read(group, &self.authority).await?;
        let unchanged = view.record.paused == request.prepare;
        view.record.paused = request.prepare;
        match view.record.phase() {
            CaPhase::Idle if fingerprint(&view.record.current.certificate)? == request.replace => {
                let tokens = tokens::valid(group).await?;
                if tokens.iter().any(|token| view.record.would_strand(token.made_at)) {
                    return Err(Status::failed_precondition(format!(
                        "a cluster remembers {MAX_GENERATIONS} CAs, and some tokens still pin the oldest; replace them, and \
                         run `dolomedes cluster token revoke --old-ca`"
                    )));
                }
                self.begin(group, view).await
            }
            CaPhase::Trust if !unchanged => self.write(group, &view).await,
            CaPhase::Switch | CaPhase::Retire if request.prepare => Err(Status::failed_precondition(
                "a rotation is in progress and can no longer be paused; omit --prepare to wait for its end",
            )),
            _ => Ok(()),
        }
    }

    /// Generates the next CA and records it. The caller holds `changing`.
    async fn begin(&self, group: &Group, mut view: View) -> Result<(), Status> {
        let current = signer(&self.authority, &view.record.current.certificate)?;
        let (authority, cluster) = (self.authority.clone(), self.api.node.cluster());
        let (certificate, endorsement) = blocking(move || {
            let next = ClusterCa::generate(cluster)?;
            authority.keep_next_key(&next)?;
            Ok((next.certificate().to_owned(), current.endorse(&next)?))
        })
        .await?;
        view.record.begin(certificate, endorsement);
        view.record.key_holders = view.members_of(group);
        self.write(group, &view).await
    }

    /// Stores the record of `view`, unless another revision was stored since it was read.
    async fn write(&self, group: &Group, view: &View) -> Result<(), Status> {
        let set = Command::SetAuthority(SetAuthority {
            expect: view.revision,
            value: view.record.to_bytes().into(),
        });
        match submit(group, set, None).await? {
            Reply::Checkpoint { written: true, .. } => {
                tracing::info!(phase = view.record.phase().as_str_name(), "CA rotation updated");
                Ok(())
            }
            Reply::Checkpoint { .. } => Err(Status::aborted("the rotation changed meanwhile; try again")),
            reply => Err(unexpected(&reply)),
        }
    }
}

/// Checks that this node, which leads group 0, can issue certificates.
pub(super) async fn require_issuer(group: &Group, authority: &Authority) -> Result<(), Status> {
    signer(authority, View::read(group, authority).await?.record.issuer()).map(drop)
}

/// The trusted CAs and the certificate chain for a node. Call it after the node is enrolled: the node then starts in the
/// current phase of a rotation, and the next phase waits for it.
pub(super) async fn enrolment(
    group: &Group,
    authority: &Authority,
    node: u64,
    public_key: &[u8],
) -> Result<(String, String), Status> {
    let record = View::read(group, authority).await?.record;
    Ok((record.trusted(), certify(&signer(authority, record.issuer())?, &record, node, public_key)?))
}

fn certify(issuer: &ClusterCa, record: &Record, node: u64, public_key: &[u8]) -> Result<String, Status> {
    let certificate =
        issuer.certify(node, public_key).map_err(|error| Status::internal(error.to_string()))?;
    Ok(certificate + &record.chain())
}

fn signer(authority: &Authority, certificate: &str) -> Result<ClusterCa, Status> {
    authority.signer(certificate).ok_or_else(no_key)
}

fn no_key() -> Status {
    Status::unavailable("the leader of group 0 has not received the CA's key yet; try again")
}

fn fingerprint(certificate: &str) -> Result<Bytes, Status> {
    let print = fingerprint_of(certificate).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Bytes::copy_from_slice(&print))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let done =
        tokio::task::spawn_blocking(work).await.map_err(|_| Status::unavailable("the node is stopping"))?;
    done.map_err(|error| Status::internal(format!("{error:#}")))
}
