//! Extraction during a crawl: the current version of the rules, and its reload from a file or from the cluster.

use std::{convert::Infallible, path::PathBuf, sync::Arc, time::Duration};

use dolomedes_fetch::Fetched;
use dolomedes_items as items;
use dolomedes_items::{Comparison, Input, Output, Pending, RuleVersion};
use dolomedes_options::{ChangeBy, clock::Clock};
use dolomedes_rules::{Content, ContentFormat, NaiveDate, Problem};
use dolomedes_sink::sink::{Catalog, ColumnTypes};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::days::Days;
use crate::{
    config::CrawlConfig,
    frontier::{Frontier, pause_after_poll},
    model::job::JobDirs,
    stages::{s1_plan::Plan, s3_judge::input_of},
    status::watch::Watch,
};

/// How often the rules are read again. Reading by path also follows renames and symlink swaps, on any file system.
const POLL: Duration = Duration::from_millis(250);

/// The source of new versions.
enum Origin {
    None,
    File(PathBuf),
    Published(Frontier),
}

pub(crate) struct Extractor {
    current: Mutex<Option<Arc<RuleVersion>>>,
    content: Option<Content>,
    pub metadata: bool,
    /// Cancelled once published rules have another `start`, which only a new run can queue.
    pub new_start: CancellationToken,
    /// Whether the text is extracted only to compare it.
    compares_text: bool,
    /// Whether the run was started with a browser.
    renders: bool,
    origin: Origin,
    days: Days,
    catalog: Catalog,
    job: String,
    watch: Arc<Watch>,
    clock: Clock,
}

impl Extractor {
    /// Starts with the newest version of the rules, if the job has any.
    pub(crate) async fn open(
        config: &CrawlConfig,
        frontier: &Frontier,
        place: &JobDirs,
        watch: Arc<Watch>,
        clock: Clock,
    ) -> anyhow::Result<Self> {
        let compares_text =
            config.run.change_by == Some(ChangeBy::Content) && config.extract.content.is_none();
        let (renders, config) = (config.render.is_enabled, &config.extract);
        let origin = match (frontier, &config.rules_file) {
            (Frontier::Cluster(_), _) if config.rules.is_some() => Origin::Published(frontier.clone()),
            // A pipe cannot be read again.
            (_, Some(path)) if path.is_file() => Origin::File(path.clone()),
            _ => Origin::None,
        };
        let mut this = Self {
            current: Mutex::default(),
            content: config
                .content
                .or(compares_text.then_some(Content { format: ContentFormat::Text, main: false })),
            metadata: config.metadata,
            new_start: CancellationToken::new(),
            compares_text,
            renders,
            origin,
            days: Days::new(frontier.clone(), &place.job, clock),
            catalog: Catalog::new(&place.sinks),
            job: place.job.clone(),
            watch,
            clock,
        };
        if let Some(text) = &config.rules {
            this.install(RuleVersion::parse(text.clone())?)?;
        }
        if matches!(this.origin, Origin::Published(_)) {
            this.update(Ok(this.read().await?));
            this.new_start = CancellationToken::new();
        }
        Ok(this)
    }

    /// The version for the next page.
    pub(crate) fn current(&self) -> Option<Arc<RuleVersion>> {
        self.current.lock().clone()
    }

    /// `None` if the rules do not depend on it.
    pub(crate) async fn day_of_current_round(&self) -> anyhow::Result<Option<NaiveDate>> {
        if !self.current().is_some_and(|it| it.rules.uses_today()) {
            return Ok(None);
        }
        Ok(Some(self.days.of_round(self.days.current_round().await?).await?))
    }

    /// Without a leader there is none, but then no result is committed either.
    async fn day_of(&self, version: Option<&RuleVersion>, plan: &Plan<'_>) -> Option<NaiveDate> {
        version.filter(|it| it.rules.uses_today())?;
        Box::pin(self.days.of_round(plan.round())).await.ok()
    }

