//! `dolomedes rules try`: one rule file on one document, and on the pages that it leads to.

use std::{
    collections::{HashSet, VecDeque},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use clap::Args;
use dolomedes_crawl::crawl::SinglePage;
use dolomedes_items::{self as items, Health, Output, RuleVersion};
use dolomedes_options::{NetworkOptions, units};
use dolomedes_rules::{Planned, Request};
use serde_json::{Map, Value, json};
use url::Url;

use super::{
    Report, cases,
    pages::{Pages, RenderArgs},
};
use crate::cli::{Usage, handlers::HandlerArgs};

#[derive(Args)]
pub(super) struct TryArgs {
    /// Rule file
    rules: PathBuf,
    /// An http or https URL, or a local HTML, XML or JSON file [default: the first request in `start`]
    #[arg(value_name = "URL|FILE")]
    document: Option<String>,
    /// Treat the document as coming from this URL, for `match` and relative links
    #[arg(long, value_name = "URL", requires = "document", value_parser = <Url as dolomedes_document::url::AsWritten>::parse_as_written)]
    url: Option<Url>,
    /// Treat the document as requested for this rule
    #[arg(long, value_name = "NAME", requires = "document")]
    rule: Vec<String>,
    /// The values that were carried to the document, as a JSON object
    #[arg(long, value_name = "JSON", requires = "document")]
    carried: Option<String>,
    /// Set one of the `args` of the rules (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    arg: Vec<String>,
    /// Also fetch up to this many of the requests that the rules make on the same host, and show their results
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=1_000))]
    follow: u16,
    /// Time between those requests
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = units::millis)]
    delay: u64,
    /// Save each page with its results in this directory, as a case for `rules test`
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    #[command(flatten)]
    network: NetworkOptions,
    #[command(flatten)]
    render: RenderArgs,
    #[command(flatten)]
    handlers: HandlerArgs,
}

/// Plain links too.
pub(super) fn requests(output: &Output) -> Vec<Planned> {
    let plain = output.found.extraction.follow.iter();
    let plain = plain.map(|it| Planned {
        url: it.url.clone(),
        priority: it.priority,
        request: Request::default(),
        is_link: true,
    });
    output.found.requests.iter().cloned().chain(plain).collect()
}

pub(super) fn request_json(Planned { url, request, .. }: &Planned) -> Value {
    let mut shown: Map<_, _> = [("url".to_owned(), url.as_str().into())].into_iter().collect();
    if let Value::Object(record) = json!(request.record()) {
        shown.extend(record.into_iter().filter(|(key, _)| key != "id"));
    }
    shown.into()
}

