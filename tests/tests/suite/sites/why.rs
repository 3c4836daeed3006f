//! `why`, `job why`, `--skipped` and the counts of skipped links.

use std::path::Path;

use dolomedes_tests::{
    process::{self, Job},
    site::{Reply, Request, Site},
    wait::eventually,
};
use serde_json::{Value, json};

use super::{job_for, leaf};
use crate::{jobs::Lab, mini::DEADLINE};

fn shop(request: &Request) -> Reply {
    match request.path.as_str() {
        "/robots.txt" => Reply::text("User-agent: *\nDisallow: /private"),
        "/" => Reply::html(
            "<a href=/old></a><a href=/private/a></a><a href=/gone></a><a href=/down></a><a href=/cart></a>\
             <a rel=nofollow href=/ad></a><a href=http://b.test/></a><a href=/slash/></a>",
        ),
        "/old" => Reply::redirect(301, "/list"),
        "/list" => Reply::page("", ["/item", "/cart"]),
        "/item" => Reply::page("", ["/deep", "/"]),
        "/gone" => Reply::not_found(),
        "/down" if request.visit <= 2 => Reply::status(500),
        "/down" if request.visit == 3 => Reply::status(403),
        _ => leaf(request),
    }
}

/// The path, `state`, `reason`, and words of the explanation or remedy.
const ANSWERS: [(&str, &str, &str, &str); 11] = [
    ("/item", "fetched", "", "status 200 at 20"),
    ("/item?utm_source=x#top", "fetched", "", "status 200"),
    ("/old", "fetched", "", "redirects to"),
    ("/gone", "failed", "status_404", "correct the link"),
    ("/down", "failed", "status_500", "dolomedes fetch"),
    ("/private/a", "skipped", "robots", "`Disallow: /private`"),
    ("/cart", "skipped", "exclude", "--exclude"),
    ("/ad", "skipped", "nofollow", "rel attribute"),
    ("/deep", "skipped", "depth", "--max-depth"),
    ("/orphan", "not_linked", "", "it would be allowed"),
    ("/private/b", "not_linked", "robots", "`Disallow: /private`"),
];

fn why(job: &Job, url: &str) -> Value {
    process::run(["why", url, "--json", "--data-dir", job.data().to_str().unwrap()]).expect_code(0).summary()
}

#[track_caller]
fn check_answers(site: &Site, why: impl Fn(&str) -> Value) {
    let url = |path| site.url("a.test", path);
    for (path, state, reason, words) in ANSWERS {
        let answer = why(&url(path));
        assert_eq!(
            (answer["state"].as_str(), answer["reason"].as_str().unwrap_or_default()),
            (Some(state), reason),
            "{answer:#}"
        );
        assert!(format!("{} {}", answer["explanation"], answer["remedy"]).contains(words), "{answer:#}");
    }
    let duplicate = why(&url("/item?utm_source=x"));
    assert_eq!(duplicate["duplicate_of"], url("/item"));
    assert_eq!(duplicate["referrers"], json!([url("/"), url("/old"), url("/list")]));
    assert_eq!(why(&url("/deep"))["referrers"], json!([url("/item")]));
    assert_eq!(why("http://b.test")["reason"], "scope");
    assert_eq!(
        [why(&url("/orphan")), why("http://c.test/")].map(|it| it["allowed"].as_bool()),
        [Some(true), Some(false)]
    );
    assert!(why(&url("/slash"))["notes"].to_string().contains(&url("/slash/")));
}

/// `REASON URL REFERRER` of each line, sorted.
fn skipped(site: &Site, out: &Path) -> Vec<String> {
    let text =
        std::fs::read_to_string(out.join("skipped.jsonl")).unwrap().replace(&site.url("a.test", ""), "");
    let line = |line| {
        let link: Value = serde_json::from_str(line).unwrap();
        ["reason", "url", "referrer"].map(|key| link[key].as_str().unwrap()).join(" ")
    };
    let mut lines: Vec<String> = text.lines().map(line).collect();
    lines.sort();
    lines
}

const SKIPPED: [&str; 5] = [
    "depth /deep /item",
    "exclude /cart /",
    "exclude /cart /list",
    "nofollow /ad /",
    "scope http://b.test/ /",
];

