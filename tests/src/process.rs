//! Starts, observes and kills the real `dolomedes` binary as a child process. [`Job`] builds the command line of a
//! crawl.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::outcome::Records;
use crate::site::Site;
use crate::wait::{eventually, pause};

/// Bytes of each output that are kept.
const OUTPUT_LIMIT: usize = 8 << 20;
/// How often a child's state is polled.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout for suspending a child, whose system calls must return first.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(20);

/// The path of the binary: `DOLOMEDES_BIN`, or next to the running executable in the target directory.
///
/// # Panics
/// If it is missing.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("DOLOMEDES_BIN") {
        let path = PathBuf::from(path);
        assert!(path.is_file(), "DOLOMEDES_BIN is `{}`, which is not a file", path.display());
        return path;
    }
    let own = std::env::current_exe().unwrap();
    // Binaries are in `release/`, tests in `release/deps/`.
    let found = own.ancestors().skip(1).take(2).map(|dir| dir.join("dolomedes")).find(|path| path.is_file());
    found.unwrap_or_else(|| {
        panic!(
            "cannot find `dolomedes` next to `{}`; build it with `node/cargo build --release --workspace --bins`, or set DOLOMEDES_BIN",
            own.display()
        )
    })
}

/// The Python interpreter for `needs_python` tests: `DOLOMEDES_PYTHON`, or `python3`.
///
/// # Panics
/// If it cannot import `modules`, a comma-separated list.
#[track_caller]
pub fn python_with(modules: &str) -> String {
    let python = std::env::var("DOLOMEDES_PYTHON").unwrap_or_else(|_| "python3".into());
    let import = Command::new(&python).args(["-c", &format!("import {modules}")]).status();
    assert!(
        import.is_ok_and(|status| status.success()),
        "`{python}` cannot import {modules}; use tests/run, which installs them"
    );
    python
}

/// A crawl with its own temporary directories. The defaults suit a site on loopback: no delay, short timeouts, few
/// attempts.
#[derive(Debug)]
pub struct Job {
    dir: TempDir,
    seeds: Vec<String>,
    options: BTreeMap<String, Vec<String>>,
    wrapper: Vec<OsString>,
}

impl Job {
    /// A crawl configured to reach the hosts of `site`.
    ///
    /// # Panics
    /// If the temporary directory cannot be created.
    pub fn new(site: &Site) -> Self {
        let dir = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
        let ca = dir.path().join("ca.pem");
        site.write_ca(&ca);
        let mut job = Self::bare(dir);
        job.set("--ca-file", ca.display().to_string())
            .set("--resolve", "*.test=127.0.0.1")
            .set("--allow-net", "127.0.0.0/8");
        job
    }

    /// A crawl that is not configured for a test site.
    ///
    /// # Panics
    /// If the temporary directory cannot be created.
    pub fn without_site() -> Self {
        Self::bare(tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap())
    }

    fn bare(dir: TempDir) -> Self {
        let mut job = Self { dir, seeds: Vec::new(), options: BTreeMap::new(), wrapper: Vec::new() };
        let (data, out) = (job.dir.path().join("data"), job.dir.path().join("out"));
        job.set("--data-dir", data.display().to_string())
            .set("--out", out.display().to_string())
            .set("--delay", "0")
            .set("--max-attempts", "2")
            .set("--retry-delay", "50")
            .set("--dns-timeout", "2000")
            .set("--connect-timeout", "3000")
            .set("--tls-timeout", "5000")
            .set("--first-byte-timeout", "1500")
            .set("--idle-timeout", "1500")
            .set("--total-timeout", "6000")
            .flag("--json");
        job
    }

    /// Adds a start URL.
    pub fn seed(&mut self, url: impl Into<String>) -> &mut Self {
        self.seeds.push(url.into());
        self
    }

    /// Sets an option, replacing earlier values.
    pub fn set(&mut self, name: &str, value: impl Into<String>) -> &mut Self {
        self.options.insert(name.to_owned(), vec![value.into()]);
        self
    }

    /// Adds a value to an option that may be repeated.
    pub fn add(&mut self, name: &str, value: impl Into<String>) -> &mut Self {
        self.options.entry(name.to_owned()).or_default().push(value.into());
        self
    }

    /// Sets an option that has no value.
    pub fn flag(&mut self, name: &str) -> &mut Self {
        self.options.insert(name.to_owned(), Vec::new());
        self
    }

