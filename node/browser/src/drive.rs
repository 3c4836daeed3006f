//! Takes a page from its navigation to its DOM: waits until it is ready, starts the steps, and interrupts it at the deadline. The
//! functions that it calls in the page are in `agent.js`.

use std::time::Duration;

use bytes::Bytes;
use dolomedes_url::AsWritten as _;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use url::Url;

use crate::{
    Error, Page, Rendered, Storage, activity::Activity, cookies::ScriptCookies, pipe::Pipe, tab::Tab,
};

/// How long neither the DOM nor the network may change after the load.
const QUIET: Duration = Duration::from_millis(500);
/// A DOM that still changes this long after the last request is an animation.
const ANIMATION: Duration = Duration::from_secs(5);
/// How long the browser may take to pass on a request or a response.
const TRANSIT_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a quiet page's timers are waited for, if the last ones have changed it.
const TIMER_ROUNDS: u32 = 3;
pub(crate) const POLL: Duration = Duration::from_millis(50);
/// For reading the DOM, and for the screenshot.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_SCREENSHOT_HEIGHT: u32 = 16_000;

pub(crate) struct Driver<'a> {
    pub pipe: &'a Pipe,
    pub tab: &'a Tab,
    pub page: &'a Page<'a>,
    pub activity: &'a Activity,
    pub cookies: &'a ScriptCookies<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Progress {
    is_loaded: bool,
    /// Since the DOM last changed.
    quiet_ms: u64,
    /// Until the last of the timers that are due soon.
    timers_ms: u64,
    changes: u64,
    /// The requests and response bodies that its scripts wait for.
    awaited: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Dom {
    html: String,
    is_cut: bool,
    url: String,
    has_socket: bool,
    first_error: Option<String>,
    /// Another site's frame that fills a page without text.
    frame: Option<String>,
    storage: Storage,
    width: u32,
    height: u32,
}

/// What the page has got through before its deadline.
#[derive(Default)]
pub(crate) struct Done {
    pub is_open: bool,
    pub navigation: Option<Url>,
    /// The last is that of the running step.
    pub steps: Vec<u32>,
    /// Where clicks have tried to go.
    pub targets: Vec<Url>,
}

