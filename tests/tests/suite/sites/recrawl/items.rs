//! `--change-by` and `--only-changes`.

use std::{fs, path::Path};

use dolomedes_tests::{
    process::Job,
    site::{Answer, Reply, Request, Script, Site},
};
use serde_json::Value;

use super::history;
use crate::mini::DEADLINE;

const RULES: &str = "rules: [{name: offer, each: {css: li}, fields: {name: {css: b}, price: {css: i}}}]";

pub(super) fn items(out: &Path) -> Vec<Value> {
    fs::read_to_string(out.join("items.jsonl"))
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// One page whose token changes at visit 2, its text at 3, and its items at 4 and 5. Then it is gone.
fn shop() -> (Site, Job) {
    let site = Site::start();
    site.host("a.test", |request: &Request| {
        let offers: &[_] = match (request.path.as_str(), request.visit) {
            ("/", 1..=3) => &[("tea", 1), ("jam", 2)],
            ("/", 4) => &[("tea", 1), ("jam", 3), ("oil", 4)],
            ("/", 5) => &[("tea", 1)],
            _ => return Reply::not_found(),
        };
        let list: String =
            offers.iter().map(|(name, price)| format!("<li><b>{name}</b><i>{price}</i>")).collect();
        Reply::html(format!(
            "<input type=hidden value={}><p>day {}<ul>{list}</ul>",
            request.visit,
            request.visit.max(2)
        ))
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).flag("--refresh").set("--rules-text", RULES);
    (site, job)
}

#[test]
fn change_by_selects_what_is_compared() {
    for (by, second, third) in [
        ("body", "changed", "changed"),
        ("content", "unchanged", "changed"),
        ("items", "unchanged", "unchanged"),
    ] {
        let (site, mut job) = shop();
        job.set("--change-by", by);
        (0..4).for_each(|_| drop(job.complete(DEADLINE)));
        assert_eq!(
            history(&job.out(), &site.url("a.test", "/")),
            format!("200 new, 200 {second}, 200 {third}, 200 changed")
        );
        assert!(!fs::read_to_string(job.out().join("pages.jsonl")).unwrap().contains("\"content\""));
        assert_eq!(items(&job.out()).len(), 9);
    }
}

#[test]
fn only_changes_writes_new_changed_and_gone_items_to_every_sink() {
    let (_site, mut job) = shop();
    job.flag("--only-changes").set("--sink", "csv");
    (0..6).for_each(|_| drop(job.complete(DEADLINE)));
    assert_eq!(items(&job.out()).len(), 6, "a missing seed deletes nothing by itself");
    job.flag("--accept-gone").complete(DEADLINE);
    let items = items(&job.out());
    let first_name =
        |item: &Value| &items.iter().find(|first| first["id"] == item["id"]).unwrap()["data"]["name"];
    let told: Vec<String> = items
        .iter()
        .map(|item| {
            format!("{} {} {}", first_name(item), item["change"], item["changed_fields"]).replace('"', "")
        })
        .collect();
    assert_eq!(
        told,
        [
            "tea new null",
            "jam new null",
            "jam changed [price]",
            "oil new null",
            "jam gone null",
            "oil gone null",
            "tea gone null"
        ]
    );
    let mut csv = csv::Reader::from_path(job.out().join("csv/items/offer.csv")).unwrap();
    let column = csv.headers().unwrap().iter().position(|name| name == "_change").unwrap();
    let changes: Vec<String> = csv.records().map(|row| row.unwrap()[column].to_owned()).collect();
    assert_eq!(changes, items.iter().map(|item| item["change"].as_str().unwrap()).collect::<Vec<_>>());
}

#[test]
fn a_value_that_was_cut_off_is_corrected_by_the_next_visit() {
    const PAGE: &str = "<li><b>tea</b><i>125</i><li><b>jam</b><i>2</i>";
    let site = Site::start();
    site.host("a.test", |request: &Request| match (request.path.as_str(), request.visit) {
        ("/", 2) => Script::ok("Content-Type: text/html\r\nContent-Length: 99\r\n").send(&PAGE[..19]).into(),
        ("/", _) => Answer::from(Reply::html(PAGE)),
        _ => Reply::not_found().into(),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/"))
        .flag("--refresh")
        .flag("--only-changes")
        .set("--rules-text", RULES)
        .set("--max-attempts", "1");
    (0..3).for_each(|_| drop(job.complete(DEADLINE)));
    let prices: Vec<Value> = items(&job.out()).iter().map(|item| item["data"]["price"].clone()).collect();
    assert_eq!(prices, ["125", "2", "12", "125", "2"]);
}

#[test]
fn a_target_that_no_redirect_leads_to_is_gone_with_its_items() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match (request.path.as_str(), request.header("if-none-match")) {
        ("/", _) => Reply::page("", ["/r"]),
        ("/r", _) => Reply::redirect(302, format!("/{}", request.visit.min(2))),
        (_, Some(_)) => Reply::status(304),
        (path, None) => Reply::html(format!("<li><b>{path}</b>")).header("ETag", "\"1\""),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).flag("--refresh").flag("--only-changes").set("--rules-text", RULES);
    let [.., last] = [(); 3].map(|()| job.complete(DEADLINE));
    assert_eq!(history(&job.out(), &site.url("a.test", "/1")), "200 new, null gone");
    let of_first: Vec<Value> =
        items(&job.out()).into_iter().filter(|item| item["url"] == site.url("a.test", "/1")).collect();
    assert_eq!(of_first.iter().map(|item| &item["change"]).collect::<Vec<_>>(), ["new", "gone"]);
    assert_eq!((last.number("urls"), last.number("failed")), (3, 0));
    assert!(!last.stderr.contains("warning"), "the rule's items are only unchanged: {}", last.stderr);
}

#[test]
fn item_options_need_rules() {
    let (_site, mut job) = shop();
    job.unset("--rules-text").flag("--only-changes").run(DEADLINE).expect_code(2).says(&["add --rules"]);
    job.unset("--only-changes")
        .set("--change-by", "items")
        .run(DEADLINE)
        .expect_code(2)
        .says(&["add --rules"]);
}
