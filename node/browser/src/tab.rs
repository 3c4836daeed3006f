//! One browser and its tab. A new tab costs more than most pages, so the pages of one context share one, and their state is
//! cleared in between.

use std::{path::Path, time::Duration};

use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use tokio::{sync::mpsc, task::JoinHandle, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Error, Network, Page, Rendered,
    activity::Activity,
    cookies::ScriptCookies,
    drive::Driver,
    intercept::{Interceptor, refuse_all},
    pipe::{Event, Pipe},
    process::Process,
};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// For opening a tab, and for clearing it.
const TAB_TIMEOUT: Duration = Duration::from_secs(20);
/// A browser is replaced after this many pages, or when it holds this much memory.
const MAX_PAGES: u32 = 200;
const MAX_MEMORY_BYTES: u64 = 768 << 20;
/// Runs in each document before its own scripts.
const AGENT: &str = concat!(include_str!("rows.js"), include_str!("agent.js"));

pub(crate) struct Browser {
    pipe: Pipe,
    events: mpsc::Receiver<Event>,
    process: Process,
    tab: Option<Tab>,
    pages: u32,
    /// Whether a page had to be interrupted, which leaves the tab unusable.
    was_interrupted: bool,
    task: Option<AbortOnDropHandle<()>>,
}

pub(crate) struct Tab {
    /// [`Page::context`].
    name: String,
    pub context: String,
    /// Also the id of its main frame.
    pub target: String,
    pub session: String,
}

impl Tab {
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        pipe: &Pipe,
        method: &str,
        params: Value,
    ) -> Result<T, Error> {
        pipe.call(Some(&self.session), method, params).await
    }

    async fn run(&self, pipe: &Pipe, method: &str, params: Value) -> Result<(), Error> {
        self.call::<IgnoredAny>(pipe, method, params).await.map(drop)
    }

    async fn open(pipe: &Pipe, page: &Page<'_>) -> Result<Self, Error> {
        let id = async |method: &str, params: Value, key: &str| {
            let result: Value = pipe.call(None, method, params).await?;
            result[key]
                .as_str()
                .map(str::to_owned)
                .ok_or_else(|| Error::Command(format!("{method} has no {key}")))
        };
        let context = id("Target.createBrowserContext", json!({}), "browserContextId").await?;
        let downloads = json!({"behavior": "deny", "browserContextId": context});
        pipe.call::<IgnoredAny>(None, "Browser.setDownloadBehavior", downloads).await?;
        let blank = json!({"url": "about:blank", "browserContextId": context});
        let target = id("Target.createTarget", blank, "targetId").await?;
        let session =
            id("Target.attachToTarget", json!({"targetId": target, "flatten": true}), "sessionId").await?;
        let tab = Self { name: page.context.to_owned(), context, target, session };
        tab.run(pipe, "Inspector.enable", json!({})).await?;
        tab.run(pipe, "Page.enable", json!({})).await?;
        tab.run(pipe, "Emulation.setUserAgentOverride", json!({"userAgent": page.user_agent})).await?;
        tab.run(pipe, "Page.addScriptToEvaluateOnNewDocument", json!({"source": AGENT})).await?;
        Ok(tab)
    }

    /// Opens the page with its local storage, and returns the browser's answer.
    pub(crate) async fn navigate(&self, pipe: &Pipe, page: &Page<'_>) -> Result<Value, Error> {
        let url = json!({"url": page.url.as_str()});
        if page.storage.is_empty() {
            return self.call(pipe, "Page.navigate", url).await;
        }
        let entries = json!(page.storage.iter().collect::<Vec<_>>());
        let source = format!(
            "if (window === top) for (const [key, value] of {entries}) localStorage.setItem(key, value)"
        );
        let script: Value =
            self.call(pipe, "Page.addScriptToEvaluateOnNewDocument", json!({"source": source})).await?;
        let reply = self.call(pipe, "Page.navigate", url).await?;
        // A reload must find what the page has stored.
        self.run(pipe, "Page.removeScriptToEvaluateOnNewDocument", script).await?;
        Ok(reply)
    }

    async fn close(self, pipe: &Pipe) -> Result<(), Error> {
        let params = json!({"browserContextId": self.context});
        pipe.call::<IgnoredAny>(None, "Target.disposeBrowserContext", params).await.map(drop)
    }

    /// Unloads the page and deletes what it has stored. Returns false if something of it keeps running, such as a shared worker.
    async fn clear(&self, pipe: &Pipe, page: &Page<'_>) -> Result<bool, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Targets {
            target_infos: Vec<Value>,
        }
        // Session storage belongs to the tab, and only its own origin's scripts can reach it.
        let forget = "try { sessionStorage.clear(); name = ''; } catch {}";
        self.run(pipe, "Runtime.evaluate", json!({"expression": forget})).await?;
        self.run(pipe, "Page.navigate", json!({"url": "about:blank"})).await?;
        let origin = page.url.origin().ascii_serialization();
        let stored = json!({"origin": origin, "storageTypes": "local_storage,indexeddb,cache_storage,service_workers"});
        self.run(pipe, "Storage.clearDataForOrigin", stored).await?;
        pipe.call::<IgnoredAny>(None, "Storage.clearCookies", json!({"browserContextId": self.context}))
            .await?;
        let Targets { target_infos } = pipe.call(None, "Target.getTargets", json!({})).await?;
        let outlives_page =
            |it: &Value| matches!(it["type"].as_str(), Some("page" | "shared_worker" | "service_worker"));
        Ok(target_infos
            .iter()
            .filter(|it| it["browserContextId"] == *self.context && outlives_page(it))
            .count()
            == 1)
    }

    async fn set_cookies(&self, pipe: &Pipe, page: &Page<'_>) {
        for (name, value) in &page.cookies {
            let cookie = json!({"name": name, "value": value, "url": page.url.as_str(), "path": "/"});
            // One at a time, because the browser refuses a whole list for one cookie that it dislikes.
            let params = json!({"cookies": [cookie], "browserContextId": self.context});
            let _ = pipe.call::<IgnoredAny>(None, "Storage.setCookies", params).await;
        }
    }
}

