//! Roles of access tokens.

use dolomedes_netproto::{
    call,
    wire::{Access, Client, ClientOptions, DESCRIPTORS, Token},
};
use dolomedes_tests::{
    cluster::{Cluster, TIMEOUT},
    wait::eventually,
};
use prost::Message as _;
use tonic::Code;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use super::ok;
use crate::cluster::runtime;

const ADMIN_ONLY: &str = "RemoveNode DrainNode TransferLeader CreateToken CreateRoleToken ListTokens RevokeToken Take TakeLocal \
    GetCa RotateCa SyncCredentials GetCredentials GetCaKey CertifyHosts HandOver Receive SetPlacement Evacuate UpdateCopies";
const READ_ONLY: &str = "DescribeJob DescribeNodes Status Health JobActivity ListJobs ShowJob JobOnNode Export DescribeLock ListLocks DescribeQueue \
    ListQueues ListQueuesPage Pending Peek Dead Get List Watch GetCheckpoint CheckpointHistory WatchCheckpoints GetDemand GetNodeLoad \
    ListHeld ListHandedOver ExportStored ListProblems NodeProblems ShowRound ListTimes ListShortfalls Why SearchNode \
    ReadResults ReadNodeResults ReadGone ReadNodeGone ReadChanges GetPlacement ListCopies ListStored ReadPart";

/// Calls `path` with an empty request.
async fn call(address: &str, token: &Token, path: &str) -> Code {
    let options = ClientOptions { access: Access::Token(token.clone()), ..ClientOptions::default() };
    let client = Client::new(&[address.to_owned()], options).unwrap();
    let called = client.with_members(|channel| async move {
        let mut grpc = tonic::client::Grpc::new(channel);
        grpc.ready().await.unwrap();
        let codec = tonic_prost::ProstCodec::<(), ()>::default();
        let reply = grpc.server_streaming(tonic::Request::new(()), path.parse().unwrap(), codec).await;
        Ok(reply.map_or_else(|status| status.code(), |_| Code::Ok))
    });
    called.await.unwrap()
}

#[test]
fn every_rpc_checks_the_role() {
    let (cluster, runtime) = (Cluster::start(2), runtime());
    let follower = &cluster.nodes[1].address;
    let files = prost_types::FileDescriptorSet::decode(DESCRIPTORS).unwrap().file;
    ok(&cluster, "cluster token create").says(&["admin role", "--role read"]);
    for role in ["produce", "consume", "coordinate", "read", "write", "admin"] {
        let text = ok(&cluster, &format!("cluster token create --role {role} --label {role}")).stdout;
        let token: Token = text.parse().unwrap();
        for (file, service) in files.iter().flat_map(|file| std::iter::repeat(file).zip(&file.service)) {
            for method in service.method.iter().map(|method| method.name()).filter(|name| *name != "Enrol") {
                let among = |names: &str| names.split(' ').any(|name| name == method);
                let allowed = match role {
                    "produce" => among("Status Put PutStream"),
                    "consume" => among("Status Attach Claim Renew Complete Consume"),
                    "coordinate" => among("Status Get List Watch Txn") || service.name() == "Locks",
                    "read" => among(READ_ONLY),
                    "write" => !among(ADMIN_ONLY),
                    _ => true,
                };
                let path = format!("/{}.{}/{method}", file.package(), service.name());
                let code = runtime.block_on(call(follower, &token, &path));
                assert_ne!(code, Code::Unauthenticated, "{role} {path}");
                assert_eq!(code != Code::PermissionDenied, allowed, "{role} {path}: {code:?}");
            }
        }
        let unlisted = runtime.block_on(call(follower, &token, "/dolomedes.v1.Jobs/Future"));
        assert_eq!(unlisted == Code::PermissionDenied, role != "admin");

        // A release without roles accepts exactly the tokens that are stored under their plain hash.
        let stored = runtime.block_on(async { cluster.client(TIMEOUT).list_tokens().await }).unwrap();
        assert_eq!(stored.iter().any(|info| info.hash[..] == token.hash()), role == "admin");

        let listed = ok(&cluster, "cluster token list --json").summary();
        let listed = listed["tokens"].as_array().unwrap().iter().find(|it| it["label"] == role).unwrap();
        assert_eq!(listed["role"], role);
        let which = if role == "read" { listed["id"].as_str().unwrap() } else { &text };
        ok(&cluster, &format!("cluster token revoke {which}"));
        eventually("the token is revoked", TIMEOUT, || {
            match runtime.block_on(call(follower, &token, "/dolomedes.v1.Cluster/Status")) {
                Code::Unauthenticated => Ok(()),
                other => Err(other),
            }
        });
    }
}

#[test]
fn every_service_answers_a_health_check() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = cluster.client(TIMEOUT);
        for file in prost_types::FileDescriptorSet::decode(DESCRIPTORS).unwrap().file {
            for service in &file.service {
                let request =
                    HealthCheckRequest { service: format!("{}.{}", file.package(), service.name()) };
                let reply = client.with_members(|to| call!(to, HealthClient.check(request.clone()))).await;
                assert_eq!(reply.unwrap().get_ref().status(), ServingStatus::Serving, "{request:?}");
            }
        }
    });
}