    /// Leaves an option out.
    pub fn unset(&mut self, name: &str) -> &mut Self {
        self.options.remove(name);
        self
    }

    /// Runs the binary under a wrapper command, which receives the binary and its arguments last.
    pub fn through<S: Into<OsString>>(&mut self, wrapper: impl IntoIterator<Item = S>) -> &mut Self {
        self.wrapper = wrapper.into_iter().map(Into::into).collect();
        self
    }

    /// A temporary directory that is deleted with the job.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Value of an option that is a path.
    fn path_of(&self, name: &str) -> PathBuf {
        PathBuf::from(self.options.get(name).and_then(|values| values.first()).cloned().unwrap_or_default())
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.path_of("--data-dir")
    }

    /// The output directory.
    pub fn out(&self) -> PathBuf {
        self.path_of("--out")
    }

    /// Its arguments, from `crawl` on.
    pub fn args(&self) -> Vec<String> {
        let mut args = vec!["crawl".to_owned()];
        args.extend(self.seeds.iter().cloned());
        for (name, values) in &self.options {
            if values.is_empty() {
                args.push(name.clone());
            }
            for value in values {
                // A single argument, so that the value may start with a dash.
                args.push(format!("{name}={value}"));
            }
        }
        args
    }

    /// Starts the binary.
    ///
    /// # Panics
    /// If there is none, or it cannot be started.
    pub fn start(&self) -> Process {
        let mut words: Vec<OsString> = self.wrapper.clone();
        words.push(binary().into());
        words.extend(self.args().into_iter().map(Into::into));
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).current_dir(self.dir.path());
        // They cause warnings.
        for (name, _) in std::env::vars_os()
            .filter(|(name, _)| name.to_ascii_lowercase().as_encoded_bytes().ends_with(b"_proxy"))
        {
            command.env_remove(name);
        }
        Process::start(command)
    }

    /// Runs the binary until it exits.
    ///
    /// # Panics
    /// On timeout, showing its output.
    #[track_caller]
    pub fn run(&self, deadline: Duration) -> Finished {
        self.start().wait(deadline)
    }

    /// Runs the binary and expects exit code 0.
    ///
    /// # Panics
    /// On failure or timeout, showing its output.
    #[track_caller]
    pub fn complete(&self, deadline: Duration) -> Finished {
        self.run(deadline).expect_code(0)
    }

    /// The records in pages.jsonl.
    ///
    /// # Panics
    /// If the file is unreadable or malformed.
    #[track_caller]
    pub fn records(&self) -> Records {
        Records::read(&self.out()).unwrap()
    }
}

/// Runs any command of the binary, without a job.
///
/// # Panics
/// If there is no binary or it does not end within a minute.
#[track_caller]
pub fn run<S: Into<OsString>>(args: impl IntoIterator<Item = S>) -> Finished {
    let mut command = Command::new(binary());
    command.args(args.into_iter().map(Into::into).collect::<Vec<OsString>>());
    Process::start(command).wait(Duration::from_secs(60))
}

/// A running child. Dropping it kills it.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// When it was started.
    pub started: Instant,
    stdout: Capture,
    stderr: Capture,
    peak_memory: u64,
}

#[derive(Debug)]
struct Capture {
    bytes: Arc<Mutex<Vec<u8>>>,
    reader: Option<JoinHandle<()>>,
}

impl Capture {
    fn of(mut pipe: impl Read + Send + 'static) -> Self {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&bytes);
        let reader = thread::spawn(move || {
            let mut buffer = vec![0; 16 * 1024];
            while let Ok(n) = pipe.read(&mut buffer) {
                if n == 0 {
                    break;
                }
                let mut kept = kept.lock().unwrap();
                let room = OUTPUT_LIMIT - kept.len();
                kept.extend_from_slice(&buffer[..n.min(room)]);
            }
        });
        Self { bytes, reader: Some(reader) }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.lock().unwrap()).into_owned()
    }

    fn finish(&mut self) -> String {
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
        self.text()
    }
}

impl Process {
    /// Starts a command with its output captured.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn start(mut command: Command) -> Self {
        // Most tests judge records and verdicts. Those of the exit code pass --strict.
        command.env("DOLOMEDES_ALLOW_INCOMPLETE", "1");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let started = Instant::now();
        let mut child = command.spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        let stdout = Capture::of(child.stdout.take().unwrap());
        let stderr = Capture::of(child.stderr.take().unwrap());
        Self { child, started, stdout, stderr, peak_memory: 0 }
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// What it has written to stderr so far.
    pub fn stderr(&self) -> String {
        self.stderr.text()
    }

