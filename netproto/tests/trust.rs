//! How an API client authenticates the cluster named by its token, and what a node trusts when the CA is replaced.

use std::time::Duration;

use bytes::Bytes;
use dolomedes_netproto::peer::identity::{ClusterCa, NodeKey, fingerprint_of};
use dolomedes_netproto::peer::{Lane, Member, Security, Transport};
use dolomedes_netproto::wire::v1::{StatusRequest, cluster_client::ClusterClient};
use dolomedes_netproto::wire::{Access, Client, ClientError, ClientOptions, NodeAccess, Token, TokenKind};
use tonic::Code;

use crate::peer_support::{CLUSTER, Node, client, member, soon};

fn token(ca: &ClusterCa, kind: TokenKind) -> Access {
    Access::Token(Token::draw(kind, fingerprint_of(ca.certificate()).unwrap()).unwrap())
}

async fn ask(node: &Node, access: Access) -> Result<(), ClientError> {
    let options = ClientOptions { access, deadline: Duration::from_secs(30), ..ClientOptions::default() };
    let client = Client::new(&[node.address.to_string()], options).unwrap();
    soon("a call ends", client.status()).await.map(drop)
}

#[track_caller]
fn distrusted(answer: Result<(), ClientError>, says: &str) {
    match answer {
        Err(ClientError::Distrusted(reason)) => assert!(reason.contains(says), "{reason}"),
        other => panic!("not distrusted: {other:?}"),
    }
}

#[tokio::test]
async fn a_client_trusts_nodes_of_the_ca_that_its_token_names_and_no_others() {
    let (ca, foreign) = (ClusterCa::generate(CLUSTER).unwrap(), ClusterCa::generate(CLUSTER).unwrap());
    let security = |shown: &ClusterCa, issuer: &ClusterCa| {
        Security::mutual(shown.certificate(), &issuer.issue(2).unwrap()).unwrap()
    };
    let own = NodeAccess {
        member: Member { cluster: CLUSTER, node: 1 },
        ca: ca.certificate().to_owned(),
        identity: ca.issue(1).unwrap(),
    };
    let right = Node::start(member(2), security(&ca, &ca)).await;
    for access in
        [token(&ca, TokenKind::Access), token(&ca, TokenKind::Join), Access::Node(Box::new(own.clone()))]
    {
        // The handshake succeeds, so the call reaches the node, which lacks this service.
        match ask(&right, access).await {
            Err(ClientError::Refused(status)) => assert_eq!(status.code(), Code::Unimplemented),
            other => panic!("not refused: {other:?}"),
        }
    }
    distrusted(ask(&right, token(&foreign, TokenKind::Access)).await, "another cluster");
    // The CA certificate is public, so presenting it proves nothing.
    let forged = Node::start(member(2), security(&ca, &foreign)).await;
    for access in [token(&ca, TokenKind::Access), token(&ca, TokenKind::Join), Access::Node(Box::new(own))] {
        distrusted(ask(&forged, access).await, "not valid");
    }
    let plain = Node::start(member(2), Security::Insecure).await;
    distrusted(ask(&plain, token(&ca, TokenKind::Access)).await, "does not speak TLS");
    match ask(&right, Access::Insecure).await {
        Err(ClientError::Refused(status)) => {
            assert_eq!(status.code(), Code::Unauthenticated);
            assert!(status.message().contains("TLS only"), "{status}");
        }
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn a_token_reaches_only_the_successors_that_its_ca_has_endorsed() {
    let [first, second, third] = [(); 3].map(|()| ClusterCa::generate(CLUSTER).unwrap());
    let serving = |issuer: &ClusterCa, endorsements: &[&str]| {
        let mut identity = issuer.issue(2).unwrap();
        identity.certificate +=
            &[endorsements, &[&third, &second, &first].map(ClusterCa::certificate)].concat().concat();
        Node::start(member(2), Security::mutual(issuer.certificate(), &identity).unwrap())
    };
    let (older, newer) = (first.endorse(&second).unwrap(), second.endorse(&third).unwrap());
    let rotated = serving(&third, &[&newer, &older]).await;
    for ca in [&first, &second, &third] {
        let answer = ask(&rotated, token(ca, TokenKind::Access)).await;
        std::assert_matches!(answer, Err(ClientError::Refused(_)), "{answer:?}");
    }
    let gap = serving(&third, &[&newer]).await;
    distrusted(ask(&gap, token(&first, TokenKind::Access)).await, "not valid");
    let former = serving(&first, &[&newer, &older]).await;
    distrusted(ask(&former, token(&second, TokenKind::Access)).await, "not valid");
    // A node's certificate is signed by the CA too, but does not make its key a CA.
    let key = NodeKey::from_pem(third.key()).unwrap();
    let promoted = serving(&third, &[&first.certify(3, key.public()).unwrap()]).await;
    distrusted(ask(&promoted, token(&first, TokenKind::Access)).await, "not valid");
}

#[tokio::test]
async fn either_end_closes_an_open_connection_when_it_distrusts_the_ca() {
    let (old, new) = (ClusterCa::generate(CLUSTER).unwrap(), ClusterCa::generate(CLUSTER).unwrap());
    for distrusting in [1, 2] {
        let ends = [1, 2].map(|node| Security::mutual(old.certificate(), &old.issue(node).unwrap()).unwrap());
        let server = Node::start(member(2), ends[1].clone()).await;
        let (address, timeout) = (server.address.to_string(), Duration::from_secs(30));
        let peer = client(member(1), ends[0].clone());
        peer.set_address(2, address);
        let api = ClusterClient::new(peer.api_channel(2).unwrap());
        let reached = || async {
            let called = peer.call(2, Lane::Control, Bytes::from_static(b"hello"), timeout).await;
            let asked = api.clone().status(StatusRequest::default()).await;
            (called.is_ok(), asked.is_err_and(|status| status.code() == Code::Unimplemented))
        };
        assert_eq!(reached().await, (true, true));
        let Security::Mutual(tls) = &ends[distrusting - 1] else { panic!("not mutual") };
        tls.replace(new.certificate(), &new.issue(distrusting as u64).unwrap()).unwrap().await;
        assert_eq!(reached().await, (false, false), "node {distrusting}");
        // The second attempt opens new connections.
        assert_eq!(reached().await, (false, false), "node {distrusting}");
    }
}
