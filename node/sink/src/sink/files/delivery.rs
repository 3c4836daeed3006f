//! Delivers accepted records from the spool to the default sinks. [`Delivery`] decides when to write, sync and release,
//! and takes the time as an argument. [`DeliveryHandle`] runs it on its own thread, since sinks block on the disk. A
//! record's verdict says whether the state machine accepted its completion.

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use dolomedes_storage::{Error, spool::SpoolReader};
use parking_lot::{Condvar, Mutex};

use crate::{
    record::{Envelope, Payload},
    sink::{CommittedOffsets, Result, Sink, SinkError},
    totals::Totals,
};

/// How far verdicts may run ahead of the oldest undecided record. Exceeds the number of small records in a full spool.
const MAX_AHEAD: u64 = 8 << 20;
/// Bytes of records read from the spool at once.
const READ_BYTES: usize = 1 << 20;

/// When sinks are synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryOptions {
    /// The longest time that a written record stays unsynced. Default 1 s.
    pub sync_after: Duration,
    /// The number of unsynced bytes that forces a sync. Default 32 MiB.
    pub sync_bytes: u64,
}

impl Default for DeliveryOptions {
    fn default() -> Self {
        Self { sync_after: Duration::from_secs(1), sync_bytes: 32 << 20 }
    }
}

/// Connects a spool to its sinks.
pub struct Delivery {
    reader: SpoolReader,
    sinks: Vec<Box<dyn Sink>>,
    options: DeliveryOptions,
    /// The verdicts of the records from `next` on.
    verdicts: VecDeque<Option<bool>>,
    /// The first record that has not been passed to the sinks.
    next: u64,
    released: u64,
    unsynced_since: Option<Duration>,
    unsynced_bytes: u64,
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sinks: Vec<_> = self.sinks.iter().map(|sink| sink.name()).collect();
        f.debug_struct("Delivery")
            .field("sinks", &sinks)
            .field("next", &self.next)
            .field("released", &self.released)
            .finish_non_exhaustive()
    }
}

impl Delivery {
    /// Connects `reader` to `sinks`, and deactivates the offsets of all other sinks.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the spool and the offsets do not match: a sink has records that the spool never had, or
    /// the spool has lost records that a sink still needs.
    pub fn new(
        reader: SpoolReader,
        sinks: Vec<Box<dyn Sink>>,
        offsets: &CommittedOffsets,
        options: DeliveryOptions,
    ) -> Result<Self> {
        for sink in &sinks {
            let (name, delivered) = (sink.name(), sink.delivered_upto());
            if delivered > reader.synced_upto() || delivered + 1 < reader.first_seq() {
                let detail = format!(
                    "the sink {name} has delivered up to record {delivered}, but the spool holds {} to {}",
                    reader.first_seq(),
                    reader.synced_upto()
                );
                return Err(Error::corrupt("the data directory", detail).into());
            }
        }
        let names: Vec<_> = sinks.iter().map(|sink| sink.name()).collect();
        offsets.deactivate_others(&names)?;
        let released =
            sinks.iter().map(|sink| sink.delivered_upto()).min().unwrap_or_else(|| reader.synced_upto());
        Ok(Self {
            reader,
            sinks,
            options,
            verdicts: VecDeque::new(),
            next: released + 1,
            released,
            unsynced_since: None,
            unsynced_bytes: 0,
        })
    }

    /// The next record to deliver. After a restart, every record from here on needs its verdict again.
    pub fn next_seq(&self) -> u64 {
        self.next
    }

    /// Every record up to this one is durable in every sink, or was refused. The spool has released them.
    pub fn released(&self) -> u64 {
        self.released
    }

    /// The totals of the delivered records.
    pub fn totals(&self) -> Totals {
        self.sinks.iter().find_map(|sink| sink.totals()).unwrap_or_default()
    }

    /// Sets whether the completion of record `seq` was accepted. Verdicts may come in any order, but records are
    /// written in sequence, so an undecided one blocks later ones. Has no effect on a delivered record.
    pub fn decide(&mut self, seq: u64, accepted: bool) -> Result<()> {
        let Some(at) = seq.checked_sub(self.next) else { return Ok(()) };
        if at >= MAX_AHEAD {
            return Err(SinkError::Gap { waiting: self.next, ahead: seq });
        }
        let at = at as usize;
        if at >= self.verdicts.len() {
            self.verdicts.resize(at + 1, None);
        }
        self.verdicts[at] = Some(accepted);
        Ok(())
    }

    /// Writes the decided records, and syncs if that is due. Returns the time until the next sync, or `None` if nothing
    /// is unsynced.
    pub fn poll(&mut self, now: Duration) -> Result<Option<Duration>> {
        self.write_decided(now)?;
        let Some(since) = self.unsynced_since else { return Ok(None) };
        let due = since + self.options.sync_after;
        if now >= due || self.unsynced_bytes >= self.options.sync_bytes {
            self.sync()?;
            return Ok(None);
        }
        Ok(Some(due - now))
    }

