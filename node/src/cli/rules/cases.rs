//! `dolomedes rules test`: saved pages, each with a case file that says where it came from and what the rules must give.

use std::{
    collections::{BTreeMap, HashSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use clap::Args;
use dolomedes_crawl::crawl::SinglePage;
use dolomedes_document::scan::ContentType;
use dolomedes_document::url::AsWritten as _;
use dolomedes_items::{Input, RuleVersion};
use dolomedes_options::document::read_text;
use dolomedes_rules::{Problem, RequestRecord};
use dolomedes_sink::{archive::MAX_BODY, sink::files_below};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use url::Url;

use super::{Report, pages, trial};
use crate::cli::Usage;

/// Follows the name of the page's file.
const SUFFIX: &str = ".case.json";

#[derive(Args)]
pub(super) struct TestArgs {
    #[command(flatten)]
    handlers: crate::cli::handlers::HandlerArgs,
    /// Rule file
    rules: PathBuf,
    /// Directory of saved pages, as `rules try --save` writes them
    dir: PathBuf,
    /// Accept the current results: write them to the case files
    #[arg(long)]
    update: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// Only those that the rules read, since others may hold secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request: Option<RequestRecord>,
    /// The `rule`, `data` and any `errors` of each.
    #[serde(default)]
    items: Vec<Value>,
    /// `None` if they are not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    requests: Option<Vec<Value>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

impl Case {
    /// The same case with what the rules give for `page`.
    async fn run(&self, page: &Path, version: &Arc<RuleVersion>) -> anyhow::Result<Self> {
        let mut input =
            pages::read(page, MAX_BODY).with_context(|| format!("cannot read `{}`", page.display()))?;
        input.url = Url::parse_as_written(&self.url).context("`url` is not a URL")?;
        input.content_type = self.content_type.as_deref().and_then(ContentType::parse).or(input.content_type);
        input.request = self.request.as_ref().map_or_default(RequestRecord::to_request).into();
        for (name, values) in &self.headers {
            for value in values {
                let mut add = || {
                    anyhow::Ok(input.headers.try_append(
                        name.parse::<http::HeaderName>()?,
                        http::HeaderValue::from_bytes(value.as_bytes())?,
                    )?)
                };
                add().with_context(|| format!("the header `{name}` is invalid; correct or remove it"))?;
            }
        }
        let output = SinglePage::stored(input).items(version, &mut HashSet::new()).await;
        let item = |line: serde_json::Result<serde_json::Map<String, Value>>| {
            let is_kept = |(key, value): &(String, Value)| {
                key == "rule" || key == "data" || key == "errors" && *value != json!([])
            };
            anyhow::Ok(line?.into_iter().filter(is_kept).collect())
        };
        let items = serde_json::Deserializer::from_slice(&output.lines).into_iter().map(item);
        Ok(Self {
            url: self.url.clone(),
            content_type: self.content_type.clone(),
            headers: self.headers.clone(),
            request: self.request.clone(),
            items: items.collect::<anyhow::Result<_>>()?,
            requests: self
                .requests
                .as_ref()
                .map(|_| trial::requests(&output).iter().map(trial::request_json).collect()),
            notes: Problem::notes(&output.found.problems),
        })
    }

    fn text(&self) -> anyhow::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }
}

#[expect(clippy::disallowed_methods, reason = "a case that the user asks to save or update")]
fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    dolomedes_storage::file::write_synced(path, bytes)
        .with_context(|| format!("cannot write `{}`", path.display()))
}

/// Writes a page and its case file, and returns the page's path. The same request replaces its earlier case.
pub(super) async fn save(dir: &Path, input: Input, version: &Arc<RuleVersion>) -> anyhow::Result<PathBuf> {
    dolomedes_storage::file::create_dirs(dir)
        .with_context(|| format!("cannot create `{}`", dir.display()))?;
    let essence = input.content_type.as_ref().map_or("", |it| &it.essence);
    let extension = ["html", "json", "xml"].into_iter().find(|it| essence.contains(it)).unwrap_or("txt");
    let words = input.url.path().split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name: String = words.flat_map(|word| word.chars().chain(['-'])).take(60).collect();
    let hash = xxhash_rust::xxh3::xxh3_64(format!("{} {}", input.url, input.request.identity()).as_bytes());
    let page = dir.join(format!("{name}{:08x}.{extension}", hash >> 32));
    write(&page, &input.body)?;
    let charset = input.content_type.as_ref().and_then(|it| it.charset.as_ref());
    let mut headers: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, value) in &input.headers {
        if version.rules.headers().contains(name.as_str()) {
            headers
                .entry(name.to_string())
                .or_default()
                .push(String::from_utf8_lossy(value.as_bytes()).into());
        }
    }
    let case = Case {
        headers,
        url: input.url.to_string(),
        content_type: input
            .content_type
            .as_ref()
            .map(|_| charset.map_or(essence.into(), |it| format!("{essence}; charset={it}"))),
        request: (!input.request.is_plain()).then(|| input.request.record()),
        requests: Some(Vec::new()),
        ..Case::default()
    };
    let path = PathBuf::from(format!("{}{SUFFIX}", page.display()));
    write(&path, case.run(&page, version).await?.text()?.as_bytes())?;
    Ok(page)
}

