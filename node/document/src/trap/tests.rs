//! The detector on generated sites, crawled breadth-first.

use std::collections::{HashSet, VecDeque};

use url::Url;
use xxhash_rust::xxh3::xxh3_64;

use super::{Detector, Page, TrapRules};

/// The text and links of a page, from its URL and the last number in its path or query.
type Site = fn(&Url, u64) -> (String, Vec<String>);

/// Returns the pages fetched (`max_pages` at most) and the links skipped.
fn crawl(site: Site, hosts: usize, max_pages: usize) -> (usize, usize) {
    let detector = Detector::new(TrapRules::new(2026));
    let seed = |host| (Url::parse(&format!("http://h{host}.test/")).unwrap(), String::new(), 0);
    let mut queue: VecDeque<_> = (0..hosts).map(seed).collect();
    let (mut known, mut pages, mut skipped) = (HashSet::new(), 0, 0);
    while let Some((url, referrer, depth)) = queue.pop_front().filter(|_| pages < max_pages) {
        pages += 1;
        let tail = &url[url::Position::BeforePath..];
        let number = tail.rsplit(|c: char| !c.is_ascii_digit()).find_map(|digits| digits.parse().ok());
        let (text, links) = site(&url, number.unwrap_or(0));
        let links: Vec<Url> =
            links.iter().map(|link| url.join(link).unwrap()).filter(|link| !known.contains(link)).collect();
        let page = Page {
            url: &url,
            referrer: &referrer,
            depth,
            title: &text,
            content: &text,
            is_html: true,
            data: None,
            is_secondary: false,
            leads_on: !links.is_empty(),
            reproduces: super::reproduces(&referrer, url.as_str())
                .is_some_and(|it| links.iter().any(|link| link.as_str() == it)),
        };
        let reasons = detector
            .observe(&page)
            .map_or(vec![None; links.len()], |stale| detector.check(&page, &stale, &links));
        for (link, reason) in links.into_iter().zip(reasons) {
            if reason.is_some() {
                skipped += 1;
            } else if known.insert(link.clone()) {
                queue.push_back((link, url.to_string(), depth + 1));
            }
        }
    }
    (pages, skipped)
}

fn word(of: impl ToString) -> String {
    xxh3_64(of.to_string().as_bytes()).to_le_bytes().iter().map(|byte| char::from(b'g' + byte % 20)).collect()
}

/// The months since the year 0 of a URL from [`path_of_month`]. Any other is in 2026.
fn month_of(url: &Url) -> u32 {
    let numbers: Vec<u32> = url.path().split('/').filter_map(|it| it.parse().ok()).collect();
    if let [year, month] = numbers[..] { year * 12 + month - 1 } else { 2026 * 12 }
}

fn path_of_month(month: u32) -> String {
    format!("/archive/{}/{:02}", month / 12, month % 12 + 1)
}

#[test]
fn a_sparse_archive_and_one_of_measurements_stay_whole() {
    let sparse: Site = |url, _| {
        let month = month_of(url);
        let text = if month.is_multiple_of(600) {
            word(month)
        } else {
            format!("Nothing in {}/{}", month % 12 + 1, month / 12)
        };
        (text, vec![path_of_month(month - 1)])
    };
    assert_eq!(crawl(sparse, 1, 5_000), (5_000, 0));
    let weather: Site = |url, _| {
        let month = month_of(url);
        (format!("Rain: {}.{} mm", month % 31, month / 31), vec![path_of_month(month - 1)])
    };
    assert_eq!(crawl(weather, 1, 1_400), (1_400, 0));
}