    /// Writes and syncs all decided records.
    pub fn flush(&mut self, now: Duration) -> Result<()> {
        self.write_decided(now)?;
        if self.unsynced_since.is_some() { self.sync() } else { Ok(()) }
    }

    /// Calls [`Sink::finish`] on each sink. Call it after [`flush`](Self::flush).
    pub fn finish(&mut self) -> Result<()> {
        self.sinks.iter_mut().try_for_each(|sink| sink.finish())
    }

    fn write_decided(&mut self, now: Duration) -> Result<()> {
        loop {
            self.skip_refused(now);
            let run = self.verdicts.iter().take_while(|verdict| verdict.is_some()).count() as u64;
            if run == 0 {
                return Ok(());
            }
            let entries = self.reader.read(self.next, self.next + run - 1, READ_BYTES)?;
            if entries.is_empty() {
                // The state machine knows of a record that this spool never synced.
                let detail = format!("record {} was decided, but the spool does not have it", self.next);
                return Err(Error::corrupt("the data directory", detail).into());
            }
            for entry in entries {
                if self.verdicts.pop_front() == Some(Some(true)) {
                    let (record, extras) = Envelope::decode(&entry.body)?;
                    let attachment = extras.attachment(&self.reader, entry.seq);
                    for sink in &mut self.sinks {
                        if entry.seq <= sink.delivered_upto() {
                            continue;
                        }
                        if record.line.is_empty() {
                            self.unsynced_bytes +=
                                sink.write_items(&extras.items)? + sink.write_gone(&extras.gone)?;
                        } else {
                            if let Some(file) = &extras.file {
                                sink.write_file(&file.path, Payload::of(&file.bytes, attachment.as_ref()))?;
                            }
                            self.unsynced_bytes += sink.write_captured(
                                entry.seq,
                                &record,
                                extras.capture.as_ref(),
                                &extras.rendering,
                                attachment.as_ref(),
                            )? + sink.write_items(&extras.items)?
                                + sink.write_skipped(&extras.skipped)?;
                        }
                    }
                }
                self.advance(now);
                if self.unsynced_bytes >= self.options.sync_bytes {
                    self.sync()?;
                }
            }
        }
    }

    /// Refused records need not be read.
    fn skip_refused(&mut self, now: Duration) {
        while self.verdicts.front() == Some(&Some(false)) {
            self.verdicts.pop_front();
            self.advance(now);
        }
    }

    fn advance(&mut self, now: Duration) {
        self.next += 1;
        self.unsynced_since.get_or_insert(now);
    }

    fn sync(&mut self) -> Result<()> {
        let upto = self.next - 1;
        for sink in &mut self.sinks {
            sink.sync(upto)?;
        }
        self.unsynced_since = None;
        self.unsynced_bytes = 0;
        self.released = upto;
        self.reader.release(upto)?;
        Ok(())
    }
}

/// The state that the delivery thread shares with its callers.
#[derive(Debug, Default)]
struct Inbox {
    verdicts: Vec<(u64, bool)>,
    /// Counts of requested and completed flushes.
    flushes_wanted: u64,
    flushes_done: u64,
    /// Set to end the thread; `Some(true)` if the job is finished.
    closing: Option<bool>,
    ended: bool,
    failure: Option<Arc<SinkError>>,
    totals: Totals,
}

#[derive(Debug, Default)]
struct Mailbox {
    inbox: Mutex<Inbox>,
    to_thread: Condvar,
    to_callers: Condvar,
    released: Arc<AtomicU64>,
}

impl Mailbox {}

/// A [`Delivery`] on its own thread. Dropping the handle stops the thread without a flush, as a crash would;
/// [`close`](Self::close) shuts it down cleanly.
#[derive(Debug)]
pub struct DeliveryHandle {
    mailbox: Arc<Mailbox>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl DeliveryHandle {
    /// Starts the thread.
    pub fn spawn(delivery: Delivery) -> Result<Self> {
        let inbox = Mutex::new(Inbox { totals: delivery.totals(), ..Inbox::default() });
        let mailbox =
            Arc::new(Mailbox { inbox, released: Arc::new(delivery.released().into()), ..Mailbox::default() });
        let thread = {
            let mailbox = Arc::clone(&mailbox);
            std::thread::Builder::new()
                .name("delivery".into())
                .spawn(move || run(delivery, &mailbox))
                .map_err(|source| SinkError::io("start a thread for", "delivery", source))?
        };
        Ok(Self { mailbox, thread: Mutex::new(Some(thread)) })
    }

    /// Queues verdicts for [`Delivery::decide`]. Never blocks on the disk. The size of the spool bounds the queue.
    ///
    /// # Errors
    /// If delivery has failed. That is permanent, so the crawl has to stop.
    pub fn decide(&self, verdicts: impl IntoIterator<Item = (u64, bool)>) -> Result<(), Arc<SinkError>> {
        let mut inbox = self.mailbox.inbox.lock();
        check(&inbox)?;
        inbox.verdicts.extend(verdicts);
        drop(inbox);
        self.mailbox.to_thread.notify_one();
        Ok(())
    }

    /// Reports that the completion of record `seq` was accepted.
    pub fn accept(&self, seq: u64) -> Result<(), Arc<SinkError>> {
        self.decide([(seq, true)])
    }

    /// Reports that the completion of record `seq` was refused.
    pub fn refuse(&self, seq: u64) -> Result<(), Arc<SinkError>> {
        self.decide([(seq, false)])
    }

    /// See [`Delivery::released`].
    pub fn released(&self) -> u64 {
        self.mailbox.released.load(Ordering::Acquire)
    }

    /// The same for an observer that must not keep the thread alive.
    pub(crate) fn offset(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.mailbox.released)
    }