    /// What it has written to stdout so far.
    pub fn stdout(&self) -> String {
        self.stdout.text()
    }

    /// Whether the process is running. Also samples its memory use.
    pub fn is_running(&mut self) -> bool {
        self.look().is_none()
    }

    fn look(&mut self) -> Option<ExitStatus> {
        if let Some(peak) = memory_of(self.child.id(), "VmHWM:") {
            self.peak_memory = self.peak_memory.max(peak);
        }
        self.child.try_wait().unwrap()
    }

    /// Resident memory now, in bytes; `None` once it has ended.
    pub fn memory(&self) -> Option<u64> {
        memory_of(self.child.id(), "VmRSS:")
    }

    /// Whether the process has mapped this file, such as a shared library.
    pub fn has_loaded(&self, file: &Path) -> bool {
        let maps = std::fs::read_to_string(format!("/proc/{}/maps", self.id())).unwrap_or_default();
        maps.lines().any(|line| line.ends_with(&*file.to_string_lossy()))
    }

    /// Virtual memory size in bytes; `None` after exit.
    pub fn address_space(&self) -> Option<u64> {
        memory_of(self.child.id(), "VmSize:")
    }

    /// Kills it as `kill -9` does, and waits until it is gone.
    pub fn kill(mut self) -> Finished {
        let _ = self.child.kill();
        let status = self.child.wait().unwrap();
        self.finished(status)
    }

    /// Sends a signal by its name (`INT`, `TERM`, `USR1`).
    ///
    /// # Panics
    /// If `kill` cannot be run.
    pub fn signal(&self, name: &str) {
        // Uses kill(1), because the system call needs unsafe code.
        let status =
            Command::new("kill").arg(format!("-{name}")).arg(self.id().to_string()).status().unwrap();
        assert!(status.success(), "kill -{name} {}: {status}", self.id());
    }

