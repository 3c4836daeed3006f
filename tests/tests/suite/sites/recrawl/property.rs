//! After any change to a site, a refresh yields what a fresh crawl would, and `gone` for what has disappeared.
//!
//! The only further pages are those that an earlier round knew and that still answer, with what they link to. Half of the seeds
//! have none, because their front page links to everything.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use dolomedes_tests::{
    outcome::{Record, Records},
    process::Job,
    site::{Reply, Request, Site},
    wait::eventually,
};
use fastrand::Rng;
use serde_json::Value;

use super::items::items;
use crate::mini::DEADLINE;

const PAGES: usize = 12;
const REFRESHES: u32 = 3;
const RULES: &str =
    "rules: [{name: link, each: {css: a}, fields: {to: {css: a, attr: href}, page: {xpath: //title}}}]";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Plain,
    Tagged,
    Missing,
    Failing,
    Moved(u16, usize),
    MetaRefresh(usize),
    /// Sets a cookie and redirects to itself.
    CookieCheck,
    /// Redirects to a page that sets a cookie and leads back.
    SignOn,
    /// Redirects to itself with a new session id.
    Session,
    /// Redirects to a URL that is valid for one round.
    Signed,
}

#[derive(Clone, Debug)]
struct Page {
    kind: Kind,
    version: u32,
    links: Vec<usize>,
}

#[derive(Debug)]
struct World {
    round: u32,
    pages: Vec<Page>,
    front: Page,
    has_index: bool,
    sitemap: Option<Vec<usize>>,
    disallowed: Option<usize>,
}

fn some_pages(rng: &mut Rng) -> Vec<usize> {
    (0..rng.usize(..4)).map(|_| rng.usize(..PAGES)).collect()
}

/// Two digits, so that no path is a prefix of another.
fn path(page: usize) -> String {
    format!("/v1/p{page:02}")
}

impl Page {
    fn random(rng: &mut Rng) -> Self {
        let kind = match rng.u8(..18) {
            0 | 1 => Kind::Missing,
            2 => Kind::Failing,
            3 => Kind::Moved(301, rng.usize(..PAGES)),
            4 => Kind::Moved(302, rng.usize(..PAGES)),
            5 => Kind::MetaRefresh(rng.usize(..PAGES)),
            6 => Kind::CookieCheck,
            7 => Kind::SignOn,
            8 => Kind::Session,
            9 => Kind::Signed,
            10..13 => Kind::Plain,
            _ => Kind::Tagged,
        };
        Self { kind, version: rng.u32(..), links: some_pages(rng) }
    }

    fn serve(&self, request: &Request) -> Reply {
        let tag = format!("\"{}\"", self.version);
        if request.header("if-none-match") == Some(&tag) {
            return Reply::status(304);
        }
        let page = Reply::page(
            &self.version.to_string(),
            self.links.iter().copied().map(path).chain(["/outside".into()]),
        );
        match self.kind {
            Kind::Plain => page,
            Kind::MetaRefresh(to) => {
                page.header("Refresh", format!("0; url={}", path(to))).header("ETag", tag)
            }
            _ => page.header("ETag", tag),
        }
    }
}

impl World {
    fn new(rng: &mut Rng) -> Self {
        let has_index = rng.bool();
        let links = if has_index { (0..PAGES).collect() } else { vec![0, 1] };
        let front = Page { kind: Kind::Tagged, version: 0, links };
        let pages = (0..PAGES).map(|_| Page::random(rng)).collect();
        Self {
            round: 0,
            pages,
            front,
            has_index,
            sitemap: rng.bool().then(|| some_pages(rng)),
            disallowed: None,
        }
    }

    fn change(&mut self, rng: &mut Rng) {
        self.round += 1;
        for _ in 0..rng.usize(..6) {
            let page = &mut self.pages[rng.usize(..PAGES)];
            match rng.u8(..8) {
                0 => self.sitemap = rng.bool().then(|| some_pages(rng)),
                1 => self.disallowed = rng.bool().then(|| rng.usize(..PAGES)),
                2 if !self.has_index => {
                    (self.front.links, self.front.version) = (some_pages(rng), rng.u32(..))
                }
                3 | 4 => (page.links, page.version) = (some_pages(rng), rng.u32(..)),
                _ => *page = Page::random(rng),
            }
        }
    }

    fn is_missing(&self, url: &str) -> bool {
        (0..PAGES).any(|number| self.pages[number].kind == Kind::Missing && url.ends_with(&path(number)))
    }

    fn reloads_forever(&self, url: &str) -> bool {
        (0..PAGES).any(|number| {
            self.pages[number].kind == Kind::MetaRefresh(number) && url.ends_with(&path(number))
        })
    }

