//! Built requests, keys and downloads, together with recrawls, redirects, sitemaps and limits.

use std::sync::{Arc, Mutex};

use dolomedes_tests::process::Job;
use dolomedes_tests::site::{Reply, Request, Site};
use serde_json::{Value, json};

use crate::mini::DEADLINE;

fn job(site: &Site, path: &str, rules: &str) -> Job {
    let mut job = Job::new(site);
    job.seed(site.url("a.test", path)).set("--rules-text", rules);
    job
}

fn items(job: &Job) -> Vec<Value> {
    let text = std::fs::read_to_string(job.out().join("items.jsonl")).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Serves the `|`-separated pages of a listing at `/list?page=N`. `a=1` is the product `a` with the price 1. A product's own page
/// never changes, and has a validator.
fn listing(site: &Site) -> Arc<Mutex<&'static str>> {
    let pages = Arc::new(Mutex::new(""));
    let shown = pages.clone();
    site.host("a.test", move |request: &Request| {
        let page = request.query().strip_prefix("page=").map_or(1, |page| page.parse().unwrap());
        let products = shown.lock().unwrap().split('|').nth(page - 1).unwrap_or_default().split_whitespace();
        let body = match request.path_only() {
            "/list" => products.map(|it| format!("<li><b>{}</b><i>{}</i>", &it[..1], &it[2..])).collect(),
            path => format!("<h1>{}</h1>", &path[1..]),
        };
        let tag = format!("\"{}\"", body.replace(['<', '>'], ""));
        if request.header("if-none-match") == Some(&tag) {
            Reply::status(304)
        } else {
            Reply::html(body).header("ETag", tag)
        }
    });
    pages
}

