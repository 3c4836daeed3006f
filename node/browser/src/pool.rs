//! The browsers of one process. Each renders one page at a time, so a crash costs one page one attempt, and every request belongs
//! to that page.

use std::{
    fmt,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

use crate::{Error, Network, Page, Rendered, tab::Browser};

/// In the order of preference. The headless shell needs half the CPU time and memory.
const PROGRAMS: [&str; 6] = [
    "chromium-headless-shell",
    "chrome-headless-shell",
    "chromium",
    "chromium-browser",
    "google-chrome-stable",
    "google-chrome",
];
/// The value of `--browser` that turns rendering off.
const NONE: &str = "none";
const MAX_DEFAULT_SIZE: u64 = 32;
/// The machine's memory for each browser of the default pool. A browser typically uses a quarter of it.
const MEMORY_PER_BROWSER: u64 = 1 << 30;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long [`Pool::failure`] believes a failed start before it tries again.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// How long the programs before the one that started are passed over. Their failure may have been an accident or an upgrade.
const FALLBACK_TIME: Duration = Duration::from_secs(300);

/// Starts browsers when pages need them. Clones share them.
#[derive(Clone)]
pub struct Pool(Arc<Shared>);

struct Shared {
    program: Option<PathBuf>,
    slots: Semaphore,
    /// Each with the time since when.
    idle: Mutex<Vec<(Browser, Instant)>>,
    last_start: Mutex<Option<LastStart>>,
    /// Held while [`Pool::failure`] starts the first browser.
    first_start: tokio::sync::Mutex<()>,
}

enum LastStart {
    Succeeded { program: PathBuf, chosen_at: Instant },
    Failed { error: String, retry_at: Instant },
}

impl LastStart {
    /// The program to try first, whatever the order of preference.
    fn choice(&self, now: Instant) -> Option<PathBuf> {
        match self {
            Self::Succeeded { program, chosen_at } if now < *chosen_at + FALLBACK_TIME => {
                Some(program.clone())
            }
            _ => None,
        }
    }
}

impl Shared {}

impl Pool {
    /// `program` is searched on `PATH` unless it has a directory. By default, `size` follows from cores and memory.
    pub fn new(program: Option<PathBuf>, size: Option<u32>) -> Self {
        let slots = Semaphore::new(size.map_or_else(default_size, |size| size as usize).max(1));
        Self(Arc::new(Shared {
            program,
            slots,
            idle: Mutex::default(),
            last_start: Mutex::default(),
            first_start: tokio::sync::Mutex::default(),
        }))
    }

    /// Checks that a browser is installed.
    pub fn find(&self) -> anyhow::Result<()> {
        self.programs().map(drop)
    }

    /// The executables to try, in order; at least one.
    fn programs(&self) -> anyhow::Result<Vec<PathBuf>> {
        const REMEDY: &str = "install the package chromium-headless-shell, or name a Chromium with --browser";
        match self.0.program.as_deref() {
            Some(name) if name == Path::new(NONE) => {
                bail!("rendering needs a browser, but this process has --browser {NONE}")
            }
            Some(name) => {
                let program = find(name)
                    .with_context(|| format!("--browser: `{}` is not a program; {REMEDY}", name.display()))?;
                Ok(vec![program])
            }
            None => {
                let programs: Vec<PathBuf> =
                    PROGRAMS.iter().filter_map(|name| find(Path::new(name))).collect();
                ensure!(!programs.is_empty(), "rendering needs a browser, but none is on PATH; {REMEDY}");
                Ok(programs)
            }
        }
    }

    /// Checks that a browser starts.
    pub fn check(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async {
            self.find()?;
            let _slot = self.0.slots.acquire().await?;
            self.put(self.take("").await?);
            Ok(())
        })
    }

    /// Why no browser can be started, going by the last attempt. Only the first call waits for one.
    pub fn failure(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async {
            if let Err(error) = self.find() {
                return Some(format!("{error:#}"));
            }
            let _first = self.0.first_start.lock().await;
            if self.0.last_start.lock().is_none() {
                // Its result is in `last_start`.
                let _ = self.check().await;
            }
            let mut last_start = self.0.last_start.lock();
            let Some(LastStart::Failed { error, retry_at }) = &mut *last_start else { return None };
            if Instant::now() >= *retry_at {
                *retry_at = Instant::now() + RETRY_DELAY;
                let pool = self.clone();
                tokio::spawn(async move { pool.check().await });
            }
            Some(error.clone())
        })
    }

    /// Waits for a free browser and renders the page. Dropping the future kills that browser.
    pub fn render<'a>(
        &'a self,
        page: &'a Page<'a>,
        network: &'a dyn Network,
    ) -> BoxFuture<'a, Result<Rendered, Error>> {
        Box::pin(async move {
            let _slot = self.0.slots.acquire().await.map_err(|error| Error::Start(error.to_string()))?;
            let mut browser = self.take(page.context).await?;
            let rendered = browser.render(page, network).await?;
            if browser.reset(page).await {
                self.put(browser);
            }
            Ok(rendered)
        })
    }

    /// Prefers a browser that has a tab for `context`.
    async fn take(&self, context: &str) -> Result<Browser, Error> {
        let found = {
            let mut idle = self.0.idle.lock();
            idle.retain_mut(|(browser, _)| browser.is_alive());
            let same = idle.iter().rposition(|(browser, _)| browser.has_context(context));
            same.or((!idle.is_empty()).then_some(0)).map(|at| idle.remove(at).0)
        };
        if let Some(browser) = found {
            return Ok(browser);
        }
        let mut browser = self.start().await?;
        browser.keep(tokio::spawn(close_idle(Arc::downgrade(&self.0))));
        Ok(browser)
    }

    /// Starts the first program that works. A name on `PATH` may be only a stub, such as Ubuntu's for its snap.
    async fn start(&self) -> Result<Browser, Error> {
        let mut programs = self.programs().map_err(|error| Error::Start(error.to_string()))?;
        let choice = self.0.last_start.lock().as_ref().and_then(|last| last.choice(Instant::now()));
        programs.sort_by_key(|program| Some(program) != choice.as_ref());
        let mut causes = Vec::new();
        for program in programs {
            match Browser::start(&program).await {
                Ok(browser) => {
                    self.choose(program, &causes);
                    return Ok(browser);
                }
                Err(Error::Start(cause)) => causes.push(cause),
                Err(error) => causes.push(error.to_string()),
            }
        }
        let error = Error::Start(causes.join(". "));
        *self.0.last_start.lock() =
            Some(LastStart::Failed { error: error.to_string(), retry_at: Instant::now() + RETRY_DELAY });
        Err(error)
    }

    /// Remembers the program that has started. Says why the ones before it did not, unless it was in use already.
    fn choose(&self, program: PathBuf, causes: &[String]) {
        let now = Instant::now();
        let mut last_start = self.0.last_start.lock();
        // Renewing the choice would keep a fallback for ever.
        if last_start.as_ref().and_then(|last| last.choice(now)).as_ref() == Some(&program) {
            return;
        }
        if !matches!(&*last_start, Some(LastStart::Succeeded { program: last, .. }) if *last == program) {
            for cause in causes {
                tracing::warn!("using `{}`, because {cause}", program.display());
            }
        }
        *last_start = Some(LastStart::Succeeded { program, chosen_at: now });
    }

    fn put(&self, browser: Browser) {
        self.0.idle.lock().push((browser, Instant::now()));
    }
}

