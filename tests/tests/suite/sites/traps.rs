//! Traps end without a budget, and pages that only look like traps are fetched.

use dolomedes_tests::site::{Reply, Request, Site};

use super::{assert_titles, job_for, leaf};
use crate::mini::{DEADLINE, as_is, crawl, crawl_fixtures, page};

/// For a trap that ends only after thousands of pages.
const LONG: std::time::Duration = DEADLINE.saturating_mul(3);

#[test]
fn traps_end_by_themselves_and_the_summary_counts_what_was_skipped() {
    let site = Site::start();
    let traps = ["traps/calendar", "traps/path", "traps/facets", "traps/soft-404"];
    let done = crawl_fixtures(&site, &traps, |job| _ = job.set("--per-host", "8"));
    assert!(done.records.len() < 2_000, "{} records", done.records.len());
    let summary = done.finished.summary();
    let skipped = summary["skipped"].as_object().unwrap();
    for trap in traps {
        assert!(
            skipped.keys().any(|pattern| pattern.contains(&trap.replace("404", "*"))),
            "{trap}: {skipped:?}"
        );
    }
    let in_records: u64 =
        done.records.all.iter().filter_map(|record| record.0["links"]["trap"].as_u64()).sum();
    assert_eq!(skipped.values().filter_map(|count| count.as_u64()).sum::<u64>(), in_records);
    done.finished.says(&["--traps off"]);
}

#[test]
fn traps_off_follows_every_link() {
    let done = crawl_fixtures(&Site::start(), &["traps/path"], |job| {
        job.set("--traps", "off").set("--max-pages", "50");
    });
    assert_eq!(done.records.len(), 50);
}

#[test]
fn trap_like_urls_and_error_pages_drop_nothing() {
    let mut paths: Vec<String> = (0..12).map(|n| format!("/show?newsId=202401{n:02}")).collect();
    paths.extend(["/product/48213/01", "/a/a/a/a/a/a", "/gone/500"].map(String::from));
    paths.push("/d".repeat(40));
    let links: Vec<String> = (0..150).map(|n| format!("/gone/{n}")).chain(paths.clone()).collect();
    let site = Site::start();
    site.host("a.test", move |request: &Request| match request.path.as_str() {
        "/" => Reply::page("Home", ["/list"]),
        "/list" => Reply::page("List", &links),
        path if path.starts_with("/gone/") && path != "/gone/500" => Reply::not_found(),
        _ => leaf(request),
    });
    assert_titles(&crawl(&site, [site.url("a.test", "/")], as_is).records, paths);
}

/// A name without digits.
fn name(number: usize) -> String {
    number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')).collect()
}

/// 150 products, twelve to a page, and a link that switches each of 16 filters. A filter hides an eighth of the products.
fn shop(request: &Request) -> Reply {
    match request.path_only() {
        "/" => return Reply::page("Home", ["/shop"]),
        "/shop" => {}
        _ => return leaf(request),
    }
    let parameter = |prefix| request.query().split('&').find_map(|it| it.strip_prefix(prefix));
    let number: usize = parameter("p=").map_or(0, |it| it.parse().unwrap());
    let chosen: Vec<char> =
        parameter("f=").unwrap_or_default().chars().filter(char::is_ascii_lowercase).collect();
    let address = |filters: &[char], number: usize| {
        let filters: Vec<String> = filters.iter().map(char::to_string).collect();
        format!("/shop?f={}&p={number}", filters.join(","))
    };
    let is_hidden = |product: usize, filter: char| {
        fastrand::Rng::with_seed(product as u64 * 128 + filter as u64).u8(..8) == 0
    };
    let hits: Vec<usize> =
        (0..150).filter(|it| !chosen.iter().any(|filter| is_hidden(*it, *filter))).collect();
    let mut body = format!("<p>{} products", hits.len());
    for filter in 'a'..='p' {
        let switched: Vec<char> = ('a'..='p').filter(|it| chosen.contains(it) != (*it == filter)).collect();
        body += &format!("<a href='{}'>{filter}</a>", address(&switched, 0));
    }
    for product in hits.iter().skip(number * 12).take(12) {
        body += &format!("<a href=/item/{product}>Product {}</a>", name(*product));
    }
    if chosen.is_empty() && hits.len() > number * 12 + 12 {
        body += &format!("<a href='{}'>Next</a>", address(&[], number + 1));
    }
    Reply::html(page("Clothes", &body))
}

#[test]
fn a_shop_gives_its_products_first_and_its_filters_end() {
    let (_site, mut job) = job_for("/", shop);
    job.set("--max-pages", "300").complete(DEADLINE);
    assert_titles(&job.records(), (0..150).map(|product| format!("/item/{product}")));
    let finished = job.set("--max-pages", "5000").complete(LONG).says(&["trap suspected", "/shop?*"]);
    assert_eq!(finished.summary()["end"], "finished");
}

/// Months of 28 days that lead back and forth without end. The only event is ten years back.
fn calendar(request: &Request) -> Reply {
    let Some(date) = request.path.strip_prefix("/calendar/") else {
        return if request.path == "/" { Reply::page("Home", ["/calendar/2026/06"]) } else { leaf(request) };
    };
    let numbers: Vec<usize> = date.split('/').map(|it| it.parse().unwrap()).collect();
    let month = numbers[0] * 12 + numbers[1] - 1;
    let address = |month: usize| format!("/calendar/{}/{:02}", month / 12, month % 12 + 1);
    let mut body = format!("<a href={}>Back</a><a href={}>On</a>", address(month - 1), address(month + 1));
    for day in 1..=28 {
        body += &format!("<a href={}/{day:02}>{day}</a>", address(month));
    }
    if date == "2016/06" {
        body += "<a href=/fair>The fair</a>";
    }
    Reply::html(page(&format!("{} {}", name(month % 12), date.replace('/', " ")), &body))
}

#[test]
fn a_calendar_ends_and_keeps_its_event() {
    let (_site, mut job) = job_for("/", calendar);
    let finished = job.set("--max-pages", "10000").complete(LONG).says(&["calendar"]);
    assert_eq!(finished.summary()["end"], "finished");
    assert_titles(&job.records(), ["/fair"]);
}
