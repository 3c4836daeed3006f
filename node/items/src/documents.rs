//! Gets the content of a PDF or Office file from a child process, whose crash or exhausted limit costs only that file.

use std::{
    fmt::Display,
    io::{Read as _, Write as _},
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::{Command, ExitStatus, Stdio},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use dolomedes_rules::{Content, ContentFormat, FileKind, Metadata};
use serde::{Deserialize, Serialize};

/// The hidden subcommand. It takes a [`Request`] as its argument and the file as its input, and prints a [`Reply`].
pub const COMMAND: &str = "read-document";
/// Bytes of content.
pub const MAX_CONTENT: usize = 8 << 20;

const SIGTERM: i32 = 15;

#[derive(Debug, thiserror::Error)]
#[error("its parser ran out of memory or crashed ({0}); --warc keeps the file")]
struct Ended(ExitStatus);

static IS_AVAILABLE: AtomicBool = AtomicBool::new(false);

/// Declares that this program has [`COMMAND`]. One that only links the library does not.
pub fn enable() {
    IS_AVAILABLE.store(true, Relaxed);
}

/// What to read.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Request {
    /// A PDF instead of an Office file.
    pub is_pdf: bool,
    /// Markdown instead of plain text.
    pub markdown: bool,
    /// Without running headers and footers.
    pub main: bool,
}

/// What was read.
#[derive(Default, Serialize, Deserialize)]
pub struct Reply {
    /// `None` if the file has no readable text.
    pub content: Option<String>,
    /// What is missing, and why.
    pub notes: Vec<String>,
    /// From the document's properties.
    pub title: Option<String>,
    /// The same.
    pub subject: Option<String>,
    /// The same.
    pub author: Option<String>,
    /// When it was created and modified, in ISO 8601.
    pub dates: [Option<String>; 2],
}

impl Reply {
    /// One that has only a note on why the file cannot be read.
    pub fn failed(is_pdf: bool, cause: impl Display) -> Self {
        let file = if is_pdf { "PDF" } else { "document" };
        Self { notes: vec![format!("cannot read the {file}: {cause}")], ..Self::default() }
    }

    pub(super) fn metadata(&self) -> Metadata {
        let [published, modified] = self.dates.clone();
        let language = self.content.as_deref().and_then(Metadata::detect_language);
        Metadata {
            headline: self.title.clone(),
            description: self.subject.clone(),
            author: self.author.clone(),
            published,
            modified,
            language,
            ..Metadata::default()
        }
    }
}

/// Blocks until the child has ended, which it does by itself after its time limit.
pub(super) fn read(file: &[u8], kind: FileKind, content: Option<Content>) -> Reply {
    let is_pdf = kind == FileKind::Pdf;
    if kind == FileKind::Unsupported {
        return Reply::failed(false, "only PDF, DOCX, XLSX and PPTX are read; --warc keeps the file");
    }
    if !IS_AVAILABLE.load(Relaxed) {
        return Reply::failed(is_pdf, "only the `dolomedes` command can do that");
    }
    let markdown = content.is_some_and(|content| content.format == ContentFormat::Markdown);
    let request = Request { is_pdf, markdown, main: content.is_some_and(|content| content.main) };
    let stopped = |error: &anyhow::Error| {
        error.downcast_ref::<Ended>().is_some_and(|Ended(status)| status.signal() == Some(SIGTERM))
    };
    // A service manager that stops the crawler signals its children too.
    let reply =
        run(file, request).or_else(|error| if stopped(&error) { run(file, request) } else { Err(error) });
    reply.unwrap_or_else(|error| Reply::failed(is_pdf, error))
}

fn run(file: &[u8], request: Request) -> anyhow::Result<Reply> {
    // This path still works after an upgrade has replaced the binary. A group of its own keeps Ctrl-C from the child, which
    // would look like a damaged file.
    let mut child = Command::new("/proc/self/exe")
        .args([COMMAND, &serde_json::to_string(&request)?])
        .env_clear()
        .env("RAYON_NUM_THREADS", "1")
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let mut output = Vec::new();
    // The child reads all of its input before it writes. Its status explains a broken pipe.
    let _ = child.stdin.take().map(|mut input| input.write_all(file));
    let _ = child.stdout.take().map(|reply| reply.take(7 * MAX_CONTENT as u64).read_to_end(&mut output));
    let status = child.wait()?;
    anyhow::ensure!(status.success(), Ended(status));
    Ok(serde_json::from_slice(&output)?)
}
