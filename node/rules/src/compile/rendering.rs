//! Compiles a rule's `render` and `steps`.

use dolomedes_page::select::Css;
use serde_json::Value;

use super::Scope;
use crate::{
    render::{RenderMode, Rendering, Step},
    yaml::{Result, Yaml},
};

const MAX_STEPS: usize = 50;
const MAX_SLEEP: std::time::Duration = std::time::Duration::from_secs(60);
const DEFAULT_REPEATS: u32 = 100;

impl Scope {
    /// Call it after the rule's selectors are compiled.
    pub(super) fn rendering(&self, rule: &Yaml) -> Result<Rendering> {
        let replies = std::mem::take(&mut self.findings.borrow_mut().replies);
        let steps = rule.list_at("steps")?;
        if steps.len() > MAX_STEPS {
            return Err(rule.error(format!("the rule has over {MAX_STEPS} steps; remove some")));
        }
        let steps = steps.iter().map(step).collect::<Result<Vec<_>>>()?;
        let needs_browser = !steps.is_empty() || !replies.is_empty();
        let checked = |yaml: &Yaml| match mode(yaml)? {
            RenderMode::Never if needs_browser => {
                Err(yaml.error("`steps` and `reply` need a browser; remove them, or `render: never`"))
            }
            mode => Ok(mode),
        };
        let mode =
            rule.get("render").map(checked).transpose()?.or(needs_browser.then_some(RenderMode::Always));
        Ok(Rendering { mode, steps, replies })
    }
}

fn mode(yaml: &Yaml) -> Result<RenderMode> {
    match yaml.json() {
        Value::Bool(true) => Ok(RenderMode::Always),
        Value::Bool(false) => Ok(RenderMode::Never),
        word => serde_json::from_value(word).map_err(|_| yaml.error("expected `never`, `auto` or `always`")),
    }
}

pub(crate) fn step(yaml: &Yaml) -> Result<Step> {
    let max = || {
        Ok(yaml.integer_at("max", 1..=10_000)?.and_then(|max| max.try_into().ok()).unwrap_or(DEFAULT_REPEATS))
    };
    let duration = |text: &str| {
        humantime::parse_duration(text).map_err(|_| "expected a duration such as 10s".to_owned())
    };
    if let Some(time) = yaml.compile_at("sleep", duration)? {
        yaml.check_keys(&["sleep"])?;
        if time > MAX_SLEEP {
            return Err(yaml.error("a step can sleep for at most a minute; `wait` for an element instead"));
        }
        Ok(Step::Sleep(time))
    } else if let Some(css) = yaml.get("wait") {
        yaml.check_keys(&["wait", "timeout"])?;
        Ok(Step::Wait { css: css.compile(selector)?, timeout: yaml.compile_at("timeout", duration)? })
    } else if let Some(css) = yaml.get("click") {
        yaml.check_keys(&["click", "text", "max"])?;
        Ok(Step::Click { css: css.compile(selector)?, text: yaml.string_at("text")?, max: max()? })
    } else if let Some(end) = yaml.get("scroll") {
        yaml.check_keys(&["scroll", "max"])?;
        if end.json() != "end" {
            return Err(end.error("write `scroll: end`, and limit it with `max:`"));
        }
        Ok(Step::Scroll { max: max()? })
    } else {
        Err(yaml.error("a step is `wait`, `sleep`, `scroll` or `click`, such as `{wait: .price}`"))
    }
}

/// The browser evaluates it, so our extensions are not available.
fn selector(text: &str) -> std::result::Result<String, String> {
    Css::compile(text)?;
    if [":contains(", "::text", "::attr(", "!="].iter().any(|extension| text.contains(extension)) {
        return Err("a step takes standard CSS only; to click an element by its text, add `text:`".into());
    }
    Ok(text.to_owned())
}