impl Browser {
    pub(crate) async fn start(program: &Path) -> Result<Self, Error> {
        let failed = |cause: String| Error::Start(format!("`{}` {cause}", program.display()));
        let (process, input, output) =
            Process::spawn(program).map_err(|error| failed(format!("fails: {error}")))?;
        let (pipe, events) = Pipe::new(input, output);
        // On the browser, because the requests of frames, workers and popups bypass the interception of a page.
        let enabled = timeout(START_TIMEOUT, pipe.call::<IgnoredAny>(None, "Fetch.enable", json!({}))).await;
        if !matches!(enabled, Ok(Ok(_))) {
            let log = process.into_log().await;
            let remedy = match log.contains("sandbox") {
                true => "its sandbox needs user namespaces, or the package chromium-sandbox",
                false => "install a Chromium that starts, or name one with --browser",
            };
            return Err(failed(format!("does not answer on its pipe; {remedy}. Its output: {log}")));
        }
        tracing::debug!(program = %program.display(), "started a browser");
        Ok(Self { pipe, events, process, tab: None, pages: 0, was_interrupted: false, task: None })
    }

    /// Lets `task` run for as long as this browser exists.
    pub(crate) fn keep(&mut self, task: JoinHandle<()>) {
        self.task = Some(AbortOnDropHandle::new(task));
    }

    /// For an idle browser. Its waiting events are late ones of the last page.
    pub(crate) fn is_alive(&mut self) -> bool {
        !self.pipe.is_closed()
            && std::iter::from_fn(|| self.events.try_recv().ok()).all(|event| event != Event::Crashed)
    }

    pub(crate) fn has_context(&self, name: &str) -> bool {
        self.tab.as_ref().is_some_and(|tab| tab.name == name)
    }

    pub(crate) async fn render(&mut self, page: &Page<'_>, network: &dyn Network) -> Result<Rendered, Error> {
        let (pipe, last) = (&self.pipe, self.tab.take());
        let prepare = async {
            let tab = match last {
                Some(tab) if tab.name == page.context => tab,
                Some(other) => {
                    other.close(pipe).await?;
                    Tab::open(pipe, page).await?
                }
                None => Tab::open(pipe, page).await?,
            };
            tab.set_cookies(pipe, page).await;
            Ok(tab)
        };
        let tab = &*self.tab.insert(between_pages(pipe, &mut self.events, None, prepare).await?);
        let activity = Activity::new();
        let cookies = &ScriptCookies::new(pipe, tab, page, network);
        let interceptor = Interceptor { pipe, tab, page, network, activity: &activity, cookies };
        let (rendered, was_interrupted) = tokio::select! {
            error = interceptor.run(&mut self.events) => Err(error),
            result = Driver { pipe, tab, page, activity: &activity, cookies }.run() => result,
        }?;
        (self.pages, self.was_interrupted) = (self.pages + 1, was_interrupted);
        Ok(rendered)
    }

    /// Clears the tab after `page`, and returns whether the browser is fit for another.
    pub(crate) async fn reset(&mut self, page: &Page<'_>) -> bool {
        let is_large = || self.pages.is_multiple_of(5) && self.process.memory_bytes() > MAX_MEMORY_BYTES;
        if self.was_interrupted || self.pages >= MAX_PAGES || is_large() {
            return false;
        }
        let (pipe, Some(tab)) = (&self.pipe, self.tab.take()) else { return false };
        let session = tab.session.clone();
        let clear = async {
            match tab.clear(pipe, page).await? {
                true => Ok(Some(tab)),
                false => tab.close(pipe).await.map(|()| None),
            }
        };
        between_pages(pipe, &mut self.events, Some(&session), clear).await.map(|tab| self.tab = tab).is_ok()
    }
}

/// Runs `work` with a deadline, while all requests fail.
async fn between_pages<T>(
    pipe: &Pipe,
    events: &mut mpsc::Receiver<Event>,
    session: Option<&str>,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        error = refuse_all(pipe, session, events) => Err(error),
        result = timeout(TAB_TIMEOUT, work) => result.unwrap_or(Err(Error::Frozen)),
    }
}