    /// The totals of the delivered records.
    pub fn totals(&self) -> Totals {
        self.mailbox.inbox.lock().totals
    }

    /// Why the delivery has failed, if it has.
    pub fn failure(&self) -> Option<Arc<SinkError>> {
        check(&self.mailbox.inbox.lock()).err()
    }

    /// Blocks until all decided records are durable in all sinks. Returns [`released`](Self::released).
    pub fn flush(&self) -> Result<u64, Arc<SinkError>> {
        let mut inbox = self.mailbox.inbox.lock();
        inbox.flushes_wanted += 1;
        let ticket = inbox.flushes_wanted;
        self.mailbox.to_thread.notify_one();
        loop {
            if inbox.flushes_done >= ticket {
                return Ok(self.released());
            }
            check(&inbox)?;
            self.mailbox.to_callers.wait(&mut inbox);
        }
    }

    /// Flushes, lets the sinks complete their files if the job is `finished`, and ends the thread. Blocks. Returns
    /// [`released`](Self::released).
    pub fn close(&self, finished: bool) -> Result<u64, Arc<SinkError>> {
        let flushed = self.flush();
        self.end(finished && flushed.is_ok());
        let released = flushed?;
        match &self.mailbox.inbox.lock().failure {
            Some(failure) => Err(Arc::clone(failure)),
            None => Ok(released),
        }
    }

    fn end(&self, finished: bool) {
        self.mailbox.inbox.lock().closing = Some(finished);
        self.mailbox.to_thread.notify_one();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!("the delivery thread has panicked");
        }
    }
}

impl Drop for DeliveryHandle {
    fn drop(&mut self) {
        self.end(false);
    }
}

fn check(inbox: &Inbox) -> Result<(), Arc<SinkError>> {
    match &inbox.failure {
        Some(failure) => Err(Arc::clone(failure)),
        None if inbox.ended => Err(Arc::new(SinkError::Stopped)),
        None => Ok(()),
    }
}

/// Marks the thread as ended even if it panics, so that nobody waits for it.
struct ExitGuard<'a>(&'a Mailbox);

impl Drop for ExitGuard<'_> {
    fn drop(&mut self) {
        self.0.inbox.lock().ended = true;
        self.0.to_callers.notify_all();
    }
}

fn run(mut delivery: Delivery, mailbox: &Mailbox) {
    let _ending = ExitGuard(mailbox);
    if let Err(error) = serve(&mut delivery, mailbox) {
        tracing::error!(%error, "records cannot be delivered");
        mailbox.inbox.lock().failure = Some(Arc::new(error));
    }
}

fn serve(delivery: &mut Delivery, mailbox: &Mailbox) -> Result<()> {
    let started = Instant::now();
    let mut wait = None;
    loop {
        let (verdicts, flush, closing) = {
            let mut inbox = mailbox.inbox.lock();
            let idle = |inbox: &mut Inbox| {
                inbox.verdicts.is_empty()
                    && inbox.flushes_wanted == inbox.flushes_done
                    && inbox.closing.is_none()
            };
            match wait {
                Some(wait) => _ = mailbox.to_thread.wait_while_for(&mut inbox, idle, wait),
                None => mailbox.to_thread.wait_while(&mut inbox, idle),
            }
            (std::mem::take(&mut inbox.verdicts), inbox.flushes_wanted, inbox.closing)
        };
        if let Some(finished) = closing {
            return if finished { delivery.finish() } else { Ok(()) };
        }
        for (seq, accepted) in verdicts {
            delivery.decide(seq, accepted)?;
        }
        wait = delivery.poll(started.elapsed())?;
        let flushed = flush > mailbox.inbox.lock().flushes_done;
        if flushed {
            delivery.flush(started.elapsed())?;
            wait = None;
        }
        mailbox.released.store(delivery.released(), Ordering::Release);
        mailbox.inbox.lock().totals = delivery.totals();
        if flushed {
            mailbox.inbox.lock().flushes_done = flush;
            mailbox.to_callers.notify_all();
        }
    }
}
