//! The simulated web: a link graph over a few hosts, with latencies, transient errors and the expected result of a crawl. It
//! is independent of the crawler.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use fastrand::Rng;

/// How a page responds after its transient errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// 200, with links.
    Page,
    /// 404.
    Missing,
    /// 500, always.
    Broken,
    /// Forbidden by robots.txt.
    Private,
}

#[derive(Clone, Debug)]
struct Page {
    kind: Kind,
    links: Vec<String>,
    bytes: u64,
    /// The transient errors that the first requests get.
    transient_errors: VecDeque<Answer>,
}

#[derive(Clone, Debug)]
struct Site {
    dead: bool,
    /// robots.txt, or none.
    robots: Option<String>,
    /// How often robots.txt fails first.
    robots_errors: u32,
    crawl_delay_ms: u64,
    latency_ms: u64,
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// Nothing: the connection fails.
    NoResponse,
    /// A response.
    Response {
        /// Its status.
        status: u16,
        /// Its `Retry-After`, in milliseconds.
        retry_after_ms: Option<u64>,
        /// Its body, for robots.txt only.
        body: String,
        /// The size of its body.
        bytes: u64,
        /// The links in it.
        links: Vec<String>,
    },
}

impl Answer {
    fn status(status: u16, retry_after_ms: Option<u64>) -> Self {
        Self::Response { status, retry_after_ms, body: String::new(), bytes: 0, links: Vec::new() }
    }
}

/// The expected outcome of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expected {
    /// Fetched, with a body of this many bytes.
    Fetched(u64),
    /// Disallowed by robots.txt.
    Refused,
    /// Failed permanently.
    Failed,
}

/// The generated hosts and pages.
#[derive(Debug)]
pub(crate) struct Web {
    /// The length of a second on this web, in milliseconds.
    second_ms: u64,
    sites: BTreeMap<String, Site>,
    pages: BTreeMap<String, Page>,
    /// Requests that were sent for each page.
    pub(crate) requests: BTreeMap<String, u32>,
    rng: Rng,
}

impl Web {
    /// Generates a web whose transient errors end before the last attempt. A smaller `second_ms` shortens all waits.
    pub(crate) fn new(mut rng: Rng, second_ms: u64) -> Self {
        let (mut sites, mut pages) = (BTreeMap::new(), BTreeMap::<String, Page>::new());
        let hosts = rng.u64(2..=5);
        let mut urls = Vec::new();
        for host in 0..hosts {
            let name = format!("http://h{host}.test");
            let dead = host > 0 && rng.u8(..) < 50;
            let crawl_delay_ms = if rng.u8(..) < 60 { 2 * second_ms } else { 0 };
            let mut robots = "User-agent: *\nDisallow: /private\n".to_owned();
            if crawl_delay_ms > 0 {
                robots.push_str(&format!("Crawl-delay: {}\n", crawl_delay_ms as f64 / 1e3));
            }
            let site = Site {
                dead,
                robots: (crawl_delay_ms > 0 || rng.u8(..) < 200).then_some(robots),
                robots_errors: u32::from(rng.u8(..) < 50),
                crawl_delay_ms,
                latency_ms: rng.u64(2..=400) * second_ms / 1_000,
            };
            let mut silences = 2;
            for number in 0..rng.u64(2..=20) {
                let kind = match rng.u8(..) {
                    _ if number == 0 => Kind::Page,
                    0..18 => Kind::Missing,
                    18..26 => Kind::Broken,
                    26..44 if site.robots.is_some() => Kind::Private,
                    _ => Kind::Page,
                };
                let folder = if kind == Kind::Private { "private" } else { "p" };
                let url = format!("{name}/{folder}/{number}");
                let transient_errors = transient_errors(&mut rng, &mut silences, second_ms);
                let bytes = if kind == Kind::Page { 1_000 + number } else { 100 };
                urls.push(url.clone());
                pages.insert(url, Page { kind, links: Vec::new(), bytes, transient_errors });
            }
            sites.insert(name, site);
        }
        // A tree reaches most pages; further links make it a graph.
        for (at, url) in urls.iter().enumerate().skip(1) {
            let from = urls[rng.usize(at.saturating_sub(6)..at)].clone();
            link(&mut pages, &from, url);
        }
        for _ in 0..urls.len() * 2 {
            let (from, to) = (&urls[rng.usize(..urls.len())], &urls[rng.usize(..urls.len())]);
            link(&mut pages, from, to);
        }
        Self { second_ms, sites, pages, requests: BTreeMap::new(), rng }
    }

    /// The length of a second on this web, in milliseconds.
    pub(super) fn second_ms(&self) -> u64 {
        self.second_ms
    }

