//! `POST /v2/map`: the URLs that a page links to and that its host's sitemaps list.

use std::collections::{HashSet, VecDeque};

use axum::Json;
use dolomedes_crawl::crawl::Scrape;
use dolomedes_document::{
    sitemap::{self, SitemapFormat, SitemapLimits},
    url::{AsWritten as _, CanonicalRules, registrable_domain, route::page_url},
};
use dolomedes_items::Input;
use schemars::JsonSchema;
use serde::Serialize;
use url::Url;

use super::{
    Call,
    document::warning,
    error::{Body, Error},
    scrape::{compute, deadline, successful},
};

const DEFAULT_LIMIT: usize = 5_000;
const MAX_LIMIT: usize = 100_000;
const MAX_SITEMAPS: usize = 50;

/// The distinct URLs of one site.
struct Links {
    site: Url,
    has_subdomains: bool,
    /// Whether only the URLs below the path of `site` count.
    is_section: bool,
    keeps_query: bool,
    /// In lower case.
    search: Vec<String>,
    limit: usize,
    seen: HashSet<String>,
    list: Vec<String>,
    is_cut: bool,
}

impl Links {
    /// Returns the sitemaps of an index, and a warning if entries are missing.
    fn add_sitemap(&mut self, input: &Input, is_guess: bool) -> (Vec<Url>, Option<String>) {
        let mut entries = Vec::new();
        let charset = input.content_type.as_ref().and_then(|it| it.charset.as_deref());
        let limits = SitemapLimits::default();
        let report = sitemap::read(&input.body, Some(&input.url), charset, &limits, &mut |found| {
            if let sitemap::Found::Entry(entry) = found {
                entries.extend(input.url.join_as_written(&entry.loc));
            }
        });
        if report.format != SitemapFormat::Index {
            entries.drain(..).for_each(|entry: Url| self.add(entry.as_str()));
        }

        let is_absent = is_guess && report.entries == 0;
        let is_cut = report.cap.is_some() || report.broken || input.truncated;
        let is_whole = is_absent || !is_cut && report.format != SitemapFormat::Unknown && report.errors == 0;
        (entries, (!is_whole).then(|| format!("the sitemap {} cannot be read whole", input.url)))
    }

    fn add(&mut self, link: &str) {
        let Some(mut url) = Url::parse_as_written(link)
            .ok()
            .and_then(|url| page_url(url, &CanonicalRules::default(), true).ok())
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
        let is_below = !self.is_section
            || url
                .path()
                .strip_prefix(section(&self.site))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        if is_on_site
            && is_below
            && self.search.iter().all(|word| text.contains(word))
            && !self.seen.contains(url.as_str())
        {
            self.is_cut = self.list.len() == self.limit;
            if !self.is_cut {
                self.list.push(url.to_string());
                self.seen.insert(url.into());
            }
        }
    }
}

/// The start of the paths in the section of a page.
fn section(page: &Url) -> &str {
    match page.path().rsplit_once('/') {
        Some((directory, name))
            if name.is_empty()
                || name
                    .rsplit_once('.')
                    .is_some_and(|(_, extension)| extension.starts_with(char::is_alphabetic)) =>
        {
            directory
        }
        _ => page.path(),
    }
}

/// Version 1 lists plain URLs, and version 2 objects.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Mapped<L> {
    success: bool,
    pub links: Vec<L>,
    pub warning: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Link {
    url: String,
}

impl From<String> for Link {
    fn from(url: String) -> Self {
        Self { url }
    }
}

pub(super) async fn map<L: From<String>>(call: Call, Body(body): Body) -> Result<Json<Mapped<L>>, Error> {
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
        is_section: options.take("filterByPath")?.unwrap_or(call.version == 1),
        has_subdomains: options.take("includeSubdomains")?.unwrap_or(true),
        keeps_query: !options.take("ignoreQueryParameters")?.unwrap_or(true),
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
    let mut warnings = Vec::new();
    if reads_page {
        let mut page = successful(fetch(url).await?)?;
        links.site = page.input.url.clone();
        (links, warnings) = compute(move || {
            links.add(page.input.url.as_str());
            page.outline(true).links.iter().for_each(|link| links.add(link));
            (links, page.diagnostics.texts().map(str::to_owned).collect())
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
        if is_guess && fetched.as_ref().is_ok_and(|page| page.status.is_client_error()) {
            continue;
        }
        match fetched.and_then(successful) {
            Err(error) => warnings.push(error.text),
            Ok(page) => {
                let (nested, problem);
                ((nested, problem), links) =
                    compute(move || (links.add_sitemap(&page.input, is_guess), links)).await?;
                waiting.extend(nested.into_iter().take(MAX_SITEMAPS));
                warnings.extend(problem);
            }
        }
    }

    warnings.extend(links.is_cut.then(|| "there are more URLs than `limit`".to_owned()));
    let warning = warning(warnings.iter().map(String::as_str));
    Ok(Json(Mapped { success: true, links: links.list.into_iter().map(L::from).collect(), warning }))
}
