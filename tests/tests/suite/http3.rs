//! HTTP/3 and client certificates against independent servers: Caddy and aioquic.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Command;

use dolomedes_tests::outcome::Records;
use dolomedes_tests::process::{Job, Process, python_with, run};
use dolomedes_tests::wait::eventually;
use dolomedes_tests::warc;

use crate::jobs::Lab;
use crate::mini::DEADLINE;

const PAGES: usize = 60;
const ECHO: &str = r#"respond /echo "[\"{method}\", \"{header.Content-Type}\", {http.request.body}]""#;

/// A site of [`PAGES`] files, with certificates for its server and for a client.
struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap());
        fs::create_dir(files.path("www")).unwrap();
        let mut front = String::from("<a href=/large.bin>large</a>");
        for page in 2..PAGES {
            front += &format!("<a href=/{page}.html>page</a>");
            fs::write(files.path(&format!("www/{page}.html")), format!("<p>{page}").repeat(page * 20))
                .unwrap();
        }
        fs::write(files.path("www/front.html"), front).unwrap();
        let large: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
        fs::write(files.path("www/large.bin"), large).unwrap();
        for prefix in ["", "client-"] {
            let made = rcgen::generate_simple_self_signed([format!("{prefix}a.test")]).unwrap();
            fs::write(files.path(&format!("{prefix}cert.pem")), made.cert.pem()).unwrap();
            fs::write(files.path(&format!("{prefix}key.pem")), made.signing_key.serialize_pem()).unwrap();
        }
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// `tls` is the body of the Caddyfile's `tls` directive.
    fn caddy(&self, tls: &str) -> Server {
        // Caddy cannot choose one port for TCP and UDP. On this process's own address, a free port stays free.
        let ip = Ipv4Addr::from(0x7f80_0000 | std::process::id());
        let address = TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap();
        let site = format!(
            "bind {ip}\ntls cert.pem key.pem {{\n{tls}\n}}\nroot * www\nencode gzip\nfile_server\n{ECHO}"
        );
        // Over HTTP/3, Caddy 2.6 loses the server name, so its strict check would answer clients with certificates 421.
        let global = "admin off\nauto_https off\nservers {\nstrict_sni_host insecure_off\n}";
        let config = format!("{{\n{global}\n}}\nhttps://a.test:{} {{\n{site}\n}}\n", address.port());
        fs::write(self.path("Caddyfile"), config).unwrap();
        let mut command = Command::new("caddy");
        command.arg("run").current_dir(&self.0);
        command.envs(["XDG_CONFIG_HOME", "XDG_DATA_HOME"].map(|name| (name, self.0.path())));
        let process = Process::start(command);
        eventually("Caddy serves", DEADLINE, || {
            let log = process.stderr();
            if log.contains("serving initial configuration") { Ok(()) } else { Err(log) }
        });
        self.server(process, address)
    }

    fn aioquic(&self) -> Server {
        let mut command = Command::new(python_with("aioquic"));
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/python/http3_server.py")).arg(self.0.path());
        let process = Process::start(command);
        let port: u16 = eventually("aioquic serves", DEADLINE, || {
            process.stdout().trim().parse().map_err(|_| process.stderr())
        });
        self.server(process, (Ipv4Addr::LOCALHOST, port).into())
    }

    fn server(&self, process: Process, address: SocketAddr) -> Server {
        let flags = [
            format!("--ca-file={}", self.path("cert.pem")),
            format!("--resolve=a.test={}", address.ip()),
            format!("--allow-net={}/32", address.ip()),
        ];
        Server { _process: process, url: format!("https://a.test:{}/front.html", address.port()), flags }
    }
}

struct Server {
    _process: Process,
    url: String,
    flags: [String; 3],
}