    /// Suspends the process, and waits until no thread is running or in an uninterruptible system call.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn halt(&self) {
        self.signal("STOP");
        let threads = format!("/proc/{}/task", self.id());
        eventually("the process is suspended", SUSPEND_TIMEOUT, || {
            let threads = std::fs::read_dir(&threads).map_err(|error| error.to_string())?;
            // A thread may exit during the scan.
            let stats = threads
                .flatten()
                .filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
            let moving = stats.filter(|stat| !stat.rsplit(')').next().unwrap_or_default().starts_with(" T"));
            let moving: Vec<String> = moving.collect();
            if moving.is_empty() { Ok(()) } else { Err(moving.concat()) }
        });
    }

    /// Waits for the process to exit.
    ///
    /// # Panics
    /// On timeout, after killing the process, showing its output.
    #[track_caller]
    pub fn wait(mut self, deadline: Duration) -> Finished {
        let until = Instant::now() + deadline;
        loop {
            if let Some(status) = self.look() {
                return self.finished(status);
            }
            if Instant::now() >= until {
                let finished = self.kill();
                panic!("the process did not exit within {deadline:?}; {}", finished.diagnostics());
            }
            pause(CHECK_INTERVAL);
        }
    }

    fn finished(&mut self, status: ExitStatus) -> Finished {
        Finished {
            code: status.code(),
            signal: status.signal(),
            stdout: self.stdout.finish(),
            stderr: self.stderr.finish(),
            took: self.started.elapsed(),
            peak_memory: self.peak_memory,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// A line of `/proc/PID/status` in bytes.
fn memory_of(id: u32, field: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    Some(line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()? * 1024)
}

/// Maps each TCP connection of these processes, as `[local port, remote port]`, to its process id.
pub fn connections(among: &[u32]) -> HashMap<[u16; 2], u32> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    // Second column: local address and port in hexadecimal; third: the other end's; tenth: the socket's inode.
    let port = |address: &str| u16::from_str_radix(address.rsplit(':').next()?, 16).ok();
    let sockets: HashMap<String, [u16; 2]> = table
        .lines()
        .filter_map(|line| {
            let columns: Vec<&str> = line.split_whitespace().collect();
            let ports = [port(columns.get(1)?)?, port(columns.get(2)?)?];
            Some((format!("socket:[{}]", columns.get(9)?), ports))
        })
        .collect();
    let files = among.iter().flat_map(|process| {
        let files = std::fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
        files.filter_map(|file| std::fs::read_link(file.path()).ok()).map(|to| (to, *process))
    });
    files.filter_map(|(to, process)| Some((*sockets.get(to.to_str()?)?, process))).collect()
}

/// A child that has exited.
#[derive(Clone, Debug)]
pub struct Finished {
    /// Exit code; `None` if a signal ended it.
    pub code: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Standard output, up to 8 MiB.
    pub stdout: String,
    /// Standard error, up to 8 MiB.
    pub stderr: String,
    /// How long it ran.
    pub took: Duration,
    /// Peak resident memory sampled, in bytes.
    pub peak_memory: u64,
}

/// The tail of a log, plus any panic messages, which their backtraces would push out of the tail.
pub(crate) fn tail(text: &str) -> String {
    let from = text.len().saturating_sub(4000);
    let from = (from..=text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let (before, end) = text.split_at(from);
    let lines: Vec<&str> = before.lines().collect();
    let panics = lines.iter().enumerate().filter(|(_, line)| line.contains("panicked at"));
    let told = panics.flat_map(|(at, _)| lines[at..].iter().take(2).copied().chain(["…"]));
    told.chain([end]).collect::<Vec<_>>().join("\n")
}

impl Finished {
    /// The exit status and output, for failure messages.
    pub fn diagnostics(&self) -> String {
        format!(
            "code {:?}, signal {:?}, after {:?}\n--- stdout\n{}\n--- stderr\n{}",
            self.code,
            self.signal,
            self.took,
            tail(&self.stdout),
            tail(&self.stderr)
        )
    }

    /// Asserts the exit code.
    ///
    /// # Panics
    /// If it differs, showing the output.
    #[track_caller]
    pub fn expect_code(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{}", self.diagnostics());
        self
    }

    /// Asserts that stderr contains each of these strings, ignoring case.
    ///
    /// # Panics
    /// If one is missing, showing the output.
    #[track_caller]
    pub fn says(self, words: &[&str]) -> Self {
        let said = self.stderr.to_lowercase();
        for word in words {
            assert!(
                said.contains(&word.to_lowercase()),
                "stderr does not contain {word:?}; {}",
                self.diagnostics()
            );
        }
        self
    }

    /// The JSON object that `--json` prints last.
    ///
    /// # Panics
    /// If there is none.
    #[track_caller]
    pub fn summary(&self) -> serde_json::Value {
        let last = self.stdout.lines().last().unwrap_or_default();
        serde_json::from_str(last)
            .unwrap_or_else(|error| panic!("no summary ({error}); {}", self.diagnostics()))
    }

    /// A numeric field of the summary.
    ///
    /// # Panics
    /// If it is not there.
    #[track_caller]
    pub fn number(&self, key: &str) -> u64 {
        let summary = self.summary();
        summary[key].as_u64().unwrap_or_else(|| panic!("no number `{key}` in {summary}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Process {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Process::start(command)
    }

    #[test]
    fn a_connection_has_an_owner() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ends = [stream.local_addr(), listener.local_addr()].map(|end| end.unwrap().port());
        let other = shell("sleep 60");
        assert_eq!(connections(&[other.id(), std::process::id()]).get(&ends), Some(&std::process::id()));
        assert_eq!(connections(&[other.id()]).get(&ends), None);
    }

    #[test]
    fn output_and_code_are_those_of_the_child() {
        let finished =
            shell("echo to-out; echo '{\"pages\":3}'; echo to-err >&2; exit 3").wait(Duration::from_secs(20));
        assert_eq!((finished.code, finished.stderr.as_str()), (Some(3), "to-err\n"));
        assert_eq!(finished.number("pages"), 3);
    }

    #[test]
    fn a_child_is_killed_or_signalled() {
        let mut process = shell("echo up; exec sleep 60");
        assert!(process.is_running());
        assert!(process.memory().is_some());
        assert_eq!(process.kill().signal, Some(9));
        let process = shell("trap 'exit 7' INT; echo up; while :; do sleep 0.05; done");
        crate::wait::eventually("the trap is set", Duration::from_secs(20), || {
            if process.stdout().contains("up") { Ok(()) } else { Err(process.stdout()) }
        });
        process.signal("INT");
        assert_eq!(process.wait(Duration::from_secs(20)).code, Some(7));
    }

    #[test]
    #[should_panic(expected = "did not exit within")]
    fn a_child_that_does_not_end_is_a_failure() {
        shell("exec sleep 60").wait(Duration::from_millis(50));
    }
}
