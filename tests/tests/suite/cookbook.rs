//! The recipes of docs/cookbook.md give the items of independently written Scrapy spiders.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use dolomedes_tests::process::{self, Job, Process, python_with};
use dolomedes_tests::wait::eventually;
use dolomedes_tests::warc;
use serde_json::{Value, json};

use crate::jobs::{DEADLINE, Lab};

const RECIPES: [&str; 7] = ["catalog", "shopify", "stores", "graphql", "news", "members", "gallery"];
const PASSWORD: &str = "correct horse&battery";
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/cookbook");

/// The server of all recipes. It ends when its standard input is closed.
struct Sites {
    server: Child,
    origin: String,
    requests: Arc<Mutex<Vec<String>>>,
    dir: tempfile::TempDir,
}

impl Sites {
    fn start() -> Self {
        let mut command = Command::new(python_with("scrapy"));
        command.args([&format!("{SCRIPTS}/sites.py"), "--log"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut server = command.spawn().unwrap();
        let mut lines = BufReader::new(server.stdout.take().unwrap()).lines().map_while(Result::ok);
        let origin = lines.next().unwrap().replace("listening ", "http://127.0.0.1:");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = requests.clone();
        std::thread::spawn(move || lines.for_each(|line| log.lock().unwrap().push(line)));
        Self { server, origin, requests, dir: tempfile::tempdir().unwrap() }
    }

    fn count(&self, prefix: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|line| line.starts_with(prefix)).count()
    }

    fn wait_for_requests(&self, wanted: usize) {
        eventually("more requests", DEADLINE, || {
            Some(self.count("")).filter(|it| *it < wanted).map_or(Ok(()), Err)
        });
    }

    /// A YAML block of the cookbook, for this server.
    fn block(&self, name: &str) -> Option<String> {
        let (_, rest) = include_str!("../../../docs/cookbook.md").split_once(&format!("# {name}.yaml\n"))?;
        let text = rest.split_once("```")?.0.replace("https://shop.example", &self.origin);
        Some(text.replace("shop.example", "127.0.0.1"))
    }

    /// Writes the recipe's rule file.
    fn rules(&self, name: &str) -> String {
        let path = self.dir.path().join(format!("{name}.yaml"));
        std::fs::write(&path, self.block(name).unwrap()).unwrap();
        path.display().to_string()
    }

    fn job(&self, name: &str) -> Job {
        let mut job = Job::without_site();
        job.set("--rules", self.rules(name))
            .set("--allow-net", "127.0.0.0/8")
            .set("--first-byte-timeout", "30s");
        job.set("--total-timeout", "60s").through(["env", &format!("SHOP_PASSWORD={PASSWORD}")]);
        self.block(&format!("{name}-login")).into_iter().for_each(|step| _ = job.set("--middleware", step));
        job
    }

    fn scrapy(&self, name: &str) -> Vec<String> {
        let out = self.dir.path().join(format!("{name}.jsonl"));
        let mut command = Command::new(python_with("scrapy"));
        command
            .args([&format!("{SCRIPTS}/spiders.py"), name, &self.origin])
            .arg(&out)
            .env("SHOP_PASSWORD", PASSWORD);
        Process::start(command).wait(DEADLINE).expect_code(0);
        let items = sorted(lines(&std::fs::read_to_string(out).unwrap()), None);
        assert!(items.len() > 30, "{name}");
        items
    }
}

impl Drop for Sites {
    fn drop(&mut self) {
        // This closes its standard input first.
        let _ = self.server.wait();
    }
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Python writes `12.0` for 12. The spider gives the SHA-256 of a file where we give its path below `out`.
fn comparable(value: &Value, out: Option<&Path>) -> Value {
    match (value, out) {
        (Value::Number(number), _) => json!(number.as_f64()),
        (Value::Array(values), _) => values.iter().map(|it| comparable(it, out)).collect(),
        (Value::Object(members), _) => {
            members.iter().map(|(key, it)| (key.clone(), comparable(it, out))).collect()
        }
        (Value::String(path), Some(out)) if path.starts_with("files/") => String::from_utf8_lossy(
            &Command::new("sha256sum").arg(out.join(path)).output().unwrap().stdout[..64],
        )
        .into(),
        (other, _) => other.clone(),
    }
}

fn sorted(items: Vec<Value>, out: Option<&Path>) -> Vec<String> {
    let mut texts: Vec<String> = items.iter().map(|item| comparable(item, out).to_string()).collect();
    texts.sort();
    texts
}

/// The data of item lines, which must have distinct ids and no errors.
#[track_caller]
fn data(text: &str, out: &Path) -> Vec<String> {
    let items = lines(text);
    let ids: std::collections::BTreeSet<_> = items.iter().map(|item| item["id"].as_str().unwrap()).collect();
    assert_eq!(ids.len(), items.len());
    items.iter().for_each(|item| assert_eq!(item["errors"], json!([]), "{item}"));
    sorted(items.iter().map(|item| item["data"].clone()).collect(), Some(out))
}

#[track_caller]
fn written(out: &Path) -> Vec<String> {
    data(&std::fs::read_to_string(out.join("items.jsonl")).unwrap(), out)
}

fn assert_no_password(out: &Path, said: &str) {
    let mut search = Command::new("grep");
    let found = search.args(["-rl", "battery"]).arg(out).output().unwrap();
    assert!(found.stdout.is_empty() && !said.contains("battery"), "{found:?}");
}

fn recipe(name: &str) {
    let sites = Sites::start();
    let expected = sites.scrapy(name);
    let (before, mut job) = (sites.count(""), sites.job(name));
    let finished = job.flag("--warc").complete(DEADLINE);
    assert_eq!(written(&job.out()), expected, "{}", finished.stderr);
    assert!(!finished.stderr.contains("warning"), "{}", finished.stderr);
    assert_no_password(job.dir(), &finished.stderr);
    let requests = sites.count("") - before;
    if name != "gallery" {
        let args = ["extract", "--rules", &sites.rules(name)].map(OsString::from).into_iter();
        let files = warc::files(&job.out().join("warc")).unwrap().into_iter().map(PathBuf::into_os_string);
        let extracted = process::run(args.chain(files)).expect_code(0);
        assert_eq!(data(&extracted.stdout, &job.out()), expected, "from the archive");
    }

    let mut job = sites.job(name);
    job.set("--delay", "10");
    let before = sites.count("");
    for kill in 1..=20 {
        let process = job.start();
        sites.wait_for_requests(before + kill * requests / 25);
        process.kill();
    }
    job.complete(DEADLINE);
    assert_eq!(written(&job.out()), expected, "after kills");

    // Every page is visited again, and every item is as it was.
    let before = sites.count("");
    job.set("--delay", "0").flag("--refresh").flag("--only-changes").complete(DEADLINE);
    assert_eq!(written(&job.out()), expected, "after a refresh");
    assert!(name == "gallery" || sites.count("") - before > requests * 9 / 10);
}

#[test]
fn a_refused_login_is_tried_once_and_can_be_retried_needs_python() {
    let sites = Sites::start();
    let mut job = sites.job("members");
    job.seed(format!("{}/members/?page=2", sites.origin)).through(["env", "SHOP_PASSWORD=wrong battery"]);
    let refused = job.run(DEADLINE).says(&["cannot log in", "--retry-failed"]);
    assert_eq!((sites.count("POST"), &refused.summary()["errors"]["login_failed"]), (1, &json!(2)));
    assert_no_password(job.dir(), &refused.stderr);

    // Each session lasts for 40 pages, whichever run has started it.
    job.through(["env", &format!("SHOP_PASSWORD={PASSWORD}")]).flag("--retry-failed").set("--per-host", "4");
    job.set("--max-pages", "20").run(DEADLINE);
    job.unset("--max-pages").complete(DEADLINE);
    assert_eq!((written(&job.out()).len(), sites.count("POST")), (100, 4));
}

#[test]
fn rules_are_tried_over_several_pages_saved_and_tested_needs_python() {
    let sites = Sites::start();
    let (rules, cases) = (sites.rules("catalog"), sites.dir.path().join("cases").display().to_string());
    let network = ["--allow-net", "127.0.0.0/8"];
    let args = ["rules", "try", &rules, "--follow", "3", "--delay", "0", "--save", &cases];
    let tried = process::run(args.into_iter().chain(network)).expect_code(0);
    let items =
        lines(&tried.says(&["/catalog/product/AB%2F1 for rule product with", "search?page=2"]).stdout);
    assert!(items.len() == 2 && items.iter().all(|item| item["data"]["name"].is_string()), "{items:?}");

    let test = |more: &[&str]| process::run([&["rules", "test", &rules, &cases], more].concat());
    assert!(test(&[]).expect_code(0).stdout.ends_with("4 passed, 0 failed\n"));
    std::fs::write(&rules, sites.block("catalog").unwrap().replace(".availability", ".gone")).unwrap();
    let failed = test(&[]).expect_code(1).stdout;
    assert!(
        failed.contains(r#""availability": null"#) && failed.ends_with("2 passed, 2 failed\n"),
        "{failed}"
    );
    test(&["--update"]).expect_code(0);
    assert_eq!(lines(&test(&["--json"]).expect_code(0).stdout)[0]["passed"], 4);

    let url = format!("{}/catalog/api/search", sites.origin);
    std::fs::write(
        &rules,
        process::run(["rules", "init", &url].into_iter().chain(network)).expect_code(0).stdout,
    )
    .unwrap();
    let drafted = process::run(["rules", "try", &rules, &url].into_iter().chain(network)).expect_code(0);
    assert!(lines(&drafted.stdout)[10]["data"]["name"].is_string());
}

#[test]
fn the_schema_accepts_what_the_product_does_needs_python() {
    let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");
    let schema = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&schema, process::run(["rules", "schema"]).expect_code(0).stdout).unwrap();
    let mut check = Command::new(python_with("jsonschema"));
    check.arg(format!("{SCRIPTS}/../rules_schema.py")).arg(process::binary()).arg(schema.path()).arg(docs);
    Process::start(check).wait(DEADLINE).expect_code(0);
}

macro_rules! recipes {
    ($($test:ident: $name:literal,)*) => {
        $(#[test]
        fn $test() {
            recipe($name);
        })*
    };
}

recipes! {
    list_to_detail_needs_python: "catalog",
    shopify_needs_python: "shopify",
    store_locator_needs_python: "stores",
    graphql_needs_python: "graphql",
    sitemap_with_json_ld_needs_python: "news",
    login_needs_python: "members",
    images_needs_python: "gallery",
}

#[test]
fn recipes_run_on_three_nodes_through_a_kill_needs_python() {
    run_on_three_nodes(&["catalog", "members"], 100);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn all_recipes_run_on_three_nodes_through_a_kill_needs_python() {
    run_on_three_nodes(&RECIPES, 400);
}

/// Kills the leader of `catalog` after so many requests.
fn run_on_three_nodes(recipes: &[&str], requests: usize) {
    let (mut lab, sites) = (Lab::new(3), Sites::start());
    for &name in recipes {
        let (rules, login) = (sites.rules(name), sites.block(&format!("{name}-login")));
        let mut args = vec!["job", "submit", "--name", name, "--rules", &rules, "--allow-net", "127.0.0.0/8"];
        args.extend(
            ["--delay", "40"].into_iter().chain(login.iter().flat_map(|step| ["--middleware", step])),
        );
        let mut submit = lab.cluster.prepared(&args);
        submit.env("SHOP_PASSWORD", PASSWORD);
        Process::start(submit).wait(DEADLINE).expect_code(0);
    }
    sites.wait_for_requests(requests);
    let leader = lab.cluster.leader(lab.show("catalog").unwrap()["group"].as_u64().unwrap());
    lab.cluster.kill(leader);
    sites.wait_for_requests(sites.count("") + 1);
    lab.cluster.restart(leader);
    for &name in recipes {
        let shown = lab.wait_for_state(name, "finished");
        let out = lab.dir.path().join(name);
        lab.job(&["wait", name]).expect_code(0);
        lab.job(&["export", name, "--out", out.to_str().unwrap()]).expect_code(0);
        assert_no_password(&out, &shown.to_string());
        if name == "members" {
            // A session lasts for 40 of its 112 pages, and the kill may cost one.
            assert!(
                (3..=5).contains(&sites.count("POST /members/login"))
                    && sites.count("GET /members/logout") == 0
            );
        }
        assert_eq!(written(&out), sites.scrapy(name), "{name}");
    }
}
