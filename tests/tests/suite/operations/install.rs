//! The node's config file, the packages and the Kubernetes manifests.

use std::fs;
use std::process::Command;

use dolomedes_tests::cluster::{TIMEOUT, node_command, up};
use dolomedes_tests::process::{Process, binary, python_with, run};
use dolomedes_tests::site::Site;

use super::{entries, words};
use crate::mini::{self, DEADLINE};

#[test]
fn a_node_reads_its_config_file_and_flags_take_precedence() {
    let dir = tempfile::tempdir().unwrap();
    let (file, data) = (dir.path().join("node.toml"), dir.path().join("data"));
    let shipped = fs::read_to_string("../deploy/systemd/node.toml").unwrap();
    let edited = shipped.replace("/var/lib/dolomedes", data.to_str().unwrap());
    let text = format!(
        "\u{feff}{edited}groups = 2\ninsecure = true\nworker = false\njoin = []\nlog-format = 'text'\n"
    );
    fs::write(&file, text.replace('\n', "\r\n")).unwrap();
    let mut command = Command::new(binary());
    command.args(words("node --listen 127.0.0.1:0 --config")).arg(&file);
    let node = Process::start(command);
    let address = up(&node).1;
    assert_ne!(address, "127.0.0.1:7001");
    let status = run(["cluster", "status", "--local", "--json", "--insecure", "--to", &address]).summary();
    assert_eq!(status["groups"].as_array().unwrap().len(), 3);
    let submit = "job submit --name a --seed http://127.0.0.1:9/ --allow-net 127.0.0.0/8 --insecure --to";
    run([words(submit), vec![&address]].concat()).expect_code(1).says(&["--allow-job-net"]);

    for (line, says) in [
        ("http_listen = 'x'", "did you mean `http-listen`"),
        ("snapshot-every = 6", "unit"),
        ("groups = 'many'", "key `groups`"),
        ("worker = 'yes'", "true or false"),
        ("token = ['hunter', '2']", "not a list"),
        ("token = hunter2", "key `token`"),
        ("config = 'other.toml'", "unknown key"),
    ] {
        fs::write(&file, format!("# comment\n{line}\n")).unwrap();
        let mut command = node_command(&data);
        command.arg("--config").arg(&file);
        let ended = Process::start(command).wait(TIMEOUT).expect_code(2).says(&["node.toml", "line 2", says]);
        assert!(!ended.stderr.contains("hunter"));
    }
}

#[test]
fn the_packages_crawl_outside_the_checkout_needs_servers() {
    let (site, dist) = (Site::start(), tempfile::tempdir().unwrap());
    mini::serve(&site, "a.test", [("/", "<a href=/b>b</a>"), ("/b", "b")]);
    let mut package = Command::new("../deploy/package");
    package.args(["--no-wheel", "--binaries"]).arg(binary().parent().unwrap()).arg("--out").arg(dist.path());
    // It compresses both binaries twice.
    Process::start(package).wait(3 * DEADLINE).expect_code(0);
    let mut check = Command::new("../deploy/check-package");
    check.arg(dist.path()).arg(site.url("a.test", "/"));
    check.args(words("--resolve a.test=127.0.0.1 --allow-net 127.0.0.0/8 --delay 0"));
    assert_eq!(Process::start(check).wait(DEADLINE).expect_code(0).number("pages"), 2);
    assert_eq!(site.log().hits("a.test", "/b"), 2);
}

#[test]
fn the_manifests_match_the_kubernetes_schemas_needs_python() {
    const VALIDATE: &str = "
import sys, yaml, kubernetes_validate
for path in sys.argv[1:]:
    for resource in yaml.safe_load_all(open(path)):
        kubernetes_validate.validate(resource, kubernetes_validate.utils.latest_version(), strict=True)
        print(resource['kind'])
";
    let dir = std::path::Path::new("../deploy/kubernetes");
    let mut python = Command::new(python_with("kubernetes_validate"));
    python.args(["-c", VALIDATE]).args(entries(dir).iter().map(|name| dir.join(name)));
    let kinds = Process::start(python).wait(DEADLINE).expect_code(0).stdout;
    assert!(["StatefulSet", "Deployment", "HorizontalPodAutoscaler"].iter().all(|kind| kinds.contains(kind)));
}
