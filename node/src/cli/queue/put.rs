//! `dolomedes queue put`: messages from the command line, or line by line from standard input.

use std::{
    collections::VecDeque,
    ffi::OsString,
    io::{BufRead, Read as _},
    os::unix::ffi::OsStringExt as _,
    time::Duration,
};

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use clap::Args;
use dolomedes_netproto::backoff::Backoff;
use dolomedes_netproto::wire::{Client, v1};
use serde_json::json;
use tokio::sync::mpsc;

use super::output::{count, say};
use crate::cli::{Exit, Usage, time::time_or_none, to::To};

/// The cluster's size limits for a message and a key.
const MESSAGE_BYTES: usize = 64 << 10;
const KEY_BYTES: usize = 512;
const BOM: &[u8] = b"\xef\xbb\xbf";
/// The maximum payload bytes of a batch.
const BATCH_BYTES: usize = 256 << 10;
/// Lines read ahead, which also limits the messages per batch.
const READ_AHEAD: usize = 1_000;
/// The initial and maximum backoff when the queue is full.
const PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(super) struct PutArgs {
    #[command(flatten)]
    to: To,
    /// Message key; one consumer at a time processes a key [default: a separate key per message]
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Priority among messages with the same --key, from 0 to 9 (delivered first); no effect across keys
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(0..=9))]
    priority: u32,
    /// Delay delivery by this long, such as 90s, 30m or 24h
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = time_or_none)]
    delay: u64,
    /// Deduplicate by this id and each message's position, so that the command is safe to repeat
    #[arg(long, value_name = "ID")]
    dedup_id: Option<String>,
    /// Fail when the queue is full, instead of waiting for room
    #[arg(long)]
    no_wait: bool,
    /// Keep a leading UTF-8 byte order mark and carriage returns at line ends in standard input
    #[arg(long)]
    raw: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Queue name
    queue: String,
    /// Messages; if omitted, each line of standard input is one message
    #[arg(value_name = "MESSAGE")]
    messages: Vec<OsString>,
}

/// The results so far.
#[derive(Default)]
struct Tally {
    put: u64,
    known: u64,
    /// Whether the full-queue notice has been printed.
    said_full: bool,
}

/// Runs the command.
pub(super) async fn run(args: PutArgs) -> anyhow::Result<Exit> {
    let key = args.key.as_deref().unwrap_or_default();
    ensure!(
        key.len() <= KEY_BYTES,
        Usage(anyhow!("--key is {} bytes long; the limit is {KEY_BYTES}", key.len()))
    );
    let client = args.to.client()?;
    let mut lines = match args.messages.is_empty() {
        true => standard_input(args.raw)?,
        false => given(&args.messages),
    };
    let mut tally = Tally::default();
    let (mut number, mut read) = (0_u64, Vec::with_capacity(READ_AHEAD));
    // Send whatever is available, so that a slow writer's lines do not wait for a full batch.
    while lines.recv_many(&mut read, READ_AHEAD).await > 0 {
        let (mut waiting, mut fault) = (VecDeque::new(), None);
        for payload in read.drain(..) {
            match payload.and_then(|payload| args.message(payload, number)) {
                Ok(message) => waiting.push_back(message),
                Err(error) => {
                    fault = Some(error);
                    break;
                }
            }
            number += 1;
        }
        while !waiting.is_empty() {
            args.put(&client, batch(&mut waiting), &mut tally).await?;
        }
        if let Some(error) = fault {
            return Err(error.context(format!("stopped after publishing {}", count(tally.put, "message"))));
        }
    }
    let Tally { put, known, .. } = tally;
    say(&match (args.json, known) {
        (true, _) => json!({"put": put, "known": known}).to_string(),
        (false, 0) => format!("published {}", count(put, "message")),
        (false, _) => format!("published {}, skipped {}", count(put, "message"), count(known, "duplicate")),
    })?;
    Ok(Exit::Done)
}

impl PutArgs {
    fn message(&self, payload: Vec<u8>, number: u64) -> anyhow::Result<v1::NewMessage> {
        ensure!(
            payload.len() <= MESSAGE_BYTES,
            "message {} exceeds the limit of {MESSAGE_BYTES} bytes",
            number + 1
        );
        let dedup_id = self.dedup_id.as_ref().map(|id| {
            let mut hasher = blake3::Hasher::new_derive_key("dolomedes queue put --dedup-id");
            hasher.update(id.as_bytes()).update(&number.to_be_bytes());
            Bytes::copy_from_slice(&hasher.finalize().as_bytes()[..16])
        });
        Ok(v1::NewMessage {
            key: self.key.clone().unwrap_or_default().into(),
            payload: payload.into(),
            priority: Some(self.priority),
            delay_ms: self.delay,
            dedup_id: dedup_id.unwrap_or_default(),
        })
    }