impl Default for Pool {
    fn default() -> Self {
        Self::new(None, None)
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pool").field(&self.0.program).finish()
    }
}

async fn close_idle(pool: Weak<Shared>) {
    loop {
        tokio::time::sleep(IDLE_TIMEOUT / 3).await;
        let Some(pool) = pool.upgrade() else { return };
        pool.idle.lock().retain(|(_, since)| since.elapsed() < IDLE_TIMEOUT);
    }
}

fn find(name: &Path) -> Option<PathBuf> {
    let is_program =
        |path: &PathBuf| path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
    if name.components().count() > 1 {
        return std::path::absolute(name).ok().filter(is_program);
    }
    std::env::split_paths(&std::env::var_os("PATH")?).map(|dir| dir.join(name)).find(is_program)
}

/// Pages spend most of their time waiting, so a core serves several browsers.
fn default_size() -> usize {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let machine = number_after(&read("/proc/meminfo"), "MemTotal:").map_or(4 << 30, |kib| kib << 10);
    let container = number_after(&read("/sys/fs/cgroup/memory.max"), "").unwrap_or(u64::MAX);
    let by_memory = (machine.min(container) / MEMORY_PER_BROWSER).min(MAX_DEFAULT_SIZE) as usize;
    by_memory.min(3 * std::thread::available_parallelism().map_or(1, usize::from))
}

/// The number on the first line that starts with `label`.
pub(crate) fn number_after(text: &str, label: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fallback_is_tried_first_only_for_a_while() {
        let chosen_at = Instant::now();
        let last = LastStart::Succeeded { program: "chromium".into(), chosen_at };
        assert_eq!(last.choice(chosen_at + FALLBACK_TIME / 2), Some("chromium".into()));
        assert_eq!(last.choice(chosen_at + FALLBACK_TIME), None);
    }

    #[test]
    fn a_start_ends_a_failure_but_does_not_prolong_a_choice() {
        let pool = Pool::new(None, Some(1));
        let choice = |now| pool.0.last_start.lock().as_ref().and_then(|last| last.choice(now));
        *pool.0.last_start.lock() =
            Some(LastStart::Failed { error: "killed".into(), retry_at: Instant::now() });
        pool.choose("chromium".into(), &[]);
        let after_first = Instant::now();
        assert_eq!(choice(after_first), Some("chromium".into()));
        pool.choose("chromium".into(), &[]);
        assert_eq!(choice(after_first + FALLBACK_TIME), None);
    }
}
