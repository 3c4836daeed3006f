//! The programs whose functions rules `call`. Only the operator of this process names them, and each has a bounded pool of workers.

mod worker;

use std::{collections::BTreeMap, sync::OnceLock, time::Duration};

use anyhow::{Context as _, bail, ensure};
use dolomedes_rules::{Answer, Call, DEFAULT_HANDLER, RuleSet};
use parking_lot::Mutex;
use tokio::{runtime::Runtime, sync::Semaphore, time::timeout};

pub use self::worker::{COMMAND, describe, supervise};
use self::worker::{Reply, Worker, WorkerError};
use crate::Input;

/// A worker that was idle for longer is replaced, so that a job's next round gets the current code.
const MAX_IDLE: Duration = Duration::from_secs(300);
/// The least time for a worker's start, which may import large libraries.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_ERROR_BYTES: usize = 400;
const MAX_TRACEBACK_BYTES: usize = 4 << 10;

static INSTALLED: OnceLock<Handlers> = OnceLock::new();

struct Handlers {
    /// Its own, because commands without a runtime call functions too.
    runtime: Runtime,
    by_name: BTreeMap<String, Handler>,
}

struct Handler {
    command: String,
    timeout: Duration,
    slots: Semaphore,
    idle: Mutex<Vec<Worker>>,
}

/// Why a page has no answer.
#[derive(Clone, Debug)]
pub struct CallFailure {
    /// Whether the worker was lost, so that another attempt may succeed. Otherwise the function has failed.
    pub is_lost: bool,
    /// One line.
    pub cause: String,
    /// Where the function has failed.
    pub traceback: Option<String>,
}

/// Names the programs of this process, once. It starts none yet.
pub fn install(commands: BTreeMap<String, String>, workers: usize, timeout: Duration) -> anyhow::Result<()> {
    let mut by_name = BTreeMap::new();
    for (name, command) in commands {
        by_name.insert(
            name,
            Handler { command, timeout, slots: Semaphore::new(workers), idle: Mutex::default() },
        );
    }
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).thread_name("handlers").enable_all().build()?;
    INSTALLED.get_or_init(|| Handlers { runtime, by_name });
    Ok(())
}

fn find(name: &str) -> anyhow::Result<(&'static Runtime, &'static Handler)> {
    let found = INSTALLED.get().and_then(|all| Some((&all.runtime, all.by_name.get(name)?)));
    found.with_context(|| {
        let value = if name == DEFAULT_HANDLER { "COMMAND".to_owned() } else { format!("{name}=COMMAND") };
        format!(
            "the rules call the handler `{name}`, which this process does not have; pass --handler {value}"
        )
    })
}

/// Fails unless this process has the handlers that the rules call.
pub fn check_names(rules: &RuleSet) -> anyhow::Result<()> {
    for call in rules.calls() {
        find(&call.handler)?;
    }
    Ok(())
}

/// The same, and fails unless they start and have those functions.
pub async fn check(rules: &RuleSet) -> anyhow::Result<()> {
    for Call { handler: name, function } in rules.calls() {
        let (runtime, handler) = find(name)?;
        let functions = runtime.spawn(handler.functions()).await?;
        let functions = functions.with_context(|| format!("the handler `{name}` does not start"))?;
        ensure!(
            functions.contains(function),
            "the handler `{name}` has no function `{function}`, only: {}",
            functions.join(", ")
        );
    }
    Ok(())
}

/// Runs a task beside the workers. Returns false if this process has no handlers.
pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> bool {
    INSTALLED.get().map(|all| all.runtime.spawn(task)).is_some()
}

/// Makes the calls of the rules for a page.
pub(super) async fn answers(rules: &RuleSet, page: &Input) -> Result<Vec<Answer>, CallFailure> {
    let mut answers = Vec::new();
    for (rule, call) in rules.calls_for(&page.page(), &page.request) {
        let failure = |is_lost, cause: &str| CallFailure {
            is_lost,
            cause: format!("`{}`: {}", call.function, &cause[..cause.floor_char_boundary(MAX_ERROR_BYTES)]),
            traceback: None,
        };
        let reply = async { find(&call.handler)?.1.call(&call.function, page).await }.await;
        let Reply { items, requests, mut warnings, error, traceback } =
            reply.map_err(|error| failure(true, &error.to_string()))?;
        if let Some(error) = error {
            // The end names the place.
            let end = |text: String| {
                text[text.ceil_char_boundary(text.len().saturating_sub(MAX_TRACEBACK_BYTES))..].to_owned()
            };
            return Err(CallFailure { traceback: traceback.map(end), ..failure(false, &error) });
        }
        for warning in &mut warnings {
            warning.truncate(warning.floor_char_boundary(MAX_ERROR_BYTES));
        }
        let answer = Answer { rule: rule.to_owned(), items, requests, warnings };
        rules.check_answer(call, &answer).map_err(|cause| failure(false, &cause))?;
        answers.push(answer);
    }
    Ok(answers)
}

impl Handler {
    async fn functions(&self) -> anyhow::Result<Vec<String>> {
        let _slot = self.slots.acquire().await?;
        let worker = self.worker().await?;
        let functions = worker.functions.clone();
        self.release(worker);
        Ok(functions)
    }

    async fn call(&self, function: &str, page: &Input) -> anyhow::Result<Reply> {
        let _slot = self.slots.acquire().await?;
        let mut worker = self.worker().await?;
        match timeout(self.timeout, worker.call(function, page)).await {
            Ok(Ok(reply)) => {
                self.release(worker);
                Ok(reply)
            }
            // Another attempt would give the same.
            Ok(Err(error @ (WorkerError::TooLarge | WorkerError::Invalid(_)))) => Ok(Reply {
                items: Vec::new(),
                requests: Vec::new(),
                warnings: Vec::new(),
                error: Some(error.to_string()),
                traceback: None,
            }),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => bail!("it has not answered within {:?} (--handler-timeout)", self.timeout),
        }
    }

    /// The caller holds a slot.
    async fn worker(&self) -> anyhow::Result<Worker> {
        loop {
            let idle = self.idle.lock().pop();
            let Some(mut worker) = idle else { break };
            if worker.used_at.elapsed() < MAX_IDLE && !worker.has_ended().await {
                return Ok(worker);
            }
        }
        let limit = self.timeout.max(START_TIMEOUT);
        let started = timeout(limit, Worker::start(&self.command)).await;
        Ok(started.ok().with_context(|| format!("it has not greeted within {limit:?}"))??)
    }

    fn release(&self, worker: Worker) {
        self.idle.lock().push(worker);
    }
}
