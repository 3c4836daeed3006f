//! Runs the steps of a page.

use std::time::Duration;

use dolomedes_rules::Step;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    Error,
    drive::{Done, Driver, POLL},
};

/// How long neither the DOM nor the network may change after an action.
const QUIET: Duration = Duration::from_millis(250);
/// How long a disabled element is waited for before a click.
const DISABLED_TIMEOUT: Duration = Duration::from_secs(5);
/// Texts that disappear during a step before content counts as lost. Spinners and buttons have fewer.
const MAX_LOST_TEXTS: u32 = 5;

/// The answer of the agent's `scroll` and `click`.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Acted {
    #[serde(rename = "acted")]
    Once,
    /// It has undone the last click.
    Returned,
    /// It has passed over an element that is open already.
    Skipped,
    /// There is more to do, but it may not act.
    More,
    Disabled,
    /// The last click has changed nothing, and there is no other match.
    Stuck,
    Finished,
}

/// What went wrong, as the predicate of a sentence.
type Problem = Option<String>;

impl Driver<'_> {
    pub(crate) async fn step(&self, step: &Step, done: &mut Done) -> Result<Problem, Error> {
        done.steps.push(0);
        self.insist::<IgnoredAny>("startStep", json!([matches!(step, Step::Click { max: 1, .. })])).await?;
        let problem = match step {
            Step::Wait { css, timeout } => self.wait(css, *timeout, done).await?,
            Step::Sleep(time) => {
                sleep(*time).await;
                count(done);
                self.settle(QUIET).await?;
                None
            }
            Step::Scroll { max } | Step::Click { max, .. } => self.repeat(step, *max, done).await?,
        };
        let left =
            self.activity.take_navigation().map(|url| format!("leads to {url}; use `follow` for links"));
        Ok(left.or(problem))
    }

    async fn wait(&self, css: &str, timeout: Option<Duration>, done: &mut Done) -> Result<Problem, Error> {
        let started = Instant::now();
        while !self.insist::<bool>("has", json!([css])).await? {
            if timeout.is_some_and(|timeout| started.elapsed() > timeout) || self.activity.wants_to_leave() {
                return Ok(Some("finds no element".into()));
            }
            sleep(2 * POLL).await;
        }
        count(done);
        self.settle(QUIET).await?;
        Ok(None)
    }

    async fn repeat(&self, step: &Step, max: u32, done: &mut Done) -> Result<Problem, Error> {
        let is_click = matches!(step, Step::Click { .. });
        let mut disabled_since = None;
        let mut has_navigated = false;
        let mut lost = 0;
        while !self.activity.wants_to_leave() {
            let may_act = done.steps.last() < Some(&max);
            self.activity.restart();
            let acted = if let Step::Click { css, text, .. } = step {
                let state = json!({"repeats": max > 1, "hasNavigated": std::mem::take(&mut has_navigated)});
                self.ask("click", json!([may_act, css, text, state])).await?
            } else {
                self.ask("scroll", json!([may_act])).await?
            };
            match acted {
                Acted::Once => count(done),
                Acted::Returned => {}
                Acted::Skipped => continue,
                Acted::More => {
                    return Ok(Some(format!("stops at its `max` of {max}, so content may be missing")));
                }
                Acted::Stuck => {
                    return Ok(Some("changes nothing, although its element is still there".into()));
                }
                Acted::Finished => break,
                Acted::Disabled => {
                    if disabled_since.get_or_insert_with(Instant::now).elapsed() > DISABLED_TIMEOUT {
                        // That is how many lists end. A request that has failed has its own note.
                        break;
                    }
                    sleep(2 * POLL).await;
                    continue;
                }
            }
            disabled_since = None;
            self.activity.restart();
            self.settle(QUIET).await?;
            if !is_click {
                lost = lost.max(self.insist("lost", json!([])).await?);
                continue;
            }
            if let Some(target) = self.activity.take_navigation() {
                has_navigated = true;
                // A consent page sets a cookie and sends the visitor back to a URL that has been requested before.
                if max == 1 && self.cookies.pass_on().await {
                    done.navigation = Some(target);
                } else {
                    done.targets.push(target);
                }
            }
            // A single click chooses a tab or closes a dialog.
            if max == 1 {
                break;
            }
        }
        lost = lost.max(self.insist("lost", json!([])).await?);
        let problem = "finds that the page recycles or replaces content that is not a list of like rows, so the DOM has only \
                       the last; `reply` reads it all";
        Ok((lost > MAX_LOST_TEXTS && self.page.needs_all_rows).then(|| problem.into()))
    }
}

fn count(done: &mut Done) {
    if let Some(count) = done.steps.last_mut() {
        *count += 1;
    }
}
