//! `POST /v2/map`: the URLs that a page links to and that its host's sitemaps list.

use std::collections::{HashSet, VecDeque};

use axum::{Extension, Json};
use dolomedes_crawl::crawl::{Scrape, SinglePage};
use dolomedes_document::{
    sitemap::{self, SitemapFormat, SitemapLimits},
    url::{CanonicalRules, registrable_domain, route::page_url},
};
use http::StatusCode;
use serde_json::{Value, json};
use url::Url;

use super::{
    Call,
    document::Outline,
    error::{Body, Error},
    flags::Dialect,
    scrape::{compute, deadline},
};

const DEFAULT_LIMIT: usize = 5_000;
const MAX_LIMIT: usize = 100_000;
const MAX_SITEMAPS: usize = 50;

/// The distinct URLs of one site.
struct Links {
    site: Url,
    has_subdomains: bool,
    keeps_query: bool,
    /// In lower case.
    search: Vec<String>,
    limit: usize,
    seen: HashSet<String>,
    list: Vec<Value>,
    is_cut: bool,
}

impl Links {
    fn add(&mut self, link: &str) {
        let Some(mut url) =
            Url::parse(link).ok().and_then(|url| page_url(url, &CanonicalRules::default(), true).ok())
        else {
            return;
        };
        if !self.keeps_query {
            url.set_query(None);
        }
        let host = |url: &Url| url.host_str().map(|host| host.trim_start_matches("www.").to_owned());
        let domain = registrable_domain(&self.site).filter(|_| self.has_subdomains);
        let is_on_site =
            host(&url) == host(&self.site) || domain.is_some() && registrable_domain(&url) == domain;
        let text = url.as_str().to_lowercase();
        if is_on_site
            && self.search.iter().all(|word| text.contains(word))
            && !self.seen.contains(url.as_str())
        {
            self.is_cut = self.list.len() == self.limit;
            if !self.is_cut {
                self.list.push(json!({"url": url.as_str()}));
                self.seen.insert(url.into());
            }
        }
    }
}

pub(super) async fn map(Extension(call): Extension<Call>, Body(body): Body) -> Result<Json<Value>, Error> {
    call.require_write().await?;
    let mut options = call.options(body)?;
    let (url, deadline) = (options.url()?, deadline(options.take("timeout")?)?);
    let (reads_page, reads_sitemaps) = match options.take::<String>("sitemap")?.as_deref() {
        None | Some("include") => (true, true),
        Some("skip") => (true, false),
        Some("only") => (false, true),
        Some(_) => return Err(Error::bad("`sitemap` must be `include`, `skip` or `only`")),
    };
    let mut links = Links {
        site: url.clone(),
        has_subdomains: options.take("includeSubdomains")?.unwrap_or(true),
        keeps_query: !options.take("ignoreQueryParameters")?.unwrap_or(call.dialect() == Dialect::Firecrawl),
        search: options
            .take::<String>("search")?
            .unwrap_or_default()
            .split_whitespace()
            .map(str::to_lowercase)
            .collect(),
        limit: options.take("limit")?.unwrap_or(DEFAULT_LIMIT),
        seen: HashSet::new(),
        list: Vec::new(),
        is_cut: false,
    };
    if !(1..=MAX_LIMIT).contains(&links.limit) {
        return Err(Error::bad(format!("`limit` must be 1 to {MAX_LIMIT}")));
    }
    options.finish()?;
    let fetch = |url| call.fetch(Scrape::new(url, deadline));
    let successful = |page: SinglePage| match page.response.status {
        status if status.is_success() => Ok(page),
        status => {
            Err(Error::new(StatusCode::FAILED_DEPENDENCY, format!("{} has status {status}", page.input.url)))
        }
    };
    let mut warnings = Vec::new();
    if reads_page {
        let page = successful(fetch(url).await?)?;
        warnings = page.notes;
        links.site = page.input.url.clone();
        links = compute(move || {
            links.add(page.input.url.as_str());
            Outline::of(&page.input, true).links.iter().for_each(|link| links.add(link));
            links
        })
        .await?;
    }
    let mut waiting: VecDeque<Url> =
        if reads_sitemaps { call.api.scraper.sitemaps(&links.site).await.into() } else { VecDeque::new() };
    // A guess, so its absence is no problem.
    let usual = links.site.join("/sitemap.xml").ok().filter(|_| reads_sitemaps && waiting.is_empty());
    waiting.extend(usual.clone());
    let mut read = HashSet::new();
    while let Some(url) = waiting.pop_front().filter(|_| !links.is_cut) {
        if read.len() == MAX_SITEMAPS {
            warnings.push(format!("only {MAX_SITEMAPS} sitemaps were read; a crawl reads all"));
            break;
        }
        if !read.insert(url.clone()) {
            continue;
        }
        let is_guess = usual.as_ref() == Some(&url);
        let fetched = fetch(url).await;
        if is_guess && fetched.as_ref().is_ok_and(|page| page.response.status.is_client_error()) {
            continue;
        }
        match fetched.and_then(successful) {
            Err(error) => warnings.push(error.text),
            Ok(page) => {
                let (url, nested, is_whole);
                (links, url, nested, is_whole) = compute(move || {
                    let mut entries = Vec::new();
                    let charset = page.input.content_type.as_ref().and_then(|it| it.charset.as_deref());
                    let limits = SitemapLimits::default();
                    let report = sitemap::read_fetched(
                        &page.input.body,
                        Some(&page.input.url),
                        charset,
                        &limits,
                        &mut |found| {
                            if let sitemap::Found::Entry(entry) = found {
                                entries.push(entry.loc);
                            }
                        },
                    );
                    let mut entries: Vec<Url> =
                        entries.iter().filter_map(|entry| page.input.url.join(entry).ok()).collect();
                    if report.format != SitemapFormat::Index {
                        entries.drain(..).for_each(|entry| links.add(entry.as_str()));
                    }
                    let is_read = report.format != SitemapFormat::Unknown
                        && report.errors == 0
                        && report.cap.is_none()
                        && !report.broken;
                    (
                        links,
                        page.input.url,
                        entries,
                        is_read && !page.input.truncated || is_guess && report.entries == 0,
                    )
                })
                .await?;
                waiting.extend(nested.into_iter().take(MAX_SITEMAPS));
                warnings.extend((!is_whole).then(|| format!("the sitemap {url} cannot be read whole")));
            }
        }
    }
    warnings.extend(links.is_cut.then(|| "there are more URLs than `limit`".to_owned()));
    let warning = (!warnings.is_empty()).then(|| warnings.join(". "));
    if call.version == 1 {
        links.list.iter_mut().for_each(|link| *link = link["url"].take());
    }
    Ok(Json(json!({"success": true, "links": links.list, "warning": warning})))
}