    /// Puts a batch; waits for room if there is none.
    async fn put(
        &self,
        client: &Client,
        mut batch: Vec<v1::NewMessage>,
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        let mut backoff = Backoff::new(PAUSE, MAX_PAUSE);
        loop {
            let statuses = client.put(&self.queue, batch.clone()).await?;
            let mut left = Vec::new();
            for (message, status) in batch.into_iter().zip(statuses) {
                match status {
                    v1::PutStatus::Accepted => tally.put += 1,
                    v1::PutStatus::Duplicate => tally.known += 1,
                    v1::PutStatus::Full => left.push(message),
                    v1::PutStatus::Invalid | v1::PutStatus::Unspecified => {
                        bail!("the cluster rejected a message of {} bytes as invalid", message.payload.len())
                    }
                }
            }
            if left.is_empty() {
                return Ok(());
            }
            if self.no_wait {
                bail!(
                    "queue `{}` is full after publishing {}; omit --no-wait, or raise `queue configure --capacity`",
                    self.queue,
                    count(tally.put, "message")
                );
            }
            if !tally.said_full {
                eprintln!("dolomedes: queue `{}` is full; waiting for room", self.queue);
                tally.said_full = true;
            }
            tokio::time::sleep(backoff.next_delay()).await;
            batch = left;
        }
    }
}

/// Takes the longest prefix that fits in one request.
fn batch(waiting: &mut VecDeque<v1::NewMessage>) -> Vec<v1::NewMessage> {
    let mut bytes = 0;
    let fits = waiting.iter().take_while(|message| {
        bytes += message.payload.len();
        bytes <= BATCH_BYTES
    });
    let count = fits.count().max(1).min(waiting.len());
    waiting.drain(..count).collect()
}

fn given(messages: &[OsString]) -> mpsc::Receiver<anyhow::Result<Vec<u8>>> {
    let (sender, receiver) = mpsc::channel(messages.len().max(1));
    for message in messages {
        // The channel has room for every message.
        let _ = sender.try_send(Ok(message.clone().into_vec()));
    }
    receiver
}

/// Reads lines on a detached thread, since a read of standard input cannot be cancelled.
fn standard_input(raw: bool) -> anyhow::Result<mpsc::Receiver<anyhow::Result<Vec<u8>>>> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    let read = move || {
        let mut input = std::io::stdin().lock();
        let mut first = true;
        while let Some(line) = line(&mut input, raw, std::mem::take(&mut first)).transpose() {
            let last = line.is_err();
            if sender.blocking_send(line).is_err() || last {
                return;
            }
        }
    };
    std::thread::Builder::new().name("lines".to_owned()).spawn(read).context("cannot start a thread")?;
    Ok(receiver)
}

/// The next line without its terminator. An oversized line is cut just past the limit.
fn line(input: &mut impl BufRead, raw: bool, first: bool) -> anyhow::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let bound = (BOM.len() + MESSAGE_BYTES + 2) as u64;
    input.take(bound).read_until(b'\n', &mut line).context("cannot read standard input")?;
    if first && !raw {
        ensure!(
            !matches!(line[..], [0xff, 0xfe, _, 0, ..] | [0xfe, 0xff, 0, ..]),
            "standard input is UTF-16; convert it to UTF-8, or pass --raw to keep its bytes"
        );
        if line.starts_with(BOM) {
            line.drain(..BOM.len());
        }
    }
    if line.is_empty() {
        return Ok(None);
    }
    line.pop_if(|byte| *byte == b'\n');
    line.pop_if(|byte| *byte == b'\r' && !raw);
    Ok(Some(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_lines_are_messages_as_they_are() {
        let mut input = &b"one\n\ntwo \r\n\xff\nlast"[..];
        let mut lines = Vec::new();
        while let Some(line) = line(&mut input, true, true).unwrap() {
            lines.push(line);
        }
        assert_eq!(lines, [&b"one"[..], b"", b"two \r", b"\xff", b"last"]);
        let long = [vec![b'x'; MESSAGE_BYTES], b"\n".to_vec(), vec![b'y'; 3 * MESSAGE_BYTES]].concat();
        let mut input = &long[..];
        assert_eq!(line(&mut input, true, true).unwrap().unwrap().len(), MESSAGE_BYTES);
        assert!(line(&mut input, true, true).unwrap().unwrap().len() > MESSAGE_BYTES);
    }

    #[test]
    fn bom_and_cr_do_not_count_towards_the_limit() {
        let input = [BOM, &vec![b'x'; MESSAGE_BYTES], b"\r\n"].concat();
        let mut input = &input[..];
        assert_eq!(line(&mut input, false, true).unwrap().unwrap().len(), MESSAGE_BYTES);
        assert!(input.is_empty());
        assert_eq!(line(&mut &*BOM, false, true).unwrap(), None);
        assert!(line(&mut &b"\xff\xfea\0\n\0"[..], false, true).is_err());
    }
}