    /// The lines of the items that a failed request gives with `keep-failed`. Their keys are not claimed, so that a retry can.
    pub(crate) async fn extract_failed(
        &self,
        version: Arc<RuleVersion>,
        plan: &Plan<'_>,
        fetched_at: &str,
        mut with: Comparison,
    ) -> bytes::Bytes {
        with.today = self.day_of(Some(&version), plan).await;
        let empty = Input::new(plan.work.url.clone(), None, bytes::Bytes::new());
        let input = Input { request: plan.request().clone(), fetched_at: fetched_at.to_owned(), ..empty };
        let marks = with.marks;
        let mut output = Pending::start(input, Some(version), None, false, with).finish().await;
        for held in output.held.iter_mut().filter(|_| marks) {
            held.compare(None);
        }
        output.settle_offline(&mut Default::default());
        output.lines
    }

    /// Whether records have a `content` key.
    pub(crate) fn adds_content(&self) -> bool {
        self.content.is_some() && !self.compares_text
    }

    /// Whether it may read the body of this visit.
    pub(crate) fn may_read(&self, plan: &Plan<'_>) -> bool {
        self.content.is_some()
            || self.metadata
            || self.current().is_some_and(|it| !it.rules.meant_for(&plan.work.url, plan.request()).is_empty())
    }

    /// Extracts from a successful response under one version of the rules. Without one, the items in `with` are gone.
    pub(crate) async fn extract(
        &self,
        version: Option<Arc<RuleVersion>>,
        plan: &Plan<'_>,
        response: &Fetched,
        fetched_at: &str,
        mut with: Comparison,
    ) -> Output {
        with.today = self.day_of(version.as_deref(), plan).await;
        let needs_only_rules = self.content.is_none() && !self.metadata && with.last.is_empty();
        if version.is_none() && needs_only_rules {
            return Output::default();
        }
        let input = input_of(&plan.work.url, plan.request(), response, fetched_at);
        // If no rule applies any more, the last visit's items are gone.
        let must_run =
            !with.last.is_empty() || !input.request.rules.is_empty() || input.request.paging.is_some();
        let version = version.filter(|it| must_run || it.rules.applies_to(&input.page(), &input.request));
        if version.is_none() && needs_only_rules {
            return Output::default();
        }
        Pending::start(input, version, self.content, self.metadata, with).finish().await
    }

    /// Counts an output that is going to be recorded.
    pub(crate) fn count(&self, output: &Output) {
        if output.may_lack_content() {
            self.watch.stats.error("extraction");
        }
        if let Some((_, note)) = output
            .found
            .problems
            .iter()
            .find(|(problem, _)| matches!(problem, Problem::Rule | Problem::Unexpected))
        {
            self.watch.warn("rules", &self.job, self.clock.now_ms(), note.clone());
        }
        if !output.duplicates.is_empty() {
            self.watch.stats.rule_health.lock().count_duplicates(&output.duplicates, &output.conflicts);
        }
        if !output.found.extraction.counts.is_empty() {
            let warnings = self.watch.stats.rule_health.lock().count(&output.found.extraction.counts);
            warnings
                .into_iter()
                .for_each(|text| self.watch.warn("rules", &self.job, self.clock.now_ms(), text));
        }
    }

    /// Reports the health of the rules at the end of a run. `has_ended`: it was not interrupted.
    pub(crate) fn report(&self, has_ended: bool) {
        let mut health = self.watch.stats.rule_health.lock();
        let now = self.clock.now_ms();
        if !has_ended {
            health.set_partial();
        }
        health
            .counts()
            .iter()
            .for_each(|(name, counts)| self.watch.say(&self.job, now, items::describe(name, counts)));
        health.duplicates().for_each(|text| self.watch.announce(&self.job, now, text));
        health.review().into_iter().for_each(|text| self.watch.warn("rules", &self.job, now, text));
    }

