//! One process of a handler, and the protocol on its standard input and output.

use std::{
    io,
    os::unix::process::{ExitStatusExt as _, parent_id},
    process::{ExitCode, Stdio},
    time::{Duration, Instant},
};

use dolomedes_rules::{Asked, Object};
use rustix::process::{Pid, Signal, kill_current_process_group, kill_process_group};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use crate::Input;

/// The hidden subcommand that runs [`supervise`]. Its arguments are the crawler's process id and the handler's command.
pub const COMMAND: &str = "run-handler";
const PROTOCOL: u32 = 1;
/// Every message of a worker starts with this. Anything else is something that it has printed.
const MARK: &[u8] = br#"{"dolomedes""#;
const MAX_LINE_BYTES: u64 = 64 << 20;
const PARENT_POLL: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
struct Greeting {
    dolomedes: u32,
    functions: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct Reply {
    #[serde(default)]
    pub items: Vec<Object>,
    #[serde(default)]
    pub requests: Vec<Asked>,
    #[serde(default)]
    pub warnings: Vec<String>,
    pub error: Option<String>,
    pub traceback: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerError {
    #[error("its process has ended")]
    Ended,
    #[error("its reply is larger than 64 MiB")]
    TooLarge,
    #[error("its reply is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("it speaks version {0} of the protocol, and not {PROTOCOL}")]
    Version(u32),
    #[error("its process cannot be reached: {0}")]
    Io(#[from] io::Error),
}

/// Dropping it kills all its processes.
pub(super) struct Worker {
    /// Never waited for before the drop, so that its number stays that of the process group.
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    pub functions: Vec<String>,
    pub used_at: Instant,
}

impl Worker {
    pub(super) async fn start(command: &str) -> Result<Self, WorkerError> {
        // A group of its own also keeps Ctrl-C from it.
        let mut child = Command::new("/proc/self/exe")
            .arg0("dolomedes")
            .args([COMMAND, &std::process::id().to_string(), command])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(WorkerError::Ended)?;
        let output = BufReader::new(output);
        let mut worker = Self { child, input, output, functions: Vec::new(), used_at: Instant::now() };
        let greeting: Greeting = receive(&mut worker.output).await?;
        if greeting.dolomedes != PROTOCOL {
            return Err(WorkerError::Version(greeting.dolomedes));
        }
        worker.functions = greeting.functions;
        Ok(worker)
    }

    /// Whether it has closed its output, without waiting.
    pub(super) async fn has_ended(&mut self) -> bool {
        tokio::select! {
            biased;
            read = self.output.fill_buf() => matches!(read, Ok([]) | Err(_)),
            () = std::future::ready(()) => false,
        }
    }

    pub(super) async fn call(&mut self, function: &str, page: &Input) -> Result<Reply, WorkerError> {
        let head = describe(function, page);
        let Self { input, output, .. } = self;
        let send = async {
            // One write wakes the worker only once. A failure shows as the end of its output.
            let _ = input.write_all_buf(&mut bytes::Buf::chain(head.as_bytes(), &page.body[..])).await;
            Ok(())
        };
        let ((), reply) = tokio::try_join!(send, receive(output))?;
        self.used_at = Instant::now();
        Ok(reply)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some(group) = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // It fails only if they have all ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// The line that precedes a page's body.
pub fn describe(function: &str, page: &Input) -> String {
    let mut headers = Vec::new();
    for (name, value) in &page.headers {
        headers.push((name.as_str(), String::from_utf8_lossy(value.as_bytes())));
    }
    let text = page.page().decoded_text();
    let head = json!({
        "function": function,
        "url": page.url.as_str(),
        "method": page.request.method_name(),
        "headers": headers,
        "status": page.status,
        "error": page.error,
        "repeat": page.request.repeat,
        "carried": page.request.carried(),
        "is_text": text.is_some(),
        "text": text.filter(|text| text.as_bytes() != page.body),
        "length": page.body.len(),
    });
    format!("{head}\n")
}

async fn receive<T: DeserializeOwned>(output: &mut BufReader<ChildStdout>) -> Result<T, WorkerError> {
    let mut line = Vec::new();
    loop {
        line.clear();
        let length = output.take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await?;
        if !line.ends_with(b"\n") {
            return Err(if length as u64 == MAX_LINE_BYTES {
                WorkerError::TooLarge
            } else {
                WorkerError::Ended
            });
        }
        if line.starts_with(MARK) {
            return Ok(serde_json::from_slice(&line)?);
        }
        // A closed terminal is no reason to fail the page.
        let _ = io::Write::write_all(&mut io::stderr(), &line);
    }
}

/// Runs a handler's command as the leader of a process group, which it kills when that command or the crawler has ended.
pub fn supervise(parent: u32, command: &str) -> ExitCode {
    std::thread::spawn(move || {
        while parent_id() == parent {
            std::thread::sleep(PARENT_POLL);
        }
        kill_current_process_group(Signal::KILL)
    });
    let ended = match std::process::Command::new("/bin/sh").args(["-c", command]).status() {
        Ok(status) if status.success() || parent_id() != parent => None,
        Ok(status) => Some(status.signal().map_or_else(|| status.to_string(), |it| format!("signal {it}"))),
        Err(error) => Some(error.to_string()),
    };
    if let Some(cause) = ended {
        let _ =
            io::Write::write_all(&mut io::stderr(), format!("a handler has ended with {cause}\n").as_bytes());
    }
    let _ = kill_current_process_group(Signal::KILL);
    ExitCode::FAILURE
}
