//! Sitemaps and feeds, however they are reached and labelled.

use dolomedes_tests::site::zoo::encodings::gzip;
use dolomedes_tests::site::{Reply, Request, Site};

use super::{assert_titles, leaf};
use crate::mini::{as_is, crawl};

fn urlset(request: &Request, path: &str) -> String {
    format!("<urlset><url><loc>{}{path}</loc></url></urlset>", request.origin())
}

#[test]
fn sitemaps_and_feeds_are_read_as_seeds_as_links_and_from_robots_txt() {
    const PATHS: [&str; 6] = ["/rss", "/atom", "/map.xml.gz", "/map.txt", "/map.php", "/page"];
    for (seeded, linked, named) in [(true, false, false), (false, true, false), (false, true, true)] {
        let site = Site::start();
        site.host("a.test", move |request: &Request| {
            let item = format!("{}/item", request.path);
            match request.path.as_str() {
                "/robots.txt" if named => {
                    Reply::text(PATHS.map(|path| format!("Sitemap: {path}\n")).concat())
                }
                "/" if linked => Reply::page("Home", PATHS),
                "/rss" => Reply::with(
                    "application/rss+xml",
                    format!("<rss><channel><item><link>{item}</link></item></channel></rss>"),
                ),
                "/atom" => {
                    Reply::with("text/xml", format!("<feed><entry><link href='{item}'/></entry></feed>"))
                }
                "/map.xml.gz" => {
                    Reply::with("application/octet-stream", gzip(urlset(request, &item).as_bytes()))
                }
                "/map.txt" => Reply::text(request.origin() + &item),
                "/map.php" => Reply::html(urlset(request, &item)),
                "/page" => Reply::page("No sitemap", [item]),
                _ => leaf(request),
            }
        });
        let seeds = if seeded { &PATHS[..] } else { &["/"] };
        let done = crawl(&site, seeds.iter().map(|path| site.url("a.test", path)), as_is);
        assert_titles(&done.records, PATHS.map(|path| format!("{path}/item")));
    }
}

#[test]
fn include_patterns_do_not_apply_to_the_children_of_the_last_of_many_sitemaps() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/robots.txt" => Reply::text("Sitemap: /missing.xml\n".repeat(1_500) + "Sitemap: /index.xml"),
        "/index.xml" => {
            Reply::with("text/xml", "<sitemapindex><sitemap><loc>/child.xml</loc></sitemap></sitemapindex>")
        }
        "/child.xml" => Reply::with("text/xml", urlset(request, "/blog/a")),
        _ => leaf(request),
    });
    let done = crawl(&site, [site.url("a.test", "/")], |job| _ = job.set("--include", "/blog/"));
    assert_titles(&done.records, ["/blog/a"]);
}

#[test]
fn a_sitemap_may_exceed_the_default_body_limit() {
    let site = Site::start();
    site.hosts_under(".test", |request: &Request| match request.path.as_str() {
        "/robots.txt" if request.host == "named.test" => Reply::text("Sitemap: /map.xml"),
        "/map.xml" => Reply::with("text/xml", "<urlset>")
            .repeated(format!("<!--{}-->", "x".repeat(1 << 10)), 18 << 10)
            .body(format!("<url><loc>/{}</loc></url></urlset>", request.host)),
        _ => leaf(request),
    });
    let done = crawl(&site, [site.url("named.test", "/"), site.url("seed.test", "/map.xml")], as_is);
    assert_titles(&done.records, ["/named.test", "/seed.test"]);
}

#[test]
fn the_last_content_type_counts() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/" => Reply::text("<a href=/joined>").header("Content-Type", "text/html"),
        "/joined" => Reply::with("text/plain, text/html, */*", "<a href=/a>"),
        _ => leaf(request),
    });
    assert_titles(&crawl(&site, [site.url("a.test", "/")], as_is).records, ["/a"]);
}
