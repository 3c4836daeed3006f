//! The dashboard's figures and actions, over HTTP and in a browser.

use std::{
    process::Command,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use dolomedes_tests::{
    cluster::{Cluster, TIMEOUT},
    process::{Job, Process, python_with},
    site::{Reply, Request, Site},
    wait::eventually,
};
use serde_json::Value;

use super::{Endpoint, SCRIPTED, cluster, token};

const TITLE: &str = "<script>document.title='ran'</script><img alt=markup>";

/// Seeds of three large hosts and of a page that fails twice.
fn shop(site: &Site) -> Vec<String> {
    let hosts = ["a.shop.test", "b.shop.test", "c.shop.test"];
    for host in hosts {
        site.host(host, |request: &Request| {
            let links = if request.path == "/" { 2_000 } else { 0 };
            Reply::page(TITLE, (0..links).map(|n| format!("/item/{n}")))
        });
    }
    let visits = AtomicU32::new(0);
    site.host("flaky.test", move |request: &Request| {
        Reply::status(if request.path == "/flaky" && visits.fetch_add(1, Relaxed) < 2 { 500 } else { 200 })
    });
    hosts.iter().map(|host| site.url(host, "/")).chain([site.url("flaky.test", "/flaky")]).collect()
}

pub(super) fn submit(cluster: &Cluster, seeds: &[String], more: &[&str]) {
    let options = "job submit --name shop --resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --traps off \
                   --delay 200 --retry-delay 50 --max-attempts 2";
    let mut args: Vec<&str> = options.split(' ').chain(more.iter().copied()).collect();
    args.extend(seeds.iter().flat_map(|seed| ["--seed", seed]));
    cluster.command(&args).expect_code(0);
}

/// Whether the chart has gone quiet, and both it and the counter show as many pages as the site served. The shop's pages are
/// alike, so probes have to be off.
fn matches_site(job: &Value, site: &Site) -> bool {
    let rates =
        job["series"].as_array().unwrap().iter().map(|point| point["pages_per_second"].as_f64().unwrap());
    let log = site.log().all();
    let served =
        log.iter().filter(|seen| seen.host.ends_with(".shop.test") && seen.path != "/robots.txt").count();
    rates.clone().next_back() == Some(0.0)
        && 2.0 * rates.sum::<f64>() == served as f64
        && job["counts"]["pages"] == served
}

#[test]
fn a_crawl_can_be_paused_resumed_and_redriven() {
    let site = Site::start();
    let mut job = Job::new(&site);
    for seed in shop(&site) {
        job.seed(seed);
    }
    job.set("--breaker-threshold", "0");
    let crawl = job.set("--http-listen", "127.0.0.1:0").set("--delay", "100").set("--traps", "off").start();
    let http = Endpoint::of(&crawl);
    let act = |action: &str| http.poll(&format!("POST /api/jobs/crawl/{action}"), &[], |_| true);
    http.expect_readiness(200, "healthy");
    assert_eq!(http.send("GET /api/jobs/crawl", &["Host: other.test", SCRIPTED]).status, 403);
    http.poll("GET /api/jobs/crawl", &[], |job| job["counts"]["dead"] == 1 && job["counts"]["pages"] != 0);
    act("pause");
    let paused = http.poll("GET /api/jobs/crawl", &[], |job| matches_site(job, &site));
    assert!(paused["state"] == "paused" && paused["errors"]["status_500"] == 2, "{paused}");
    assert_eq!(paused["dead_letters"][0]["url"], site.url("flaky.test", "/flaky"));
    assert_eq!(act("redrive")["redriven"], 1);
    act("resume");
    eventually("the third attempt", TIMEOUT, || match site.log().hits("flaky.test", "/flaky") {
        3 => Ok(()),
        hits => Err(hits),
    });
    act("pause");
    crawl.signal("TERM");
    crawl.wait(TIMEOUT).expect_code(143);
}

#[test]
fn every_node_charts_the_whole_job_even_after_one_dies() {
    let (mut cluster, site) = (cluster(3), Site::start());
    submit(&cluster, &shop(&site)[..3], &["--max-pages", "30", "--breaker-threshold", "0"]);
    let token = format!("Authorization: Bearer {}", cluster.token().unwrap());
    let complete = |job: &Value| job["state"] == "finished" && matches_site(job, &site);
    let endpoints = [0, 1, 2].map(|place| Endpoint::of(cluster.process(place)));
    let [job, ..] = endpoints.each_ref().map(|http| http.poll("GET /api/jobs/shop", &[&token], complete));
    let busiest = (0..3).max_by_key(|place| job["nodes"][place]["status"]["pages"].as_u64()).unwrap();
    cluster.kill(busiest);
    endpoints[(busiest + 1) % 3].poll("GET /api/jobs/shop", &[&token], |job| {
        complete(job) && job["nodes"][busiest]["reporting"] == false
    });
}

#[test]
fn a_browser_follows_a_job_through_a_leader_kill_needs_python_needs_servers() {
    let (mut cluster, site) = (cluster(3), Site::start());
    let rules = cluster.next_dir().with_extension("yaml");
    std::fs::write(&rules, "rules: [{name: product, fields: {title: {css: title}}}]").unwrap();
    site.host("closed.test", |_: &Request| Reply::status(403));
    let forbidden = (0..20).map(|n| site.url("closed.test", &format!("/{n}"))).collect();
    submit(&cluster, &[shop(&site), forbidden].concat(), &["--rules", rules.to_str().unwrap()]);
    let leader = cluster.leader(0);
    let (second, viewed) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut command = Command::new(python_with("selenium"));
    command
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/python/dashboard.py"))
        .args([&format!("http://{}/", Endpoint::of(cluster.process(viewed)).0), TITLE])
        .envs([("READ_TOKEN", token(&cluster, "read")), ("WRITE_TOKEN", token(&cluster, "write"))]);
    let mut browser = Process::start(command);
    for (request, victim) in
        [("kill the leader", leader), ("kill a second node", second), ("kill the last node", viewed)]
    {
        eventually(request, TIMEOUT * 2, || {
            if browser.stdout().contains(request) || !browser.is_running() {
                Ok(())
            } else {
                Err(browser.stderr())
            }
        });
        if victim == leader {
            let shown = cluster.command(&["job", "show", "shop", "--json"]).expect_code(0);
            let group = serde_json::from_str::<Value>(&shown.stdout).unwrap()["group"].as_u64().unwrap();
            let transfer = ["cluster", "transfer", &group.to_string(), &cluster.nodes[leader].address];
            eventually("the victim leads the job's group", TIMEOUT, || {
                if cluster.leader(group) == leader {
                    Ok(())
                } else {
                    Err(cluster.command(&transfer).diagnostics())
                }
            });
        }
        cluster.kill(victim);
    }
    browser.wait(TIMEOUT).expect_code(0);
}
