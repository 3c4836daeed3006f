//! The validated settings for rendering.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use dolomedes_browser::Pool;
use dolomedes_document::url::pattern::UrlPatterns;
use dolomedes_options::{BrowserOptions, RenderOptions};
use dolomedes_rules::{RenderMode, RuleSet, Step};
use url::Url;

use super::bounds::{bounded, deadline};

const MAX_STEPS: usize = 50;
const MAX_BROWSERS: u32 = 256;

/// Which pages are rendered, and how.
#[derive(Clone, Debug)]
pub struct RenderConfig {
    mode: RenderMode,
    always: UrlPatterns,
    never: UrlPatterns,
    /// The deadline of a page.
    pub timeout: Duration,
    /// What is done on every page before the steps of its rules.
    pub steps: Vec<Step>,
    /// Whether images and fonts are fetched.
    pub images: bool,
    /// Whether a PNG is taken.
    pub screenshot: bool,
    /// Whether the options or the rules can ask for a browser. Only then are routes pages of their own.
    pub is_enabled: bool,
    /// The browsers of this process.
    pub pool: Pool,
}

impl RenderConfig {
    /// Validates the options. The pool is the default one.
    pub fn resolve(
        options: &RenderOptions,
        screenshot: bool,
        rules: Option<&RuleSet>,
    ) -> anyhow::Result<Self> {
        let patterns = |flag: &str, patterns: &[String]| {
            UrlPatterns::new(patterns).with_context(|| format!("{flag} is not a valid regular expression"))
        };
        let is_selective = !options.render_url.is_empty() || rules.is_some_and(RuleSet::renders);
        let mode = options
            .render
            .or((screenshot && !is_selective).then_some(RenderMode::Always))
            .unwrap_or_default();
        let is_enabled = is_selective || mode != RenderMode::Never;
        for (flag, is_set) in [
            ("--screenshot", screenshot),
            ("--no-render-url", !options.no_render_url.is_empty()),
            ("--render-timeout", options.render_timeout.is_some()),
            ("--render-step", !options.render_step.is_empty()),
            ("--render-images", options.render_images),
        ] {
            ensure!(
                is_enabled || !is_set,
                "{flag} has no effect, because no page is rendered; pass --render auto or --render always"
            );
        }
        ensure!(
            options.render_timeout.is_none_or(|ms| ms >= 1_000),
            "--render-timeout must be at least 1s; write its unit, as in 30s"
        );
        Ok(Self {
            mode,
            always: patterns("--render-url", &options.render_url)?,
            never: patterns("--no-render-url", &options.no_render_url)?,
            timeout: deadline("--render-timeout", options.render_timeout, 30_000)?,
            steps: Self::parse_steps(&options.render_step)?,
            images: options.render_images || screenshot,
            screenshot,
            is_enabled,
            pool: Pool::default(),
        })
    }

    /// Each value is a mapping, or the YAML text of one.
    pub fn parse_steps(values: &[serde_json::Value]) -> anyhow::Result<Vec<Step>> {
        ensure!(values.len() <= MAX_STEPS, "there are over {MAX_STEPS} steps; remove some");
        let mut steps = Vec::new();
        for value in values {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            steps.push(Step::parse(&text).context("in a step")?);
        }
        Ok(steps)
    }

    /// The mode for a page whose rules have none. A route shows its own content only in a browser.
    pub(crate) fn mode(&self, url: &Url) -> RenderMode {
        if self.never.is_match(url) {
            RenderMode::Never
        } else if self.always.is_match(url) || dolomedes_document::url::route::of(url).is_some() {
            RenderMode::Always
        } else {
            self.mode
        }
    }

    /// The options that select the pages, as text.
    pub(crate) fn selection(&self) -> String {
        let mut text = format!("{:?}", self.mode).to_lowercase();
        for (word, patterns) in [("always", &self.always), ("never", &self.never)] {
            if !patterns.patterns().is_empty() {
                text += &format!(" ({word} for {})", patterns.patterns().join(", "));
            }
        }
        for step in &self.steps {
            text += &format!(" ({step})");
        }
        text
    }
}

/// The pool that the options describe. It starts no browser yet.
pub fn browsers(options: &BrowserOptions) -> anyhow::Result<Pool> {
    let size = options.browsers.map(|size| bounded("--browsers", Some(size), 1, MAX_BROWSERS)).transpose()?;
    Ok(Pool::new(options.browser.clone(), size))
}