impl Server {
    fn args<'a>(&'a self, args: &[&'a str]) -> Vec<&'a str> {
        args.iter().copied().chain(self.flags.iter().map(String::as_str)).collect()
    }

    /// A crawl with the product's own timeouts.
    fn job(&self, flags: &[&str]) -> Job {
        let mut job = Job::without_site();
        job.seed(&self.url).set("--per-host", "4");
        for phase in ["connect", "tls", "first-byte", "idle", "total"] {
            job.unset(&format!("--{phase}-timeout"));
        }
        for flag in self.args(flags) {
            job.flag(flag);
        }
        job
    }
}

fn crawl(job: &Job) -> Records {
    job.complete(DEADLINE);
    job.records().checked()
}

/// The digests by file name, of a crawl that must have every file whole.
#[track_caller]
fn digests(records: &Records) -> BTreeMap<&str, &str> {
    assert_eq!(records.len(), PAGES);
    for record in &records.all {
        assert!(
            record.status() == Some(200) && !record.is_marked() && !record.text("digest").is_empty(),
            "{}",
            record.0
        );
    }
    records.all.iter().map(|it| (it.url().rsplit('/').next().unwrap(), it.text("digest"))).collect()
}

fn protocols(records: &Records) -> Vec<&str> {
    Vec::from_iter(records.all.iter().map(|it| it.text("protocol")).collect::<BTreeSet<_>>())
}

fn warc_text(out: &std::path::Path) -> String {
    let mut bytes = Vec::new();
    for file in warc::files(&out.join("warc")).unwrap() {
        flate2::read::MultiGzDecoder::new(fs::File::open(file).unwrap()).read_to_end(&mut bytes).unwrap();
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn caddy_and_aioquic_give_the_digests_of_tcp_needs_servers_needs_python() {
    let files = Files::new();
    let caddy = files.caddy("");
    let tcp = crawl(&caddy.job(&["--http=tcp"]));
    assert_eq!(protocols(&tcp), ["HTTP/2"]);
    let auto = crawl(caddy.job(&[]).set("--delay", "30"));
    assert_eq!((auto.all[PAGES - 1].text("protocol"), digests(&auto)), ("HTTP/3", digests(&tcp)));
    for server in [caddy, files.aioquic()] {
        let job = server.job(&["--http=3", "--warc", "--header=Connection: keep-alive"]);
        let quic = crawl(&job);
        assert_eq!((protocols(&quic), digests(&quic)), (vec!["HTTP/3"], digests(&tcp)));
        assert_eq!(warc::violations(&warc::read(&job.out().join("warc")).unwrap(), &quic), [""; 0]);
        assert!(warc_text(&job.out()).matches("WARC-Protocol: h3\r\n").count() >= PAGES);
        let shown = run(server.args(&["fetch", &server.url, "--http=3", "--json"])).expect_code(0).summary();
        assert_eq!(shown["hops"][0]["protocol"], "h3");
        assert!(shown["hops"][0]["timings_ms"]["first_byte"].is_number(), "{shown}");
    }
}

/// Runs itself again in a network namespace of its own.
#[test]
fn a_request_body_arrives_over_every_protocol_needs_servers() {
    let files = Files::new();
    let (caddy, text) = (files.caddy(""), "ä".repeat(15_000));
    let url = caddy.url.replace("front.html", "echo");
    let rules = format!(
        "start: {{url: '{url}', json: [{text}]}}\nrules: [{{name: r, fields: {{echo: {{json: $}}}}}}]"
    );
    for (http, protocol) in [("--http=1", "HTTP/1.1"), ("--http=2", "HTTP/2"), ("--http=3", "HTTP/3")] {
        let mut job = caddy.job(&[http, "--max-depth=0", "--warc"]);
        assert_eq!(crawl(job.set("--rules-text", &rules)).at(&url).text("protocol"), protocol);
        let item: serde_json::Value =
            serde_json::from_slice(&fs::read(job.out().join("items.jsonl")).unwrap()).unwrap();
        assert_eq!(
            item["data"]["echo"],
            serde_json::json!(["POST", "application/json", [text]]),
            "{protocol}"
        );
        assert!(warc_text(&job.out()).contains(&format!("\r\n\r\n[\"{text}\"]")));
    }
}

#[test]
fn a_crawl_moves_to_http3_and_loses_no_page_when_udp_is_dropped_needs_servers_needs_root() {
    const ISOLATED: &str = "DOLOMEDES_TEST_ISOLATED";
    if std::env::var_os(ISOLATED).is_none() {
        let mut command = Command::new("unshare");
        command
            .arg("--net")
            .arg(std::env::current_exe().unwrap())
            .arg("when_udp_is_dropped")
            .env(ISOLATED, "1");
        let child = Process::start(command).wait(2 * DEADLINE).expect_code(0);
        return assert!(child.stdout.contains("1 passed"), "{}", child.diagnostics());
    }
    let ip = |args: &str| {
        assert!(Command::new("ip").args(args.split(' ')).status().unwrap().success(), "ip {args}")
    };
    ip("link set lo up");
    // Makes room for a rule ahead of the one for local addresses.
    ip("rule add pref 2 lookup local");
    ip("rule del pref 0");
    let files = Files::new();
    let caddy = files.caddy("");
    let mut job = caddy.job(&[]);
    let process = job.set("--delay", "100").start();
    eventually("a page arrives over HTTP/3", DEADLINE, || {
        let lines = fs::read_to_string(job.out().join("pages.jsonl")).unwrap_or_default();
        if lines.contains("HTTP/3") { Ok(()) } else { Err(lines) }
    });
    ip("rule add pref 1 ipproto udp blackhole");
    process.wait(DEADLINE).expect_code(0);
    let (interrupted, blocked) = (job.records().checked(), crawl(&caddy.job(&[])));
    assert_eq!(interrupted.all[PAGES - 1].text("protocol"), "HTTP/2");
    assert_eq!((protocols(&blocked), digests(&blocked)), (vec!["HTTP/2"], digests(&interrupted)));
}

#[test]
fn a_client_certificate_travels_with_a_job_and_its_key_is_never_shown_needs_servers() {
    let (files, mut lab) = (Files::new(), Lab::new(1));
    let caddy =
        files.caddy("client_auth {\nmode require_and_verify\ntrusted_ca_cert_file client-cert.pem\n}");
    let (cert, key) = (files.path("client-cert.pem"), files.path("client-key.pem"));
    let identity = ["--client-cert", &cert, "--client-key", &key];
    for http in ["--http=tcp", "--http=3"] {
        let fetch = caddy.args(&["fetch", &caddy.url, http]);
        run(&fetch).expect_code(1);
        let shown = run([&fetch[..], &identity, &["--json"]].concat()).expect_code(0).summary();
        assert_eq!(shown["hops"][0]["status"], 200);
    }
    let submit =
        caddy.args(&["submit", "--name=mutual", "--seed", &caddy.url, "--delay=0", "--http=3", "--warc"]);
    lab.job(&[&submit[..], &identity, &["--tls-profile=nist"]].concat()).expect_code(0);
    let shown = lab.wait_for_state("mutual", "finished").to_string();
    let (records, out) = lab.export("mutual");
    assert_eq!((protocols(&records), digests(&records).len()), (vec!["HTTP/3"], PAGES));
    assert!(shown.contains("REDACTED"), "{shown}");
    let secret = fs::read_to_string(key).unwrap();
    for text in [shown, lab.job(&["list", "--json"]).stdout, warc_text(&out), lab.cluster.diagnostics()] {
        assert!(secret.lines().all(|line| !text.contains(line)));
    }
}

#[test]
fn mistakes_in_the_options_are_named_without_the_key() {
    let (files, listener) = (Files::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("https://{}/", listener.local_addr().unwrap());
    let (cert, key, large) =
        (files.path("cert.pem"), files.path("client-key.pem"), files.path("www/large.bin"));
    let secret = fs::read_to_string(&key).unwrap();
    let pool = format!(r#"{{"proxies": ["{url}"]}}"#);
    for (flags, words) in [
        (vec!["--http=3", "--middleware", &pool], "through a proxy"),
        (vec!["--http=3", "--proxy", &url], "proxy"),
        (vec!["--http=3", "--tls-profile=legacy"], "needs TLS 1.3"),
        (vec!["--tls-profile=chrome"], "default, modern"),
        (vec!["--client-key", &key], "needs --client-cert"),
        (vec!["--client-cert", &cert], "no PEM PRIVATE KEY"),
        (vec!["--client-cert", &large], "too large for a certificate"),
        (vec!["--client-cert", &cert, "--client-key", &key], "does not match"),
        (vec!["--client-cert", &cert, "--client-key", &secret], "takes a path"),
        (vec!["--client-cert", &secret], "takes a path"),
        (vec!["--client-pem", &secret], "no PEM CERTIFICATE"),
    ] {
        let refused = run([vec!["fetch", &url], flags].concat()).expect_code(2).says(&[words]);
        assert!(secret.lines().all(|line| !refused.stderr.contains(line)));
    }
}