    fn serve(&self, request: &Request) -> Reply {
        let (origin, round) = (request.origin(), self.round);
        let (name, rest) = request.path.split_at(request.path.len().min(7));
        let number = name.strip_prefix("/v1/p").and_then(|number| number.parse::<usize>().ok());
        let Some(page) = number.map(|number| &self.pages[number]) else {
            return match (request.path.as_str(), &self.sitemap) {
                ("/robots.txt", sitemap) => {
                    let disallowed = self.disallowed.map_or_default(path);
                    let sitemap =
                        sitemap.as_ref().map_or(String::new(), |_| format!("Sitemap: {origin}/map.xml"));
                    Reply::text(format!("User-agent: *\nDisallow: {disallowed}\n{sitemap}\n"))
                }
                ("/map.xml", Some(listed)) => {
                    let paths = listed.iter().copied().map(path).chain(["/outside".into()]);
                    let entries: String =
                        paths.map(|path| format!("<url><loc>{origin}{path}</loc></url>")).collect();
                    Reply::with("application/xml", format!("<urlset>{entries}</urlset>"))
                }
                ("/latest/", _) => Reply::redirect(302, "/v1/"),
                ("/v1/" | "/outside", _) => self.front.serve(request),
                _ => Reply::not_found(),
            };
        };
        let cookie = format!("{}={round}", &name[4..]);
        let has_cookie = request.header("cookie").is_some_and(|cookies| cookies.contains(&cookie));
        let back = || Reply::redirect(302, name).header("Set-Cookie", format!("{cookie}; Path=/"));
        match (page.kind, rest) {
            (Kind::SignOn, "-sign-on?back=1") => back(),
            (Kind::Signed, _) if rest == format!("-file?until={round}") => page.serve(request),
            (Kind::Session, _) if rest.starts_with("?jsessionid=") => page.serve(request),
            (Kind::Missing, _) => Reply::not_found(),
            _ if !rest.is_empty() => Reply::status(410),
            (Kind::Failing, _) => Reply::status(500),
            (Kind::Moved(status, to), _) => Reply::redirect(status, path(to)),
            (Kind::CookieCheck, _) if !has_cookie => back(),
            (Kind::SignOn, _) if !has_cookie => Reply::redirect(302, format!("{name}-sign-on?back=1")),
            (Kind::Session, _) => Reply::redirect(302, format!("{name}?jsessionid={}", request.visit)),
            (Kind::Signed, _) => Reply::redirect(302, format!("{name}-file?until={round}")),
            _ => page.serve(request),
        }
    }
}

fn without_session(record: &Record) -> &str {
    record.url().split("?jsessionid").next().unwrap()
}

fn has_content(record: &&Record) -> bool {
    matches!(record.status(), Some(200 | 304)) && record.outcome() == "fetched"
}

/// The digest of each page with content.
fn digests(records: &[Record]) -> BTreeMap<&str, &str> {
    records
        .iter()
        .filter(has_content)
        .map(|record| (without_session(record), record.text("digest")))
        .collect()
}

/// The pages that a reader knows who takes in only new, changed and gone records.
fn pages_by_changes(records: &[Record]) -> BTreeMap<&str, &str> {
    let mut known = BTreeMap::new();
    for record in records {
        match record.text("change") {
            "gone" => _ = known.remove(without_session(record)),
            "new" | "changed" if has_content(&record) => {
                known.insert(without_session(record), record.text("digest"));
            }
            _ => {}
        }
    }
    known
}

/// The same for items, as the data by page and id.
fn items_by_changes(job: &Job) -> BTreeMap<String, BTreeMap<String, Value>> {
    let mut known: BTreeMap<String, BTreeMap<String, Value>> = BTreeMap::new();
    for item in items(&job.out()) {
        let page = known.entry(without_session(&Record(item.clone())).to_owned()).or_default();
        match item["change"].as_str() {
            Some("gone") => page.remove(&item["id"].to_string()),
            _ => page.insert(item["id"].to_string(), item["data"].clone()),
        };
    }
    known.retain(|_, items| !items.is_empty());
    known
}