    /// The time to get a connection, usually zero because it is reused.
    pub(super) fn connecting_ms(&self, rng: &mut Rng) -> u64 {
        if rng.u8(..) < 64 { rng.u64(1..=3 * self.second_ms) } else { 0 }
    }

    /// The seed URL.
    pub(crate) fn seed(&self) -> String {
        "http://h0.test/p/0".to_owned()
    }

    /// The crawl delay that a host asks for.
    pub(super) fn crawl_delay_ms(&self, host: &str) -> u64 {
        self.sites.get(host).map_or(0, |site| site.crawl_delay_ms)
    }

    /// Responds to a request for a host's robots.txt. Also returns the latency.
    pub(super) fn robots(&mut self, host: &str) -> (Answer, u64) {
        let Some(site) = self.sites.get_mut(host) else { return (Answer::NoResponse, 1) };
        let took_ms = 1 + self.rng.u64(..=site.latency_ms);
        if site.dead {
            return (Answer::NoResponse, took_ms);
        }
        if site.robots_errors > 0 {
            site.robots_errors -= 1;
            return (Answer::status(503, None), took_ms);
        }
        let answer = match &site.robots {
            Some(body) => Answer::Response {
                status: 200,
                retry_after_ms: None,
                body: body.clone(),
                bytes: body.len() as u64,
                links: Vec::new(),
            },
            None => Answer::status(404, None),
        };
        (answer, took_ms)
    }

    /// Answers the request for a page.
    pub(super) fn get(&mut self, url: &str) -> (Answer, u64) {
        *self.requests.entry(url.to_owned()).or_default() += 1;
        let site = self.sites.iter().find(|(name, _)| host_of(url) == name.as_str());
        let Some((_, site)) = site else { return (Answer::NoResponse, 1) };
        let slow = if self.rng.u8(..) < 4 { 20 * self.second_ms } else { 0 };
        let took_ms = 1 + slow + self.rng.u64(..=site.latency_ms);
        let Some(page) = self.pages.get_mut(url).filter(|_| !site.dead) else {
            return (Answer::NoResponse, took_ms);
        };
        if let Some(error) = page.transient_errors.pop_front() {
            return (error, took_ms);
        }
        let status = match page.kind {
            Kind::Page | Kind::Private => 200,
            Kind::Missing => 404,
            Kind::Broken => 500,
        };
        let links = if status == 200 { page.links.clone() } else { Vec::new() };
        let bytes = page.bytes;
        (Answer::Response { status, retry_after_ms: None, body: String::new(), bytes, links }, took_ms)
    }

    /// The expected outcome of every URL reachable from the seed.
    pub(crate) fn truth(&self) -> BTreeMap<String, Expected> {
        let mut truth = BTreeMap::new();
        let (mut open, mut known) = (vec![self.seed()], BTreeSet::from([self.seed()]));
        while let Some(url) = open.pop() {
            let (Some(page), Some(site)) = (self.pages.get(&url), self.sites.get(host_of(&url))) else {
                continue;
            };
            let expected = match page.kind {
                _ if site.dead => Expected::Failed,
                Kind::Broken => Expected::Failed,
                Kind::Private => Expected::Refused,
                Kind::Page | Kind::Missing => Expected::Fetched(page.bytes),
            };
            if matches!(expected, Expected::Fetched(_)) && page.kind == Kind::Page {
                open.extend(page.links.iter().filter(|link| known.insert((*link).clone())).cloned());
            }
            truth.insert(url, expected);
        }
        truth
    }
}

fn link(pages: &mut BTreeMap<String, Page>, from: &str, to: &str) {
    if let Some(page) = pages.get_mut(from) {
        page.links.push(to.to_owned());
    }
}

/// Scheme and authority of a URL of this web.
pub(super) fn host_of(url: &str) -> &str {
    let path = url.find("://").and_then(|at| url[at + 3..].find('/').map(|slash| at + 3 + slash));
    &url[..path.unwrap_or(url.len())]
}

/// At most two, so that the third attempt succeeds; connections fail seldom enough that no breaker opens.
fn transient_errors(rng: &mut Rng, silences: &mut u32, second_ms: u64) -> VecDeque<Answer> {
    let mut transient_errors = VecDeque::new();
    while transient_errors.len() < 2 && rng.u8(..) < 40 {
        transient_errors.push_back(match rng.u8(..4) {
            0 if *silences > 0 => {
                *silences -= 1;
                Answer::NoResponse
            }
            0 | 1 => Answer::status(503, Some(second_ms * rng.u64(1..=90))),
            2 => Answer::status(429, Some(second_ms * rng.u64(1..=30))),
            _ => Answer::status(503, None),
        });
    }
    transient_errors
}