/// The flag says whether all cases passed.
pub(super) async fn test(args: &TestArgs) -> anyhow::Result<(Report, bool)> {
    let version = Arc::new(RuleVersion::load(&args.rules).map_err(Usage)?);
    args.handlers.install().map_err(Usage)?;
    dolomedes_items::handlers::check(&version.rules).await.map_err(Usage)?;
    let cases = find(&args.dir).map_err(Usage)?;
    let (mut text, mut results, mut differing) = (String::new(), Vec::new(), 0);
    for (page, path) in &cases {
        let compare = async {
            let expected: Case = serde_json::from_str(&read_text(path, MAX_BODY)?)?;
            anyhow::Ok((expected.text()?, expected.run(page, &version).await?.text()?))
        };
        let (expected, got) =
            compare.await.with_context(|| format!("in `{}`", path.display())).map_err(Usage)?;
        let diff = dolomedes_report::diff::of_files("expected", &expected, "got", &got);
        let state = match (expected == got, args.update) {
            (true, _) => "ok",
            (false, true) => write(path, got.as_bytes()).map(|()| "updated")?,
            (false, false) => "failed",
        };
        differing += usize::from(expected != got);
        text += &format!("{state} {}\n{diff}", page.display());
        results.push(json!({"page": page, "result": state, "diff": diff}));
    }
    let (passed, failed) = (cases.len() - differing, if args.update { 0 } else { differing });
    text += &format!("{passed} passed, {differing} {}\n", if args.update { "updated" } else { "failed" });
    Ok(((text, json!({"passed": passed, "failed": failed, "cases": results})), failed == 0))
}

/// Each page with its case file.
fn find(dir: &Path) -> anyhow::Result<Vec<(PathBuf, PathBuf)>> {
    let mut files = files_below(dir)?;
    files.sort();
    let page_of = |path: &PathBuf| Some((PathBuf::from(path.to_str()?.strip_suffix(SUFFIX)?), path.clone()));
    let cases: Vec<_> = files.iter().filter_map(page_of).collect();
    ensure!(
        !cases.is_empty(),
        "`{}` has no *{SUFFIX} file; make some with `rules try --save`",
        dir.display()
    );
    let is_page = |path: &&PathBuf| {
        path.extension().is_some_and(|it| ["html", "htm", "json", "xml"].iter().any(|known| it == *known))
    };
    let used: HashSet<&PathBuf> = cases.iter().flat_map(|(page, case)| [page, case]).collect();
    for path in files.iter().filter(is_page).filter(|path| !used.contains(path)) {
        eprintln!("warning: `{0}` is not tested, because there is no `{0}{SUFFIX}`", path.display());
    }
    Ok(cases)
}