#[test]
fn traps_end() {
    let traps: [(&str, usize, Site); 12] = [
        ("months in the past", 1_700, |url, _| {
            let month = month_of(url);
            (format!("No events in {}/{}", month % 12 + 1, month / 12), vec![path_of_month(month - 1)])
        }),
        ("relative menu, echoed", 500, |url, _| {
            (
                format!("Shop, news, help. {} was not found", url.path()),
                ["shop/", "news/", "help/", "jobs/", "press/"].map(String::from).into(),
            )
        }),
        ("tracking pixel", 2_000, |url, _| {
            (format!("Home<img src={}>", word(url)), vec!["a/".into(), "b/".into()])
        }),
        ("relative link", 10, |_, _| ("Home".into(), vec!["x/y/index.html".into()])),
        ("relative menu", 100, |_, _| ("Home".into(), (0..10).map(|n| format!("{}/", word(n))).collect())),
        ("relative link, echoed", 20, |url, _| (format!("At {url}"), vec!["x/y/".into()])),
        ("growing query", 10, |url, _| ("Home".into(), vec![format!("?{}&a=b", url.query().unwrap_or(""))])),
        ("empty pages", 110, |_, n| ("No results".into(), vec![format!("?page={}", n + 1)])),
        ("numbered empty pages", 1_600, |_, n| (format!("Page {n}"), vec![format!("?page={}", n + 1)])),
        ("calendar", 600, |_, n| (format!("No events in {n}"), vec![format!("?year={}", n.max(2026) + 1)])),
        ("random words", 5_000, |url, _| ("Sorry".into(), vec![word(url), word(word(url))])),
        ("echoed facets", 10_000, |url, _| {
            let chosen = url.query().unwrap_or("all");
            let filters = (0..9).map(|n| format!("f{n}=1")).filter(|filter| !chosen.contains(filter));
            (format!("Shoes {chosen}"), filters.map(|filter| format!("?{chosen}&{filter}")).collect())
        }),
    ];
    for (name, limit, site) in traps {
        let (pages, skipped) = crawl(site, 1, limit);
        assert!(pages < limit && skipped > 0, "{name}: {pages} pages, {skipped} skipped");
    }
}

#[test]
fn sites_that_yield_new_content_lose_nothing() {
    let sites: [(&str, Site); 8] = [
        ("a table of numbers for two filters", |url, _| {
            let hash = xxh3_64(url.as_str().as_bytes());
            let links = (0..3).map(|k| format!("?country={}&topic={}", word(hash + k), word(k)));
            (format!("{}", hash % 1_000_000_007), links.collect())
        }),
        ("alike pages that each lead to a file", |url, n| match (url.path(), url.query()) {
            ("/", _) => (
                word(n),
                (0..300).map(|k| format!("/get?{n}={k}")).chain([format!("/?page={}", n + 1)]).collect(),
            ),
            (_, Some(query)) if !query.ends_with("&now") => {
                ("Your download is ready".into(), vec![format!("?{query}&now")])
            }
            _ => (word(url), Vec::new()),
        }),
        ("tree of dates", |url, _| match url.path().len() {
            ..10 => (format!("Index of {}", url.path()), (1..30).map(|k| format!("{k:02}/")).collect()),
            _ => (word(url), Vec::new()),
        }),
        ("ids like dates", |_, n| (word(n), vec![format!("/product/48213/01/{}", n + 1)])),
        ("catalogue", |_, n| {
            (format!("Item {n}"), (1..4).map(|k| format!("/?a=b&c=d&id={}", n * 3 + k)).collect())
        }),
        ("gallery", |_, n| (format!("<img src={n}.jpg>Next"), vec![format!("/photo/{}", n + 1)])),
        ("identical lists of new items", |url, n| match url.path() {
            "/" => ("List".into(), vec![format!("/item/{n}"), format!("/?page={}", n + 1)]),
            _ => (word(n), Vec::new()),
        }),
        ("sold-out items", |url, n| match url.path() {
            "/" => (
                word(n),
                (0..300).map(|k| format!("/{n}/{k}")).chain([format!("/?page={}", n + 1)]).collect(),
            ),
            _ => ("Sold out".into(), Vec::new()),
        }),
    ];
    for (name, site) in sites {
        assert_eq!(crawl(site, 1, 12_000), (12_000, 0), "{name}");
    }
}

#[test]
fn traps_end_on_many_hosts_at_once() {
    let (pages, skipped) = crawl(|_, _| ("Home".into(), vec!["x/".into()]), 10_000, 100_000);
    assert_eq!(skipped, 10_000, "after {pages} pages");
}
