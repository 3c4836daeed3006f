//! Certificates from the cluster's CA for a node's host names, which the clients of other protocols verify.

use std::time::Duration;

use dolomedes_netproto::{
    peer::identity::NodeIdentity,
    wire::v1::{self, certificates_client::CertificatesClient},
};
use dolomedes_raft::cluster::META;
use futures_util::future::BoxFuture;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tonic::{Request, Status};

use super::no_key;
use crate::{
    api::{Api, there},
    keys::{Authority, ports},
};

const MAX_HOSTS: usize = 16;
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// A node that has just joined fails a few times.
const QUIET_FAILURES: u64 = 20;
/// How soon a rotation of the CA is followed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn issue(
    authority: &Authority,
    request: &v1::CertifyHostsRequest,
) -> Result<v1::CertifyHostsReply, Status> {
    // Such names identify nodes to each other.
    let is_reserved = |host: &String| host.to_ascii_lowercase().trim_end_matches('.').ends_with(".dolomedes");
    if request.hosts.len() > MAX_HOSTS || request.hosts.iter().any(is_reserved) {
        return Err(Status::invalid_argument(format!(
            "expected up to {MAX_HOSTS} hosts, none of them under .dolomedes"
        )));
    }
    let issued = authority.signer(&request.ca).ok_or_else(no_key)?.issue_for_hosts(&request.hosts);
    let NodeIdentity { certificate, key } =
        issued.map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(v1::CertifyHostsReply { certificate, key })
}

impl Api {
    /// Waits for a certificate for the hosts of `addresses` and for this machine, and keeps it current. `None` in an insecure
    /// cluster.
    pub(in crate::api) fn host_certificate(
        &self,
        addresses: &[&str],
    ) -> BoxFuture<'static, Option<watch::Receiver<TlsAcceptor>>> {
        let (api, hosts) = (self.clone(), ports::host_names(addresses));
        Box::pin(async move {
            let authority = api.authority.clone()?;
            let (mut ca, first) = api.certify_hosts(&authority, &hosts).await;
            let (publish, current) = watch::channel(first);
            tokio::spawn(async move {
                while timeout(CHECK_INTERVAL, publish.closed()).await.is_err() {
                    if authority.trusted() != ca {
                        let renewed;
                        (ca, renewed) = api.certify_hosts(&authority, &hosts).await;
                        publish.send_replace(renewed);
                    }
                }
            });
            Some(current)
        })
    }

    /// Tries until it succeeds. Also returns the trusted CAs, of which the oldest has signed.
    async fn certify_hosts(&self, authority: &Authority, hosts: &[String]) -> (String, TlsAcceptor) {
        let mut failures = 0_u64;
        loop {
            let request = v1::CertifyHostsRequest { ca: authority.trusted(), hosts: hosts.to_vec() };
            match self.ask_for_certificate(authority, &request).await {
                Ok(acceptor) => return (request.ca, acceptor),
                Err(error) if failures == QUIET_FAILURES => {
                    tracing::warn!("a port for clients has no certificate yet: {error:#}")
                }
                Err(_) => {}
            }
            failures += 1;
            sleep(RETRY_DELAY).await;
        }
    }

    async fn ask_for_certificate(
        &self,
        authority: &Authority,
        request: &v1::CertifyHostsRequest,
    ) -> anyhow::Result<TlsAcceptor> {
        // Only the members of group 0 have the key, and they need no leader then.
        let reply = match issue(authority, request) {
            Ok(reply) => reply,
            Err(status) => {
                let there = there!(CertificatesClient.certify_hosts);
                let asking =
                    self.rpc.serve(META, Request::new(request.clone()), |_, _| async { Err(status) }, there);
                timeout(self.node.extend(CALL_TIMEOUT), asking).await??.into_inner()
            }
        };
        ports::issued(&reply.certificate, &reply.key)
    }
}
