//! A job with shards is still one job.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use dolomedes_netproto::wire::v1::{self, queues_client::QueuesClient, results_client::ResultsClient};
use dolomedes_tests::{
    cluster::{Cluster, TIMEOUT},
    operations::{bucket, shards::Forest},
    outcome::Records,
    process::run,
    site::{Reply, Request, Site},
    wait::eventually,
    warc,
};
use serde_json::Value;
use tempfile::{TempDir, tempdir};

use super::{entries, ok, prints, words};

const LOCAL: &str =
    "--resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --no-sitemaps --delay 0 --max-attempts 1";

fn export(cluster: &Cluster, job: &str) -> (Records, TempDir) {
    let out = tempdir().unwrap();
    assert_eq!(
        ok(cluster, &format!("job export {job} --json --out {}", out.path().display())).summary()["missing_records"],
        0
    );
    (Records::read(out.path()).unwrap(), out)
}

fn urls(records: &Records) -> Vec<String> {
    let mut urls: Vec<String> = records.all.iter().map(|record| record.url().to_owned()).collect();
    urls.sort();
    urls
}

fn items(out: &Path) -> Vec<Value> {
    let lines = std::fs::read_to_string(out.join("items.jsonl")).unwrap();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn file(dir: &TempDir, name: &str, text: &str) -> PathBuf {
    std::fs::write(dir.path().join(name), text).unwrap();
    dir.path().join(name)
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

#[test]
fn each_page_reaches_every_output_once_through_kills_removals_and_a_restore() {
    let mut cluster = Cluster::empty(false);
    cluster.prepare = |command, _| bucket::configure(command);
    (0..3).for_each(|_| _ = cluster.join());
    cluster.wait_for_voters(3);
    prints(&cluster, "cluster placement spread --groups 6 --wait --json", r#""groups":6"#);
    let (forest, backups) = (Forest::start(12, 40), tempdir().unwrap());
    let line = format!(
        "job submit --name a --shards 6 --max-pages 301 --delay 100ms --warc --sink s3://shards {}",
        forest.job()
    );
    let mut submit = cluster.prepared(&words(&line));
    bucket::configure(&mut submit);
    dolomedes_tests::process::Process::start(submit).wait(TIMEOUT).expect_code(0);
    eventually("pages are crawled", TIMEOUT, || if forest.site.log().len() > 60 { Ok(()) } else { Err(()) });
    // A record that reaches the sink during the save is left to the sink, and the restored job would lack it.
    ok(&cluster, "job pause a");
    eventually("the sink has every page", TIMEOUT, || {
        let shown = ok(&cluster, "job show a --json");
        let counts = (shown.number("leased"), shown.number("pages"), bucket::urls("shards").len() as u64);
        if counts.0 == 0 && counts.1 == counts.2 { Ok(()) } else { Err(counts) }
    });
    ok(&cluster, &format!("snapshot save --into {}", backups.path().display()));
    ok(&cluster, "job resume a");
    cluster.join();
    cluster.kill(1);
    cluster.restart(1);
    let shown = ok(&cluster, "job wait a --json").summary();
    assert_eq!((&shown["pages"], &shown["budget_reached"]), (&301.into(), &true.into()));

    ok(&cluster, "cluster placement --wait");
    ok(&cluster, &format!("cluster remove {}", cluster.nodes[0].id)).says(&["job a#"]);
    cluster.nodes.remove(0);
    ok(&cluster, "job update a --unset max-pages");
    ok(&cluster, "job wait a");
    let (records, out) = export(&cluster, "a");
    assert_eq!((urls(&records), bucket::urls("shards")), (forest.urls(), forest.urls()));
    assert_eq!(warc::violations(&warc::read(out.path()).unwrap(), &records), [""; 0]);
    for host in (0..12).map(|host| format!("h{host}.test")) {
        let [one, next] = forest.site.log().closest(&host).unwrap();
        let gap = next.at - one.at;
        assert!(gap >= Duration::from_millis(98), "{gap:?} between {one:?} and {next:?}");
    }
    assert_eq!(ok(&cluster, "job list").stdout.lines().count(), 1);

    // In small steps, so that cursors point into the parts.
    let (mut cursor, mut lines) = (String::new(), 0);
    block_on(async {
        let client = cluster.client(TIMEOUT);
        loop {
            let request = &v1::ReadResultsRequest { name: "a".into(), kind: 0, cursor: cursor.clone() };
            let call = |connection| async move {
                ResultsClient::new(connection).read_results(request.clone()).await
            };
            let reply = client.with_members(call).await.unwrap().into_inner();
            let Some(last) = reply.lines.iter().take(70).next_back() else { break };
            (cursor, lines) = (last.cursor.clone(), lines + reply.lines.len().min(70));
        }
    });
    assert_eq!(lines, 480);

    drop(cluster);
    let mut restored = Cluster::empty(false);
    restored.prepare = |command, _| bucket::configure(command);
    for part in 1..=2 {
        let (from, dir) = (backups.path().display(), restored.next_dir());
        run(words(&format!(
            "snapshot restore latest --from {from} --data-dir {} --part {part}/2",
            dir.display()
        )))
        .expect_code(0);
        restored.join();
    }
    ok(&restored, "job resume a");
    assert_eq!(ok(&restored, "job wait a --json").number("pages"), 301);
    assert_eq!(export(&restored, "a").0.checked().pages().len(), 301);
}

#[test]
fn a_lost_node_costs_no_page_and_a_deleted_job_leaves_nothing() {
    let (mut cluster, forest) = (Cluster::start(3), Forest::start(8, 15));
    let submit = format!("job submit --name a --copies 1 --shards 4 --delay 0 --wait {}", forest.job());
    ok(&cluster, &submit);
    let shown = ok(&cluster, "job show a --json").summary();
    let busiest =
        shown["nodes"].as_array().unwrap().iter().max_by_key(|node| node["pages"].as_u64()).unwrap();
    let lost = cluster.nodes.iter().position(|node| busiest["node"] == node.id).unwrap();
    cluster.kill(lost);
    assert!(
        ok(&cluster, &format!("cluster remove {} --json --refetch", busiest["node"])).number("requeued") > 0
    );
    cluster.nodes.remove(lost);
    ok(&cluster, "job wait a");
    assert_eq!(urls(&export(&cluster, "a").0), forest.urls());

    let why = ok(&cluster, &format!("job why a {} --json", forest.url(3, 7))).summary();
    assert!((0..3).all(|hop| why.to_string().contains(&forest.url(hop, (1 << hop) - 1))), "{why:#}");

    // The name is free at once, although the old shards are not dropped yet.
    ok(&cluster, "job delete a --yes");
    ok(&cluster, &submit.replace("--shards 4", "--shards 2"));
    assert_eq!(urls(&export(&cluster, "a").0), forest.urls());
    ok(&cluster, "job delete a --yes");
    eventually("the shards and their files are gone", TIMEOUT, || {
        let files: Vec<String> =
            cluster.nodes.iter().flat_map(|node| entries(&node.dir().join("jobs"))).collect();
        let queues = ok(&cluster, "queue list").stdout;
        if queues.contains("job/") || files.iter().any(|name| name.starts_with('a')) {
            Err((queues, files))
        } else {
            Ok(())
        }
    });
}

#[test]
fn seeds_dead_letters_and_redrives_span_the_shards() {
    let (cluster, site, dir) = (Cluster::start(1), Site::start(), tempdir().unwrap());
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = is_fixed.clone();
    site.hosts_under(".test", move |request: &Request| match request.path.as_str() {
        "/flaky" if !fixed.load(SeqCst) => Reply::status(500),
        _ => Reply::text("page"),
    });
    let seeds =
        |path| (0..20).map(|host| site.url(&format!("h{host}.test"), path)).collect::<Vec<_>>().join("\n");
    let first = file(&dir, "first", &seeds("/"));
    let shown = ok(
        &cluster,
        &format!("job submit --name a --shards 4 {LOCAL} --wait --json --seeds {}", first.display()),
    );
    assert_eq!((shown.number("pages"), &shown.summary()["seed_file"]["added"]), (20, &20.into()));
    let both = file(&dir, "both", &[seeds("/"), seeds("/flaky")].join("\n"));
    prints(
        &cluster,
        &format!("job add-seeds a --seeds {}", both.display()),
        "20 seeds added, 20 already known",
    );
    assert_eq!(ok(&cluster, "job wait a --json").number("dead"), 20);

    let mut letters = Vec::<v1::DeadLetter>::new();
    block_on(async {
        let client = cluster.client(TIMEOUT);
        loop {
            let request = &v1::DeadRequest {
                queue: "job/a".into(),
                limit: 3,
                after: letters.last().and_then(|last| last.id),
            };
            let call = |connection| async move { QueuesClient::new(connection).dead(request.clone()).await };
            let page = client.with_members(call).await.unwrap().into_inner().letters;
            if page.is_empty() {
                break;
            }
            letters.extend(page);
        }
    });
    letters.sort_by(|a, b| a.key.cmp(&b.key));
    assert!(letters.len() == 20 && letters.is_sorted_by(|a, b| a.key < b.key), "{letters:?}");

    let flaky = site.url("h7.test", "/flaky");
    prints(&cluster, "queue dead job/a", &format!("after 1 attempt: {flaky}\n"));
    prints(&cluster, "queue dead job/a --json", &format!(r#""url":"{flaky}""#));

    is_fixed.store(true, SeqCst);
    ok(&cluster, "job pause a");
    prints(&cluster, "queue redrive job/a --reason status_404", "requeued 0");
    prints(
        &cluster,
        &format!("queue redrive job/a --key {}", String::from_utf8_lossy(&letters[0].key)),
        "requeued 1 ",
    );
    // As a client does whose first reply was lost.
    let operation = Some(v1::OperationId { client: vec![7; 16].into(), sequence: 1, opening: true });
    let request = &v1::RedriveRequest { queue: "job/a".into(), limit: 12, operation, ..Default::default() };
    for _ in 0..2 {
        let call = |connection| async move { QueuesClient::new(connection).redrive(request.clone()).await };
        let reply = block_on(async { cluster.client(TIMEOUT).with_members(call).await });
        assert_eq!(reply.unwrap().into_inner().redriven, 12);
    }
    prints(&cluster, "queue redrive job/a", "requeued 7");
    assert_eq!(ok(&cluster, "job show a --json").number("ready"), 20);
    ok(&cluster, "job resume a");
    assert_eq!(ok(&cluster, "job wait a --json").number("done"), 40);
    assert_eq!(export(&cluster, "a").0.checked().pages().len(), 40);
}

#[test]
fn urls_over_a_host_budget_are_neither_failures_nor_missing_records() {
    let (cluster, site) = (Cluster::start(1), Site::start());
    site.hosts_under(".test", |request: &Request| match request.path.as_str() {
        "/" if request.origin().contains("broken") => Reply::status(500),
        _ => Reply::page("page", ["/1", "/2", "/3", "/4"]),
    });
    let seeds = ["a", "b", "c", "d", "broken"].map(|host| site.url(&format!("{host}.test"), "/")).join(" ");
    for (job, shards) in [("one", 1), ("four", 4)] {
        let submit = format!("job submit --name {job} --shards {shards} {LOCAL} --max-pages-per-host 2");
        prints(
            &cluster,
            &format!("{submit} --wait --seed {seeds}"),
            "1 given up, 12 over their host's budget",
        );
        let shown = ok(&cluster, &format!("job show {job} --json"));
        assert_eq!((shown.number("dead"), shown.number("over_host_budget")), (13, 12));
        let (records, out) = export(&cluster, job);
        assert_eq!(records.all.len(), 9);
        let again = format!("job export {job} --json --replace --out {}", out.path().display());
        prints(&cluster, &again, r#""complete":true"#);
        let request = &v1::ReadResultsRequest { name: job.into(), ..Default::default() };
        let call =
            |connection| async move { ResultsClient::new(connection).read_results(request.clone()).await };
        let reply =
            block_on(async { cluster.client(TIMEOUT).with_members(call).await }).unwrap().into_inner();
        assert_eq!((reply.is_final, reply.missing_records), (true, 0));

        let requests = site.log().hits("broken.test", "/");
        let queues = ok(&cluster, "queue list").stdout;
        let names = queues.lines().filter_map(|line| line.split(' ').next());
        for shard in names.filter(|name| name.starts_with(&format!("job/{job}#"))) {
            ok(&cluster, &format!("queue redrive {shard}"));
        }
        ok(&cluster, &format!("job wait {job}"));
        assert_eq!(site.log().hits("broken.test", "/"), requests + usize::from(shards > 1));

        ok(&cluster, &format!("job update {job} --unset max-pages-per-host"));
        let shown = ok(&cluster, &format!("job wait {job} --json"));
        assert_eq!((shown.number("pages"), shown.number("over_host_budget")), (20, 0));
    }
}

#[test]
fn a_redrive_says_that_it_skips_hosts_at_their_budget() {
    let (cluster, site) = (Cluster::start(1), Site::start());
    site.hosts_under(".test", |request: &Request| match request.path.as_str() {
        "/" if request.origin().contains("denied") => Reply::status(403),
        _ => Reply::page("page", ["/1", "/2"]),
    });
    let seeds = ["a", "denied"].map(|host| site.url(&format!("{host}.test"), "/")).join(" ");
    ok(
        &cluster,
        &format!("job submit --name a --shards 2 {LOCAL} --max-pages-per-host 1 --wait --seed {seeds}"),
    );
    ok(&cluster, "queue redrive job/a").says(&["left 1 dead letter of hosts that have used up their budget"]);
    ok(&cluster, "queue redrive job/a --key denied.test").says(&["nothing matches"]);
    ok(&cluster, "job pause a");
    ok(&cluster, "job update a --max-pages-per-host 2");
    let redriven = ok(&cluster, "queue redrive job/a");
    assert_eq!((redriven.stdout.trim(), redriven.stderr.trim()), ("requeued 1 message", ""));
}

#[test]
fn a_redirect_loop_across_hosts_gets_a_warning() {
    let (cluster, site) = (Cluster::start(1), Site::start());
    site.hosts_under(".site.test", |request: &Request| match request.path.as_str() {
        "/" => Reply::redirect(302, request.origin_of("login.site.test") + "/in"),
        "/in" => Reply::redirect(302, request.origin_of("app.site.test") + "/"),
        _ => Reply::not_found(),
    });
    let seed = site.url("app.site.test", "/");
    ok(&cluster, &format!("job submit --name a --shards 2 {LOCAL} --scope domain --wait --seed {seed}"));
    prints(&cluster, "job logs a", "loop between app.site.test and login.site.test");
}

#[test]
fn item_keys_and_redirect_targets_hold_across_shards_and_rounds() {
    let (cluster, site, dir) = (Cluster::start(1), Site::start(), tempdir().unwrap());
    // Each shop redirects to a target on another host. The first changes its target in the second round.
    site.hosts_under(".test", |request: &Request| {
        match (request.host.strip_prefix("shop"), request.path.as_str()) {
            (_, "/robots.txt") => Reply::not_found(),
            (Some(_), "/") => Reply::html("<li><b>everywhere</b></li><a href=/go>go</a>"),
            (Some(rest), _) => {
                let path = if rest == "0.test" && request.visit > 1 { "/new" } else { "/old" };
                Reply::redirect(302, format!("{}{path}", request.origin_of(&format!("target{rest}"))))
            }
            (None, path) => Reply::html(format!("<li><b>{}{path}</b></li>", request.host)),
        }
    });
    let rules = file(
        &dir,
        "rules.yaml",
        "rules: [{name: offer, each: {css: li}, key: [name], fields: {name: {css: b}}}]",
    );
    let seeds: Vec<String> = (0..8).map(|shop| site.url(&format!("shop{shop}.test"), "/")).collect();
    let options = format!("--shards 4 --scope any --only-changes --rules {} {LOCAL}", rules.display());
    ok(&cluster, &format!("job submit --name a {options} --wait --seed {}", seeds.join(" ")));
    assert_eq!(items(export(&cluster, "a").1.path()).len(), 16);
    (0..2).for_each(|_| _ = ok(&cluster, "job refresh a --wait"));

    let (records, out) = export(&cluster, "a");
    let history = |host: &str, path| {
        let mut visits: Vec<_> =
            records.all.iter().filter(|record| record.url() == site.url(host, path)).collect();
        visits.sort_by_key(|record| record.text("fetched_at").to_owned());
        visits.iter().map(|record| record.text("change")).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(history("target0.test", "/old"), "new gone");
    assert_eq!(history("target0.test", "/new"), "new unchanged");
    (1..8).for_each(|shop| {
        assert_eq!(history(&format!("target{shop}.test"), "/old"), "new unchanged unchanged")
    });
    let changes: Vec<Value> = items(out.path()).into_iter().map(|item| item["change"].clone()).collect();
    assert_eq!(
        (changes.len(), changes.iter().filter(|change| *change == "gone").count()),
        (18, 1),
        "{changes:?}"
    );

    ok(&cluster, "job update a --every 1s");
    eventually("every target is visited in further rounds", TIMEOUT, || {
        let hits: Vec<usize> =
            (1..8).map(|shop| site.log().hits(&format!("target{shop}.test"), "/old")).collect();
        if hits.iter().all(|hits| *hits >= 6) { Ok(()) } else { Err(hits) }
    });
    ok(&cluster, "job update a --unset every");
    ok(&cluster, "job wait a");
    assert_eq!(items(export(&cluster, "a").1.path()).len(), 18);
}

#[test]
fn the_last_pages_of_a_budget_do_not_wait_for_a_blocked_host() {
    let (cluster, forest) = (Cluster::start(1), Forest::start(8, 15));
    forest.site.hosts_under(".blocked", |_: &Request| Reply::status(429).header("Retry-After", "3000"));
    let blocked: Vec<String> =
        (0..500).map(|page| forest.site.url("a.blocked", &format!("/{page}"))).collect();
    let options = "--shards 4 --max-pages 37 --delay 0 --resolve *.blocked=127.0.0.1 --wait --json";
    let shown =
        ok(&cluster, &format!("job submit --name a {options} {} {}", forest.job(), blocked.join(" ")));
    assert_eq!(shown.number("pages"), 37);
}

#[test]
fn impossible_shards_are_refused_with_a_remedy() {
    let cluster = Cluster::start(1);
    let submit = format!("job submit --name a {LOCAL} --seed http://a.test:1/");
    for (line, code, says) in [
        (format!("{submit} --shards 5"), 1, "cluster placement --groups 5"),
        (format!("{submit} --shards 0"), 2, "1 to 64"),
        (format!("{submit} --shards 2 --politeness-by domain"), 2, "leave out --shards or --politeness-by"),
        (format!("{submit} --shards 4 --concurrency 3"), 2, "--concurrency"),
        ("job pause a#1".to_owned(), 1, "change the job `a`"),
        ("cluster placement --groups 3".to_owned(), 1, "has 4 queue groups"),
    ] {
        cluster.command(&words(&line)).expect_code(code).says(&[says]);
    }
    run(words("crawl http://a.test:1/ --shards 2")).expect_code(2).says(&["job submit"]);
    cluster
        .command(&words(&format!("{submit} --shards 4 --wait")))
        .expect_code(1)
        .says(&["no seed could be reached"]);
}