    /// Installs new versions until dropped.
    pub(crate) async fn reload(&self) -> Infallible {
        if matches!(self.origin, Origin::None) {
            std::future::pending::<()>().await;
        }
        let (mut previous, mut handled) = (Ok(None), Ok(None));
        loop {
            tokio::time::sleep(POLL).await;
            let asked = tokio::time::Instant::now();
            if self.is_still_published(&handled).await {
                if let Some(rest) = pause_after_poll(asked.elapsed()).checked_sub(POLL) {
                    tokio::time::sleep(rest).await;
                }
                continue;
            }
            let read = self.read().await.map_err(|error| format!("{error:#}"));
            // Two reads must agree, because an editor may be halfway through saving.
            if read == previous && read != handled {
                handled = read.clone();
                self.update(read.clone());
            }
            previous = read;
        }
    }

    /// Whether the local replica has the rules that were handled last, so that the leader need not be asked.
    async fn is_still_published(&self, handled: &Result<Option<String>, String>) -> bool {
        let (Origin::Published(frontier), Ok(handled)) = (&self.origin, handled) else { return false };
        let published = frontier.poll_checkpoint(&items::checkpoint_name(&self.job)).await;
        published.is_ok_and(|text| text.as_deref() == handled.as_ref().map(String::as_bytes))
    }

    async fn read(&self) -> anyhow::Result<Option<String>> {
        match &self.origin {
            Origin::None => Ok(None),
            Origin::File(path) => {
                let path = path.clone();
                let args = self.current().map_or_default(|it| items::args_of(&it.text));
                tokio::task::spawn_blocking(move || {
                    items::with_args(&items::read_rules(&path)?, &args).map(Some)
                })
                .await?
            }
            Origin::Published(frontier) => {
                let published = frontier.checkpoint(&items::checkpoint_name(&self.job)).await?;
                let text = published.map(|text| String::from_utf8_lossy(&text).into_owned());
                let is_new = text.is_some()
                    && self.current().is_none_or(|current| Some(&current.text) != text.as_ref());
                if is_new
                    && let Some(columns) =
                        frontier.checkpoint(&ColumnTypes::checkpoint_name(&self.job)).await?
                {
                    // Any client with write access can spoil a checkpoint, which must not stop the job.
                    match ColumnTypes::decode(&columns) {
                        Ok(columns) => self.catalog.adopt(columns)?,
                        Err(error) => {
                            tracing::warn!(job = self.job, "published column types are ignored: {error:#}")
                        }
                    }
                }
                Ok(text)
            }
        }
    }

    fn update(&self, read: Result<Option<String>, String>) {
        let (Some(old), Some(read)) = (self.current(), read.transpose()) else { return };
        let installed = match read.map_err(anyhow::Error::msg).and_then(RuleVersion::parse) {
            Ok(new) if new.id == old.id => return,
            parsed => parsed.and_then(|new| {
                anyhow::ensure!(
                    self.renders || !new.rules.renders(),
                    "they need a browser; start the crawl again, or submit a new job with them"
                );
                items::handlers::check_names(&new.rules)?;
                if !new.rules.start().eq(old.rules.start()) {
                    if matches!(self.origin, Origin::Published(_)) {
                        self.new_start.cancel();
                    } else {
                        let text = "a changed `start` takes effect when the crawl starts again";
                        self.watch.warn("rules", &self.job, self.clock.now_ms(), text.to_owned());
                    }
                }
                self.install(new)
            }),
        };
        let message = match installed {
            Ok(id) => format!("rules reloaded: version {id}"),
            Err(error) => format!("warning: rules not reloaded, keeping version {}: {error:#}", old.id),
        };
        self.watch.notify(message.clone());
        self.watch.say(&self.job, self.clock.now_ms(), message);
    }

    /// Returns the version's id.
    fn install(&self, version: RuleVersion) -> anyhow::Result<String> {
        self.catalog.record(&version)?;
        let id = version.id.clone();
        for warning in version.rules.warnings() {
            self.watch.warn("rules", &self.job, self.clock.now_ms(), format!("in the rules: {warning}"));
        }
        self.watch.stats.rule_health.lock().set_rules(&version.profiles);
        for rule in version.profiles.iter().filter(|rule| rule.calls) {
            self.watch.stats.rule_health.lock().allow_idle(&rule.name);
        }
        *self.current.lock() = Some(Arc::new(version));
        Ok(id)
    }
}