fn request_text(Planned { url, request, .. }: &Planned) -> String {
    let parts = [
        request.method.clone(),
        Some(url.to_string()),
        request.body.clone(),
        (!request.rules.is_empty()).then(|| format!("for rule {}", request.rules.join(", "))),
        (!request.carried.is_empty()).then(|| format!("with {}", request.carried)),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// What the pages so far have given.
#[derive(Default)]
struct Trial {
    keeps_routes: bool,
    health: Health,
    keys: HashSet<u128>,
    text: String,
    notes: Vec<String>,
    requests: Vec<Planned>,
    known: HashSet<(Url, String)>,
    /// By rule, so that a few pages show every rule.
    waiting: VecDeque<(String, VecDeque<Planned>)>,
}

impl Trial {
    fn note(&mut self, note: String) {
        eprintln!("warning: {note}");
        self.notes.push(note);
    }

    async fn read(
        &mut self,
        mut page: SinglePage,
        version: &Arc<RuleVersion>,
        args: &TryArgs,
    ) -> anyhow::Result<()> {
        let input = &page.input;
        if let Some(dir) = &args.save {
            eprintln!("saved {}", cases::save(dir, input.clone(), version).await?.display());
        }
        let host = input.url.host_str().map(|host| host.trim_start_matches("www.").to_owned());
        self.known.insert((input.url.clone(), input.request.identity()));
        let mut output = page.items(version, &mut self.keys).await;
        if !self.keeps_routes {
            output.found.extraction.drop_routes();
        }
        self.health.count(&output.found.extraction.counts);
        self.health.count_duplicates(&output.duplicates, &output.conflicts);
        self.text += std::str::from_utf8(&output.lines)?;
        page.diagnostics.texts().for_each(|text| self.note(text.to_owned()));
        output
            .found
            .extraction
            .counts
            .iter()
            .for_each(|(name, counts)| eprintln!("{}", items::describe(name, counts)));
        output
            .found
            .repeats
            .iter()
            .for_each(|name| eprintln!("rule {name}: the page repeats earlier ones, so the listing ends"));
        for planned in requests(&output) {
            if !self.known.insert((planned.url.clone(), planned.request.identity())) && args.follow > 0 {
                continue;
            }
            eprintln!("follow {}", request_text(&planned));
            self.requests.push(planned.clone());
            if planned.url.host_str().map(|it| it.trim_start_matches("www.")) == host.as_deref() {
                let rules = planned.request.rules.join(" ");
                match self.waiting.iter_mut().find(|(known, _)| *known == rules) {
                    Some((_, queue)) => queue.push_back(planned),
                    None => self.waiting.push_back((rules, [planned].into())),
                }
            }
        }
        Ok(())
    }

    fn next(&mut self) -> Option<Planned> {
        self.waiting.retain(|(_, queue)| !queue.is_empty());
        let next = self.waiting.front_mut()?.1.pop_front();
        self.waiting.rotate_left(1);
        next
    }
}

fn first_request(args: &TryArgs, version: &RuleVersion) -> anyhow::Result<Request> {
    if let Some(name) = args.rule.iter().find(|name| version.rules.names().all(|known| known != *name)) {
        anyhow::bail!("--rule: the file has no rule `{name}`");
    }
    let carried = args.carried.as_deref().map(serde_json::from_str::<Map<String, Value>>).transpose();
    let carried = carried.context(r#"--carried must be a JSON object, such as '{"name": "Lamp"}'"#)?;
    let carried = carried.map_or_default(|values| Value::Object(values).to_string());
    Ok(Request { rules: args.rule.clone(), carried, ..Request::default() })
}

pub(super) async fn run(args: &TryArgs) -> anyhow::Result<Report> {
    let version = Arc::new(RuleVersion::load_with(&args.rules, &args.arg).map_err(Usage)?);
    args.handlers.install().map_err(Usage)?;
    items::handlers::check(&version.rules).await.map_err(Usage)?;
    let network = crate::cli::proxy_variables::network(&args.network)?;
    let today = dolomedes_options::clock::rfc3339_ms(dolomedes_options::clock::wall_ms())
        .get(..10)
        .and_then(|day| day.parse().ok());
    let start = version.rules.start_on(today).next().transpose().map_err(anyhow::Error::msg)?;
    let url = match &args.document {
        Some(document) => Pages::url_of(document)?.or(args.url.clone()),
        None => start.as_ref().map(|start| start.url.clone()),
    };
    let seeds: Vec<String> = url.into_iter().map(String::from).collect();
    let pages = Pages::new(&network, &seeds, Duration::from_millis(args.delay))?;
    let fetches = args.follow > 0 || args.document.as_ref().is_none_or(|document| document.contains("://"));
    let pages =
        pages.rendering(&args.render, &network, Some(version.clone()), fetches).await.map_err(Usage)?;
    let mut page = match (&args.document, start) {
        (Some(document), _) => pages.open(document, first_request(args, &version).map_err(Usage)?).await?,
        (None, Some(start)) => {
            eprintln!("fetch {}", request_text(&start));
            pages.fetch(start.url, start.request, None).await?
        }
        (None, None) => return Err(Usage(anyhow!("the rules have no `start`; give a URL or a file")).into()),
    };
    page.input.url = args.url.clone().unwrap_or(page.input.url);
    let input = &page.input;
    if input.url.scheme() == "file" && !version.rules.applies_to(&input.page(), &input.request) {
        eprintln!(
            "warning: no rule matches {}; pass the page's address with --url, or its --rule",
            input.url
        );
    }
    version.rules.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
    if version.rules.downloads().next().is_some() {
        eprintln!("warning: only a crawl fetches files, so fields with `download` keep their URLs here");
    }
    let mut trial = Trial { keeps_routes: pages.renders() || version.rules.renders(), ..Trial::default() };
    // A rule that a request names gets its turn only on a further page.
    let waits = |name: &str| version.rules.is_named(name) && !input.request.rules.iter().any(|it| it == name);
    trial.health.set_rules(version.profiles.iter().filter(|rule| args.follow > 0 || !waits(&rule.name)));
    trial.read(page, &version, args).await?;
    for _ in 0..args.follow {
        let Some(next) = trial.next() else { break };
        eprintln!("fetch {}", request_text(&next));
        match pages.fetch(next.url, next.request, Some(&pages)).await {
            Ok(page) => trial.read(page, &version, args).await?,
            Err(error) => trial.note(format!("{error:#}")),
        }
    }
    let Trial { health, text, notes, requests, .. } = trial;
    health.duplicates().for_each(|line| eprintln!("{line}"));
    health.review().iter().for_each(|warning| eprintln!("warning: {warning}"));
    let items = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let follow: Vec<&str> = requests.iter().map(|planned| planned.url.as_str()).collect();
    let requests: Vec<Value> = requests.iter().map(request_json).collect();
    let value = json!({"items": items, "follow": follow, "requests": requests, "rules": health.counts(), "notes": notes});
    Ok((text, value))
}
