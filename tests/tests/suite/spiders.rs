//! Built requests, keys and downloads, together with recrawls, redirects, sitemaps and limits.

use std::sync::{Arc, Mutex};
use std::time::Duration;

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
            ("a=1 b=1 c=2", "gone: gone: gone:"),
            ("a=1 b=1 c=2|d=1|f=2", "new:d1 new:f2"),
        ],
    );
}

#[test]
fn a_key_that_moves_to_a_slow_page_is_no_change() {
    let (site, has_moved) = (Site::start(), Arc::new(Mutex::new(false)));
    let shown = has_moved.clone();
    site.hosts_under(".test", move |request: &Request| {
        let (item, nothing) = (Reply::html("<li><b>x</b>"), Reply::html("<p>none"));
        match (&*request.host, request.path_only(), *shown.lock().unwrap()) {
            ("a.test", "/", _) => Reply::redirect(302, "/old").after(Duration::from_millis(200)),
            ("a.test", "/old", false) => item,
            ("www.a.test", "/", true) => item.after(Duration::from_secs(4)),
            _ => nothing,
        }
    });
    let mut job = job(&site, "/", "rules: [{name: r, each: {css: li}, key: name, fields: {name: {css: b}}}]");
    job.set("--first-byte-timeout", "30s").set("--total-timeout", "30s");
    job.seed(site.url("www.a.test", "/")).flag("--only-changes").complete(DEADLINE);
    *has_moved.lock().unwrap() = true;
    job.flag("--refresh").complete(DEADLINE);
    let mut lines = items(&job);
    lines.sort_by_key(|line| line["fetched_at"].to_string());
    let changes: Vec<_> = lines.iter().map(|line| &line["change"]).collect();
    assert_eq!(changes, ["new"], "{lines:?}");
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
fn a_recrawl_repeats_no_old_cursor_and_keeps_a_listing_whose_page_is_unreadable() {
    let (site, round) = (Site::start(), Arc::new(Mutex::new(0)));
    let shown = round.clone();
    site.host("a.test", move |request: &Request| {
        match (request.query().strip_prefix("at="), *shown.lock().unwrap()) {
            (_, 3) => Reply::html("<h1>Maintenance</h1>"),
            (None, round) => Reply::with("application/json", format!(r#"{{"next": "snapshot{round}"}}"#)),
            (Some(snapshot), _) => {
                Reply::with("application/json", format!(r#"{{"id": 1, "seen": "{snapshot}"}}"#))
            }
        }
    });
    let rules = "start: {url: ORIGIN, rule: r}
rules: [{name: r, key: id, fields: {id: {json: $.id}, seen: {json: $.seen}}, follow: {json: $.next, param: at}}]";
    for rules in [rules.replace("ORIGIN", &site.url("a.test", "/")), rules.lines().nth(1).unwrap().to_owned()]
    {
        let (mut job, is_named) = (job(&site, "/", &rules), rules.starts_with("start"));
        for now in 1..=if is_named { 3 } else { 2 } {
            *round.lock().unwrap() = now;
            let said = job.flag("--only-changes").complete(DEADLINE).stderr;
            assert_eq!(said.contains("cannot read it"), now == 3, "{said}");
            job.flag("--refresh");
        }
        let changes: Vec<_> =
            items(&job).iter().map(|it| json!([it["change"], it["data"]["seen"]])).collect();
        assert_eq!(changes, [json!(["new", "snapshot1"]), json!(["changed", "snapshot2"])], "{rules}");
    }
}

#[test]
fn a_listing_goes_on_from_its_own_url_after_a_redirect() {
    let site = Site::start();
    site.host("a.test", |request: &Request| {
        match (request.query().strip_prefix("page="), request.path_only().strip_prefix("/list/")) {
            (Some(page), None) => Reply::redirect(301, format!("/list/{page}")),
            (_, page) => Reply::html(format!("<li>{}", page.map_or("1", |page| page.min("4")))),
        }
    });
    let job = job(
        &site,
        "/list",
        "rules: [{name: r, each: {css: li}, paginate: {param: page}, fields: {n: {css: li}}}]",
    );
    job.complete(DEADLINE);
    assert_eq!(
        items(&job).iter().map(|item| item["data"]["n"].clone()).collect::<Vec<_>>(),
        ["1", "2", "3", "4"]
    );

    let rules = "rules: [{name: r, each: {css: li}, paginate: {param: page}, fields: {n: {css: li}}}]";
    self::job(&site, "/list?page=1", rules).complete(DEADLINE).says(&["use `paginate` with `url`"]);
    let by_url = self::job(&site, "/list?page=1", &rules.replace("param: page", "url: '/list/{{ page }}'"));
    assert!(!by_url.complete(DEADLINE).stderr.contains("warning"));
    assert_eq!(items(&by_url).len(), 4);
}

#[test]
fn the_result_of_a_post_is_fetched_before_the_next_post() {
    let (site, session) = (Site::start(), Mutex::new(String::new()));
    site.host("a.test", move |request: &Request| match (&*request.method, request.path.as_str()) {
        ("POST", _) => {
            *session.lock().unwrap() = request.query().to_owned();
            Reply::redirect(303, "/wait")
        }
        (_, "/wait") => Reply::redirect(302, "/result"),
        _ => Reply::html(format!("<h1>{}</h1>", session.lock().unwrap())),
    });
    let rules = format!(
        "start: {{url: '{}?{{{{ q }}}}', method: POST, for: {{q: {{to: 30}}}}}}
rules: [{{name: r, fields: {{got: {{css: h1, type: number}}, asked: {{template: '{{{{ carried.q }}}}'}}}}}}]",
        site.url("a.test", "/search")
    );
    let mut job = Job::new(&site);
    job.set("--rules-text", rules).complete(DEADLINE);
    let items = items(&job);
    assert!(
        items.len() == 30 && items.iter().all(|item| item["data"]["got"] == item["data"]["asked"]),
        "{items:?}"
    );
}

#[test]
fn a_session_that_ends_through_two_redirects_loses_no_page_and_keeps_the_delay() {
    let (site, pages_left) = (Site::start(), Mutex::new(0));
    site.host("a.test", move |request: &Request| {
        let mut left = pages_left.lock().unwrap();
        match (&*request.method, request.path.as_str()) {
            ("POST", _) => {
                *left = 3;
                // This server does not read bodies, so the connection cannot be used again.
                Reply::html("Welcome").header("Connection", "close")
            }
            (_, "/robots.txt") => Reply::not_found(),
            (_, "/enter") => Reply::html("<form method=post><input type=password name=p></form>"),
            (_, "/auth/check") => Reply::redirect(302, if *left == 0 { "/enter" } else { "/" }),
            _ if *left == 0 => Reply::redirect(302, "/auth/check"),
            _ => {
                *left -= 1;
                Reply::page("Page", (1..8).map(|n| format!("/{n}")))
            }
        }
    });
    let mut job = job(&site, "/", "rules: [{name: r, fields: {title: {css: title}}}]");
    job.set("--middleware", "{hosts: a.test, login: {url: /enter, password: x, success: {text: Welcome}}}");
    job.set("--delay", "60").set("--per-host", "4").complete(DEADLINE);
    assert_eq!((items(&job).len(), site.log().hits("a.test", "/auth/check")), (8, 0));
    assert!(site.log().min_gap("a.test").unwrap().as_millis() >= 30, "{:?}", site.log().closest("a.test"));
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