impl Driver<'_> {
    /// Also returns whether the page's scripts had to be stopped.
    pub(crate) async fn run(self) -> Result<(Rendered, bool), Error> {
        let (started, mut done) = (Instant::now(), Done::default());
        let is_late = timeout(self.page.timeout, self.load(&mut done)).await.ok().transpose()?.is_none();
        if is_late {
            let step = done.steps.len().checked_sub(1).and_then(|running| self.page.steps.get(running));
            self.activity.note(format!(
                "the page was not ready after {:?}{}, so content may be missing; --render-timeout sets the limit",
                self.page.timeout,
                step.map_or_default(|step| format!(" in the step `{step}`"))
            ));
        }
        let read = if is_late { None } else { timeout(READ_TIMEOUT, self.read(&done)).await.ok() };
        let was_interrupted = read.is_none();
        let dom = match read {
            Some(dom) => dom?,
            None => match timeout(READ_TIMEOUT, self.interrupt_and_read(&done)).await {
                // The deadline came before the document, so there is no agent to ask.
                Ok(Err(Error::Command(_))) if !done.is_open => {
                    return Err(Error::Command(format!(
                        "the page did not open within {:?}; --render-timeout sets the limit",
                        self.page.timeout
                    )));
                }
                Ok(dom) => dom?,
                Err(_) => return Err(Error::Frozen),
            },
        };
        let url = Url::parse_as_written(&dom.url).ok().filter(|url| url.origin() == self.page.url.origin());
        let url = url.ok_or_else(|| Error::Command("the page has left for an empty document".into()))?;
        if dom.has_socket {
            self.activity.note("the page opens a WebSocket, which is not connected");
        }
        if let Some(frame) = &dom.frame {
            self.activity
                .note(format!("the page's content is in a frame of another site; add {frame} as a seed"));
        }
        // A browser that does not answer is found out when its tab is cleared.
        let _ = timeout(READ_TIMEOUT, self.cookies.pass_on()).await;
        let screenshot = if self.page.screenshot { self.screenshot(&dom).await? } else { None };
        let Dom { html, is_cut, first_error, storage, .. } = dom;
        let (Done { navigation, steps, .. }, notes) = (done, self.activity.take_notes());
        let (is_partial, took) = (is_late || self.activity.is_partial(), started.elapsed());
        Ok((
            Rendered {
                html,
                is_cut,
                url,
                navigation,
                steps,
                screenshot,
                notes,
                is_partial,
                first_error,
                storage,
                took,
            },
            was_interrupted,
        ))
    }

    /// Calls a function of the agent.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        function: &str,
        arguments: Value,
    ) -> Result<T, Error> {
        let expression = format!("window[Symbol.for('dolomedes')].{function}(...{arguments})");
        let params = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        let mut reply: Value = self.tab.call(self.pipe, "Runtime.evaluate", params).await?;
        if let Some(exception) = reply.get("exceptionDetails") {
            let text = exception["exception"]["description"].as_str().unwrap_or("a script failed");
            return Err(Error::Command(text.lines().next().unwrap_or_default().chars().take(200).collect()));
        }
        let value = reply.pointer_mut("/result/value").map_or_default(Value::take);
        serde_json::from_value(value).map_err(|error| Error::Command(format!("{function}: {error}")))
    }

    /// As [`Self::ask`], for a call that may meet a reload or an interruption and can be repeated.
    pub(crate) async fn insist<T: DeserializeOwned>(
        &self,
        function: &str,
        arguments: Value,
    ) -> Result<T, Error> {
        for _ in 0..5 {
            match self.ask(function, arguments.clone()).await {
                Err(Error::Command(_)) => sleep(POLL).await,
                result => return result,
            }
        }
        self.ask(function, arguments).await
    }

    async fn load(&self, done: &mut Done) -> Result<(), Error> {
        let reply = self.tab.navigate(self.pipe, self.page).await?;
        if let Some(error) = reply["errorText"].as_str().filter(|text| !text.is_empty()) {
            return Err(Error::Command(format!("cannot open the page: {error}")));
        }
        done.is_open = true;
        self.activity.restart();
        self.settle(QUIET).await?;
        done.navigation = self.activity.take_navigation();
        for step in self.page.steps {
            if done.navigation.is_some() {
                break;
            }
            let problem = match self.step(step, done).await {
                Err(Error::Command(error)) => Some(format!("fails: {error}")),
                other => other?,
            };
            if let Some(problem) = problem {
                self.activity.lose(format!("the step `{step}` {problem}"));
            }
        }
        Ok(())
    }

    /// Waits until the page has nothing more to show, or tries to leave.
    pub(crate) async fn settle(&self, quiet: Duration) -> Result<(), Error> {
        let (mut rounds, mut changes_before_timers) = (0, None);
        loop {
            let idle = self.activity.idle_for();
            if idle.is_none_or(|idle| idle < quiet) && !self.activity.wants_to_leave() {
                sleep(idle.map_or(POLL, |idle| quiet - idle)).await;
                continue;
            }
            let progress: Progress = self.insist("progress", json!([])).await?;
            if self.activity.wants_to_leave() {
                return Ok(());
            }
            // The answer may have waited for a long script, which may have made a request.
            let Some(idle) = self.activity.idle_for().filter(|idle| *idle >= quiet) else { continue };
            let unchanged = Duration::from_millis(progress.quiet_ms);
            let is_in_transit = progress.awaited > self.activity.polls();
            if !progress.is_loaded || is_in_transit && idle < TRANSIT_TIMEOUT {
                sleep(POLL).await;
            } else if unchanged < quiet && idle < ANIMATION {
                sleep(quiet - unchanged).await;
            } else if progress.timers_ms > 0
                && unchanged >= quiet
                && rounds < TIMER_ROUNDS
                && changes_before_timers != Some(progress.changes)
            {
                (rounds, changes_before_timers) = (rounds + 1, Some(progress.changes));
                sleep(Duration::from_millis(progress.timers_ms) + POLL).await;
            } else if self.activity.is_polling() && self.insist("isLoading", json!([])).await? {
                sleep(quiet).await;
            } else {
                if is_in_transit {
                    self.activity.lose("the page still waits for a response, so content may be missing");
                }
                return Ok(());
            }
        }
    }

    async fn read(&self, done: &Done) -> Result<Dom, Error> {
        let targets: Vec<&str> = done.targets.iter().map(Url::as_str).collect();
        self.insist("read", json!([self.page.url.as_str(), self.page.max_chars, targets])).await
    }

    /// The browser handles both commands even while a script runs.
    async fn interrupt_and_read(&self, done: &Done) -> Result<Dom, Error> {
        let session = Some(self.tab.session.as_str());
        self.pipe.send(session, "Emulation.setScriptExecutionDisabled", json!({"value": true})).await;
        self.pipe.send(session, "Runtime.terminateExecution", json!({})).await;
        // A pending reload would hold back further commands.
        self.pipe.send(session, "Page.stopLoading", json!({})).await;
        self.read(done).await
    }

    async fn screenshot(&self, dom: &Dom) -> Result<Option<Bytes>, Error> {
        let (width, height) = (dom.width.clamp(1, 4_000), dom.height.clamp(1, MAX_SCREENSHOT_HEIGHT));
        let clip = json!({"x": 0, "y": 0, "width": width, "height": height, "scale": 1});
        let params = json!({"format": "png", "captureBeyondViewport": true, "clip": clip});
        let reply =
            match timeout(READ_TIMEOUT, self.tab.call::<Value>(self.pipe, "Page.captureScreenshot", params))
                .await
            {
                Ok(Err(Error::Crashed)) => return Err(Error::Crashed),
                reply => reply.ok().and_then(Result::ok).unwrap_or_default(),
            };
        let png = reply["data"].as_str().and_then(|data| data_encoding::BASE64.decode(data.as_bytes()).ok());
        if png.is_none() {
            self.activity.note("the browser could not take the screenshot");
        }
        Ok(png.map(Bytes::from))
    }
}
