//! The public API, used across leader kills by a Python client that has only the published proto files.

use std::path::{Path, PathBuf};
use std::process::Command;

use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::{Process, python_with};
use dolomedes_tests::wait::eventually;

const PROTOS: [&str; 4] = ["queue", "lock", "registry", "checkpoint"];

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

#[test]
fn a_python_client_loses_and_duplicates_nothing_across_leader_kills_needs_python() {
    let python = python_with("grpc, grpc_tools");
    let dir = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
    let protos = repository().join("netproto/proto");
    let compiled = Command::new(&python)
        .args(["-m", "grpc_tools.protoc", "-I"])
        .arg(&protos)
        .arg(format!("--python_out={}", dir.path().display()))
        .arg(format!("--grpc_python_out={}", dir.path().display()))
        .args(PROTOS.map(|name| format!("dolomedes/v1/{name}.proto")))
        .output()
        .unwrap();
    assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));

    let mut cluster = Cluster::start(3);
    let mut program = Command::new(&python);
    program
        .env("PYTHONPATH", dir.path())
        .arg(repository().join("tests/python/client.py"))
        .arg(cluster.nodes[0].dir().join("tls/ca.pem"))
        .arg(cluster.token().unwrap())
        .args(cluster.nodes.iter().map(|node| node.address.as_str()));
    let mut program = Process::start(program);
    eventually("the client is running", TIMEOUT, || {
        if program.stdout().contains("ready") { Ok(()) } else { Err(program.stderr()) }
    });
    for group in 0..4 {
        if !program.is_running() {
            break;
        }
        let victim = cluster.leader(group);
        cluster.kill(victim);
        cluster.restart(victim);
        cluster.wait_for_voters(3);
    }
    let ended = program.wait(TIMEOUT * 2).expect_code(0);
    assert!(ended.stdout.contains("passed"), "{}", ended.diagnostics());
}

#[test]
fn grpc_reflection_describes_the_api_needs_python() {
    let python = python_with("grpc, grpc_reflection");
    let cluster = Cluster::start(1);
    cluster.command(&["checkpoint", "set", "import", "4711"]).expect_code(0);
    let mut program = Command::new(&python);
    program
        .arg(repository().join("tests/python/reflection.py"))
        .arg(cluster.nodes[0].dir().join("tls/ca.pem"))
        .arg(cluster.token().unwrap())
        .arg(&cluster.nodes[0].address);
    let ended = Process::start(program).wait(TIMEOUT).expect_code(0);
    for version in ["v1alpha", "v1"] {
        assert!(ended.stdout.contains(&format!("{version} 1 4711\n")), "{}", ended.diagnostics());
        let services = ended.stdout.lines().find(|line| line.starts_with(&format!("{version} ")));
        for service in ["dolomedes.v1.Queues", "dolomedes.v1.Locks", "grpc.health.v1.Health"] {
            assert!(services.is_some_and(|line| line.contains(service)), "{}", ended.diagnostics());
        }
    }
}
