//! Snapshots in S3 stores that are misconfigured or unusual.

use std::process::Command;

use dolomedes_tests::cluster::{Cluster, TIMEOUT, node_command};
use dolomedes_tests::process::{Finished, Process, binary, python_with};
use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::wait::eventually;

use super::words;

/// moto, without conditional writes and with one archived snapshot.
const STORE: &str = "
import boto3, threading
from moto.server import create_backend_app
from werkzeug.serving import make_server
from werkzeug.wrappers import Response
s3 = create_backend_app('s3')
def app(env, start):
    if 'HTTP_IF_NONE_MATCH' in env:
        return Response(status=501)(env, start)
    if env['REQUEST_METHOD'] == 'GET' and '20200101' in env['PATH_INFO']:
        return Response(status=403)(env, start)
    return s3(env, start)
server = make_server('127.0.0.1', 0, app, threaded=True)
threading.Thread(target=server.serve_forever).start()
url = f'http://127.0.0.1:{server.port}'
client = boto3.client('s3', endpoint_url=url, region_name='us-east-1', aws_access_key_id='a', aws_secret_access_key='b')
client.create_bucket(Bucket='kept')
client.put_object(Bucket='kept', Key='20200101T000000Z/MANIFEST', Body=b'archived')
print(url, flush=True)
threading.Event().wait()
";

/// Always sets an endpoint and static keys, so that no metadata service is asked.
fn start(mut command: Command, endpoint: &str, more: &[(&str, &str)]) -> Process {
    command
        .env("AWS_ENDPOINT_URL", endpoint)
        .env("AWS_ACCESS_KEY_ID", "a\n")
        .env("AWS_SECRET_ACCESS_KEY", "b\n");
    command.env_remove("AWS_ENDPOINT_URL_S3").envs(more.iter().copied());
    Process::start(command)
}

fn snapshot(line: &str, endpoint: &str, more: &[(&str, &str)]) -> Finished {
    let mut command = Command::new(binary());
    command.args(words(&format!("snapshot {line} --from s3://kept")));
    start(command, endpoint, more).wait(TIMEOUT)
}

#[test]
fn bad_settings_are_refused_when_the_node_starts() {
    let (site, dir) = (Site::start(), tempfile::tempdir().unwrap());
    let address = format!("127.0.0.1:{}", site.port());
    for (name, value) in [
        ("AWS_ENDPOINT_URL", address.as_str()),
        ("AWS_ENDPOINT_URL_S3", &format!("http://{address}/a b")),
        ("AWS_ACCESS_KEY_ID", "hunter\n2"),
        ("AWS_SESSION_TOKEN", "hunter\r2"),
        ("AWS_REGION", "us east"),
        ("AWS_CA_BUNDLE", "/dev/null"),
    ] {
        let mut node = node_command(dir.path());
        node.args(words("--listen 127.0.0.1:0 --snapshots s3://kept"));
        let ended = start(node, &format!("http://{address}"), &[(name, value)]).wait(TIMEOUT);
        assert!(!ended.expect_code(2).says(&[name]).stderr.contains("hunter"));
    }
}

#[test]
fn errors_about_credentials_say_that_profiles_are_not_read() {
    let (site, dir) = (Site::start(), tempfile::tempdir().unwrap());
    site.host("localhost", |_: &Request| Reply::status(403));
    let url = site.url("localhost", "");
    let says = ["access is denied", "AWS_PROFILE and ~/.aws are not read"];
    assert!(!snapshot("list", &url, &[]).expect_code(1).says(&says).stderr.contains("is ignored"));

    // Stands in for the metadata service, and never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let metadata = format!("http://{}", silent.local_addr().unwrap());
    let lines = ["snapshot list --from s3://kept", &format!("crawl {url} --sink s3://kept")];
    let running = lines.map(|line| {
        let mut command = Command::new(binary());
        command.args(words(line)).current_dir(dir.path()).env_clear().env("AWS_PROFILE", "work");
        command.env("AWS_ENDPOINT_URL", &url).env("AWS_METADATA_ENDPOINT", &metadata);
        Process::start(command)
    });
    for process in running {
        process.wait(TIMEOUT).expect_code(1).says(&[
            "AWS_PROFILE is ignored",
            "found no AWS credentials",
            says[1],
        ]);
    }
}

#[test]
fn a_store_with_a_private_ca_is_retried_more_than_ten_times() {
    let (site, ca) = (Site::start(), tempfile::NamedTempFile::new().unwrap());
    site.write_ca(ca.path());
    site.host("localhost", |request: &Request| match request.visit {
        ..=11 => Reply::status(503),
        _ => Reply::with("application/xml", "<ListBucketResult></ListBucketResult>"),
    });
    let bundle = [("AWS_CA_BUNDLE", ca.path().to_str().unwrap())];
    snapshot("list", &site.secure_url("localhost", ""), &bundle).expect_code(0);
    assert_eq!(site.log().len(), 12);
}

#[test]
fn archived_manifests_and_501_block_nothing_needs_python() {
    let mut serve = Command::new(python_with("moto.server"));
    serve.args(["-c", STORE]);
    let store = Process::start(serve);
    let url = eventually("the store is up", TIMEOUT, || {
        store.stdout().strip_suffix('\n').map(str::to_owned).ok_or_else(|| store.stderr())
    });
    let dir = tempfile::tempdir().unwrap();
    let mut node = node_command(dir.path());
    node.args(words("--listen 127.0.0.1:0 --snapshots s3://kept"));
    let node = start(node, &url, &[]);
    eventually("a scheduled snapshot is listed", TIMEOUT, || {
        let listed = snapshot("list --json", &url, &[]).expect_code(0).says(&["20200101", "403"]).summary();
        listed["snapshots"].get(0).map(drop).ok_or_else(|| node.stderr())
    });
    let mut restored = Cluster::empty(false);
    snapshot(&format!("restore latest --data-dir {}", restored.next_dir().display()), &url, &[])
        .expect_code(0);
    restored.join();
}