/// Runs one round for each state of the listing, and compares the new items.
#[track_caller]
fn assert_rounds(rules: &str, rounds: &[(&'static str, &str)]) {
    let site = Site::start();
    let (pages, mut job, mut known) = (listing(&site), job(&site, "/list", rules), 0);
    job.flag("--only-changes");
    for (state, expected) in rounds {
        *pages.lock().unwrap() = state;
        job.complete(DEADLINE);
        job.flag("--refresh");
        let show = |it: &Value| format!("{}:{}{}", it["change"], it["data"]["name"], it["data"]["price"]);
        let mut new: Vec<String> =
            items(&job)[known..].iter().map(|it| show(it).replace('"', "").replace("null", "")).collect();
        known += new.len();
        new.sort();
        assert_eq!(new.join(" "), *expected, "{state}");
    }
}

#[test]
fn a_recrawl_compares_items_by_key_across_pages() {
    let rules = "rules: [{name: r, each: {css: li}, key: name, paginate: {param: page}, fields: {name: {css: b}, price: {css: i}}}]";
    assert_rounds(
        rules,
        &[
            ("a=1 b=1|b=1 c=1|d=1", "new:a1 new:b1 new:c1 new:d1"),
            ("b=1 a=1|b=1 c=2|d=1", "changed:c2"),
            ("b=1 c=2|d=1 e=1|f=1", "gone: new:e1 new:f1"),
            ("a=1 b=1 c=2|d=1 e=1|f=1", "new:a1"),
        ],
    );
}

#[test]
fn a_recrawl_carries_fresh_values_to_a_page_that_has_not_changed() {
    let rules = "rules:
  - {name: list, each: {css: li}, emit: false, paginate: {param: page}, fields: {id: {css: b}, price: {css: i}},
     follow: {url: '/{{ id }}', rule: product, carry: price}}
  - {name: product, fields: {name: {css: h1}, price: {template: '{{ carried.price }}'}}}";
    assert_rounds(
        rules,
        &[("a=1|b=1", "new:a1 new:b1"), ("a=1|b=2", "changed:b2"), ("a=1|b=2|c=1", "new:c1")],
    );
}

#[test]
fn an_item_gets_its_files_or_the_reason_for_each_that_is_missing() {
    let site = Site::start();
    let elsewhere = site.url("cdn.test", "/x.png");
    site.host("cdn.test", |_: &Request| Reply::with("image/png", "x"));
    site.host("a.test", move |request: &Request| match request.path.as_str() {
        "/robots.txt" => Reply::text("User-agent: *\nDisallow: /private"),
        "/shop/" => {
            let sources =
                ["/moved", "/absent", "/private", "/busy", "/large", &elsewhere, "data:,x", "/copy.PNG"];
            Reply::html(sources.map(|source| format!("<img src={source}>")).concat())
        }
        "/moved" => Reply::redirect(302, "/real"),
        "/real" => Reply::with("image/png", "same"),
        "/copy.PNG" => Reply::with("application/octet-stream", "same"),
        "/busy" => Reply::status(500),
        "/large" => Reply::with("image/png", vec![1; 9_000]),
        _ => Reply::not_found(),
    });
    let mut job =
        job(&site, "/shop/", "rules: [{name: r, fields: {images: {css: img, all: true, download: true}}}]");
    job.set("--scope", "prefix")
        .set("--max-depth", "0")
        .set("--max-body", "4096")
        .set("--max-pages", "2")
        .run(DEADLINE);
    assert_eq!(items(&job).len(), 0);
    job.unset("--max-pages").complete(DEADLINE).says(&["lacks a file"]);
    job.flag("--retry-failed").complete(DEADLINE);
    let [item] = &items(&job)[..] else { panic!("{:?}", items(&job)) };
    let path = item["data"]["images"][0].as_str().unwrap();
    assert_eq!(
        (&item["data"]["images"], std::fs::read(job.out().join(path)).unwrap()),
        (&json!([path, path]), b"same".into())
    );
    let causes =
        ["status_404", "robots", "status_500", "--max-body", "--assets-host cdn.test", "not an http"];
    let errors = item["errors"].as_array().unwrap();
    assert!(
        errors.len() == 6 && errors.iter().zip(causes).all(|(it, cause)| it.to_string().contains(cause)),
        "{item}"
    );

    job.flag("--fresh").set("--assets-host", "cdn.test").complete(DEADLINE);
    assert_eq!(items(&job)[0]["data"]["images"].as_array().unwrap().len(), 3);
}

#[test]
fn redirects_keep_the_rule_and_its_values_but_not_the_headers_for_another_host() {
    let site = Site::start();
    site.hosts_under(".test", |request: &Request| match request.path.as_str() {
        "/" => Reply::html("<li>here<li>away<li>private<a href=/new>a plain link</a>"),
        "/robots.txt" => Reply::text("User-agent: *\nDisallow: /private"),
        "/here" => Reply::redirect(301, "/new"),
        "/away" => Reply::redirect(302, request.origin_of("b.test") + "/new"),
        _ => Reply::html(format!("<h1>{}</h1>", request.header("x-id").unwrap_or("nothing"))),
    });
    let rules = "rules:
  - {name: list, each: {css: li}, emit: false, fields: {id: {css: ':scope'}},
     follow: {url: '/{{ id }}', rule: page, carry: id, headers: {X-Id: '{{ id }}'}}}
  - {name: page, fields: {sent: {css: h1}, id: {template: '{{ carried.id }}'}}}";
    let mut job = job(&site, "/", rules);
    job.set("--scope", "any").complete(DEADLINE);
    let mut data: Vec<String> =
        items(&job).iter().map(|it| format!("{} {}", it["data"]["id"], it["data"]["sent"])).collect();
    data.sort();
    assert_eq!(data, [r#""away" "nothing""#, r#""here" "here""#]);
    assert_eq!(site.log().hits("a.test", "/private"), 0);
}

#[test]
fn follow_only_reads_a_sitemap_alike_from_a_seed_and_from_robots_txt() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/robots.txt" => Reply::text("Sitemap: /map.xml"),
        "/map.xml" => {
            let urls =
                ["/p/1", "/about"].map(|path| format!("<url><loc>{}{path}</loc></url>", request.origin()));
            Reply::with("application/xml", format!("<urlset>{}</urlset>", urls.concat()))
        }
        _ => Reply::html("<h1>Title</h1>"),
    });
    for (seed, top, follow, found) in [
        ("/map.xml", "", "", 1),
        ("/", "", "", 1),
        ("/", "sitemaps: true", "follow: {css: a}", 1),
        ("/", "", "follow: {css: a}", 0),
        ("/other", "", "", 0),
    ] {
        let rules = format!(
            "follow-only: true\n{top}\nrules: [{{name: r, match: {{url: /p/}}, fields: {{t: {{css: h1}}}}, {follow}}}]"
        );
        let job = job(&site, seed, &rules);
        let warns = job.complete(DEADLINE).stderr.contains("set `sitemaps`");
        assert_eq!((items(&job).len(), warns), (found, found == 0), "{seed} {rules}");
    }
    assert_eq!(site.log().hits("a.test", "/about"), 0);
}