#[test]
fn a_finished_crawl_explains_each_url_with_or_without_the_file() {
    let (site, mut job) = job_for("/", shop);
    let run = job.set("--exclude", "cart").set("--max-depth", "2").complete(DEADLINE);
    assert_eq!(run.summary()["skips"], json!({"scope": 1, "exclude": 2, "depth": 1, "nofollow": 1}));
    assert!(!job.out().join("skipped.jsonl").exists());
    check_answers(&site, |url| why(&job, url));
    let data = job.data().display().to_string();
    let text = process::run(["why", &site.url("a.test", "/ad"), "--data-dir", &data]).expect_code(0).stdout;
    assert!(text.contains("skipped: ") && text.contains("remedy: "), "{text}");
    process::run(["why", "a.test", "--data-dir", &format!("{data}/none")])
        .expect_code(1)
        .says(&["holds no crawl"]);

    for _ in 0..2 {
        job.flag("--skipped").flag("--fresh").complete(DEADLINE);
        assert_eq!(skipped(&site, &job.out()), SKIPPED);
    }
}

#[test]
fn a_running_crawl_says_what_a_url_waits_for() {
    let (site, job) = job_for("/", |request| match request.path.as_str() {
        "/" => Reply::page("", ["/busy", "/next"]),
        "/busy" => Reply::status(429).header("Retry-After", "600"),
        _ => leaf(request),
    });
    let (running, next) = (job.start(), site.url("a.test", "/next"));
    eventually("the request", DEADLINE, || (site.log().hits("a.test", "/busy") > 0).then_some(()).ok_or(()));
    eventually("the pause is stored", DEADLINE, || {
        let answer = why(&job, &next);
        if answer["reason"] == "host_paused" { Ok(()) } else { Err(answer) }
    });
    running.kill();
    let answer = why(&job, &next);
    assert_eq!((&answer["state"], &answer["reason"]), (&json!("queued"), &json!("stopped")));
    assert_eq!(answer["referrers"], json!([site.url("a.test", "/")]));
}

#[test]
fn budgets_and_traps_are_named() {
    for (budget, reason) in [("--max-pages", "budget"), ("--max-pages-per-host", "host_budget")] {
        let (site, mut job) = job_for("/", shop);
        job.set(budget, "1").complete(DEADLINE);
        let answer = why(&job, &site.url("a.test", "/gone"));
        assert!(
            answer["reason"] == reason && answer["explanation"].to_string().contains(budget),
            "{answer:#}"
        );
    }
    let (site, mut job) = job_for("/", |request| match request.path.as_str() {
        "/robots.txt" => Reply::not_found(),
        _ => Reply::page("not found", ["more/"]),
    });
    job.flag("--skipped").complete(DEADLINE);
    let line = skipped(&site, &job.out()).remove(0);
    let answer = why(&job, &site.url("a.test", line.split(' ').nth(1).unwrap()));
    assert!(answer["reason"] == "trap" && answer["explanation"].to_string().contains("more"), "{answer:#}");
}

#[test]
fn a_job_gives_the_same_answers_and_names_a_node_that_is_down() {
    let mut lab = Lab::new(3);
    lab.site.host("a.test", shop);
    let seed = lab.site.url("a.test", "/");
    let options =
        "--resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --delay 0 --max-attempts 2 --retry-delay 50";
    let submit =
        format!("submit --name j --wait --skipped --exclude cart --max-depth 2 --seed {seed} {options}");
    lab.job(&submit.split(' ').collect::<Vec<_>>()).expect_code(0);
    assert_eq!(skipped(&lab.site, &lab.export("j").1), SKIPPED);
    check_answers(&lab.site, |url| lab.job(&["why", "j", url, "--json"]).expect_code(0).summary());
    lab.job(&["why", "other", &seed]).expect_code(1).says(&["no job `other`"]);

    for status in [403, 200] {
        lab.cluster.command(&["queue", "redrive", "job/j"]).expect_code(0);
        lab.job(&["wait", "j"]).expect_code(0);
        assert_eq!(lab.export("j").0.at(&lab.site.url("a.test", "/down")).status(), Some(status));
    }

    lab.cluster.kill(2);
    eventually("an answer without the node", DEADLINE, || {
        let said = lab.job(&["why", "j", &seed]);
        (said.stdout.contains("fetched: ") && said.stdout.contains("were not searched"))
            .then_some(())
            .ok_or_else(|| said.diagnostics())
    });
}
