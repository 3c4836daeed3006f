//! The child process that parses one PDF or Office file; see [`dolomedes_items::documents`].

mod office;
mod pdf;

use std::{
    io::{Read as _, Write as _},
    process::ExitCode,
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use anyhow::bail;
use dolomedes_items::documents::{MAX_CONTENT, Reply, Request};
use rustix::process::{Resource, Rlimit, setrlimit};

const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_MEMORY: u64 = 1 << 30;
const STACK_BYTES: usize = 32 << 20;
/// Bytes of a property.
const MAX_PROPERTY: usize = 4 << 10;

/// Reads the file from standard input, and writes the reply to standard output.
pub fn run(request: &str) -> ExitCode {
    let Ok(request) = serde_json::from_str::<Request>(request) else { return ExitCode::FAILURE };
    let reply = match read(request) {
        Ok(reply) => within_limits(reply),
        Err(error) => Reply::failed(request.is_pdf, error),
    };
    let written = serde_json::to_vec(&reply).ok().and_then(|json| std::io::stdout().write_all(&json).ok());
    if written.is_some() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn read(request: Request) -> anyhow::Result<Reply> {
    let mut file = Vec::new();
    std::io::stdin().read_to_end(&mut file)?;
    for (resource, limit) in [(Resource::Data, MAX_MEMORY), (Resource::Core, 0)] {
        // Fails only if the limit is lower already.
        let _ = setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) });
    }
    let parse = if request.is_pdf { pdf::parse } else { office::parse };
    let (sender, parsed) = mpsc::channel();
    std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || _ = sender.send(parse(&file, request)))?;
    match parsed.recv_timeout(TIMEOUT) {
        Ok(reply) => reply,
        Err(RecvTimeoutError::Timeout) => {
            bail!("it took longer than {} s; --warc keeps the file", TIMEOUT.as_secs())
        }
        Err(RecvTimeoutError::Disconnected) => bail!("its parser crashed; --warc keeps the file"),
    }
}

fn within_limits(mut reply: Reply) -> Reply {
    if let Some(text) = &mut reply.content
        && text.len() > MAX_CONTENT
    {
        text.truncate(text.floor_char_boundary(MAX_CONTENT));
        reply.notes.push("the document's text exceeds 8 MiB; the content was truncated".to_owned());
    }
    for property in [&mut reply.title, &mut reply.subject, &mut reply.author] {
        let Some(text) = property.take() else { continue };
        let text = text[..text.floor_char_boundary(MAX_PROPERTY)].trim();
        *property = (!text.is_empty()).then(|| text.to_owned());
    }
    reply
}