fn check(seed: u64) {
    let rng = &mut Rng::with_seed(seed);
    let (site, world) = (Site::start(), Arc::new(Mutex::new(World::new(rng))));
    let served = world.clone();
    site.host("a.test", move |request: &Request| served.lock().unwrap().serve(request));
    let (start, max_depth) =
        (if rng.bool() { "/latest/" } else { "/v1/" }, rng.choice(["1", "2", "", ""]).unwrap());
    let new_job = || {
        let mut job = Job::new(&site);
        job.seed(site.url("a.test", start))
            .set("--scope", "prefix")
            .set("--retry-delay", "1")
            .set("--traps", "off");
        job.set("--rules-text", RULES)
            .flag("--only-changes")
            .flag("--refresh")
            .set("--first-byte-timeout", "20s");
        if !max_depth.is_empty() {
            job.set("--max-depth", max_depth);
        }
        job
    };
    let job = new_job();
    job.complete(DEADLINE);
    let mut ever = BTreeSet::new();
    for round in 1..=REFRESHES {
        let before = Records::read(&job.out()).unwrap().all;
        let items_before = items_by_changes(&job);
        world.lock().unwrap().change(rng);
        if rng.bool() {
            let (requests, mut running) = (site.log().len() + rng.usize(..PAGES), job.start());
            eventually("the time to kill", DEADLINE, || {
                (site.log().len() >= requests || !running.is_running()).then_some(()).ok_or(())
            });
            running.kill();
        }
        let (summary, fresh_job) = (job.complete(DEADLINE), new_job());
        fresh_job.complete(DEADLINE);

        let (all, fresh) =
            (Records::read(&job.out()).unwrap().all, Records::read(&fresh_job.out()).unwrap().all);
        let (added, world) = (&all[before.len()..], world.lock().unwrap());
        let told: Vec<String> = added
            .iter()
            .map(|it| format!("{} {} {} {}", it.url(), it.0["depth"], it.0["status"], it.text("change")))
            .collect();
        let shortfalls = summary.summary()["shortfalls"].to_string();
        let context = format!(
            "seed {seed}, round {round}, from {start}, depth {max_depth:?}: {world:?}\n{told:#?}\n{shortfalls}"
        );
        let (refreshed, known) = (digests(added), pages_by_changes(&all));
        let (mut known_items, fresh_items) = (items_by_changes(&job), items_by_changes(&fresh_job));
        if shortfalls.contains("gone_unconfirmed") {
            // The run says that it keeps the items of a listing that is still linked, but answers 404.
            known_items.retain(|url, _| !world.is_missing(url));
        }
        if shortfalls.contains("gone_held") {
            // Over half of the items have vanished, and the run says that it keeps them.
            known_items.retain(|url, items| {
                if !world.reloads_forever(url) {
                    items.retain(|id, _| fresh_items.get(url).is_some_and(|fresh| fresh.contains_key(id)));
                }
                !items.is_empty()
            });
        }
        for (url, digest) in digests(&fresh) {
            assert_eq!(refreshed.get(url), Some(&digest), "{url} in this round; {context}");
            assert_eq!(known.get(url), Some(&digest), "{url} by its changes; {context}");
            let mut expected = fresh_items.get(url);
            if world.reloads_forever(url) {
                // Like any page that fails, it keeps its items, and the run says so.
                assert!(shortfalls.contains("redirect_loop"), "{url}; {context}");
                expected = items_before.get(url);
            }
            assert_eq!(known_items.get(url), expected, "the items of {url}; {context}");
        }
        if world.has_index {
            assert_eq!(refreshed, digests(&fresh), "{context}");
        }
        // A file that its page has stopped redirecting to is gone, with its items.
        let is_replaced = |url: &str| {
            url.split_once("-file?").is_some_and(|(page, _)| {
                !refreshed.contains_key(url)
                    && added.iter().any(|it| it.url() == page && !it.text("change").is_empty())
            })
        };
        let stale =
            known.keys().copied().chain(known_items.keys().map(String::as_str)).find(|url| is_replaced(url));
        assert_eq!(stale, None, "{context}");
        assert!(refreshed.keys().all(|url| url.contains("/v1/")), "{context}");
        for record in added.iter().filter(|it| has_content(it) && it.text("change") == "new") {
            // Only a redirect's target is ever forgotten.
            assert!(
                record.0["hops"] != 0 || !ever.contains(record.url()),
                "{} is not new; {context}",
                record.url()
            );
        }
        ever.extend(
            added.iter().filter(|it| has_content(it) && it.0["hops"] == 0).map(|it| it.url().to_owned()),
        );
        ever.retain(|url| known.contains_key(url.as_str()));
        for (number, page) in world.pages.iter().enumerate() {
            let url = site.url("a.test", &path(number));
            let is_reached = fresh.iter().any(|record| record.url() == url && record.status().is_some());
            if page.kind == Kind::Missing
                && (is_reached || ever.contains(&url) && world.disallowed != Some(number))
            {
                assert!(
                    !known.contains_key(&*url) && !known_items.contains_key(&url),
                    "{url} is gone; {context}"
                );
            }
        }
        // A page has up to two hops of its own. A kill can leave one more behind.
        assert!(summary.number("urls") <= 3 * PAGES as u64 + 3, "{context}");
    }
}

fn check_all(seeds: impl Iterator<Item = u64> + Send) {
    let seeds = Mutex::new(seeds);
    let next = || seeds.lock().unwrap().next();
    std::thread::scope(|scope| {
        (0..4).for_each(|_| drop(scope.spawn(|| std::iter::from_fn(next).for_each(check))))
    });
}

#[test]
fn a_refresh_yields_what_a_fresh_crawl_would() {
    // In seed 65, a page starts to reload forever. In 367, a shorter path has a page visited again before its redirect returns.
    // In 623 and 805, most items vanish.
    check_all((0..4).chain([65, 367, 623, 805]));
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn a_refresh_yields_what_a_fresh_crawl_would_for_1000_seeds() {
    check_all(0..1_000);
}
