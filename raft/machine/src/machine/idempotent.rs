//! Idempotent requests, through a cache of each client's latest replies. Clients register first, so that an expired client
//! is rejected instead of having an old command executed again.

use dolomedes_storage::{Error, Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    records::{Client, take},
    tables::parts,
};
use crate::{
    codec::{decode_reply, encode_reply},
    command::{ClientId, Command, Refusal, Reply},
};

/// Extra replies kept beyond the window, so that they are evicted in batches.
const SLACK: u64 = limits::IDEMPOTENCY_WINDOW / 4;

/// Idle clients that are examined by one command.
const FORGET_STEPS: usize = 64;

impl ApplyContext<'_, '_> {
    pub(super) fn open_client(&mut self, id: ClientId) -> Result<Reply> {
        self.forget_clients()?;
        if self.client(id)?.is_some() {
            return Ok(Reply::Done);
        }
        let now = self.now;
        let at = now.saturating_add(limits::CLIENT_IDLE_MS);
        let group_counters = self.group_counters()?;
        if group_counters.clients.count >= limits::CLIENTS {
            return Ok(Reply::Refused(Refusal::Full(format!(
                "{} clients are remembered, which is the most; an idle one is forgotten after {} s",
                limits::CLIENTS,
                limits::CLIENT_IDLE_MS / 1_000
            ))));
        }
        group_counters.clients.added(at);
        self.store.rows.put(Family::State, self.tables.client_end(at, id), Vec::new());
        self.store_client(id, Client { used_at: now, ..Client::default() })?;
        Ok(Reply::Done)
    }

    pub(super) fn once(&mut self, id: ClientId, sequence: u64, command: &Command) -> Result<Reply> {
        let fit = !matches!(
            command,
            Command::Once { .. }
                | Command::Claim { .. }
                | Command::ClaimBounded { .. }
                | Command::Attach { .. }
                | Command::KeepAlive { .. }
                | Command::Tick
                | Command::OpenClient { .. }
        );
        if !fit || sequence == 0 {
            return Ok(Reply::Refused(Refusal::Invalid(
                "this command cannot be sent to be carried out once, or has no sequence number from 1"
                    .to_owned(),
            )));
        }
        self.forget_clients()?;
        let Some(mut client) = self.client(id)? else { return Ok(Reply::Refused(Refusal::NoClient(id))) };
        if sequence <= client.floor {
            let upto = client.floor;
            return Ok(Reply::Refused(Refusal::Forgotten { client: id, sequence, upto }));
        }
        client.used_at = self.now;
        let row = self.tables.remembered(id, sequence);
        // A sequence number above the highest cannot have a cached reply.
        let remembered =
            if sequence > client.high { None } else { self.store.rows.get(Family::State, &row)? };
        if let Some(reply) = remembered {
            self.store_client(id, client)?;
            return Ok(decode_reply(reply.into())?);
        }
        let reply = self.run(command)?;
        let bytes = encode_reply(&reply);
        client.bytes = client.bytes.saturating_add(bytes.len() as u64);
        client.high = client.high.max(sequence);
        self.store.rows.put(Family::State, row, bytes);
        self.forget_replies(id, &mut client)?;
        self.store_client(id, client)?;
        Ok(reply)
    }

    /// Evicts replies outside the client's window or above its byte limit.
    fn forget_replies(&mut self, id: ClientId, client: &mut Client) -> Result<()> {
        let behind = client.high.saturating_sub(client.floor);
        let upto = if behind > limits::IDEMPOTENCY_WINDOW + SLACK {
            client.high - limits::IDEMPOTENCY_WINDOW
        } else {
            0
        };
        let room = client.bytes <= limits::IDEMPOTENCY_BYTES;
        if upto == 0 && room {
            return Ok(());
        }
        let bytes = if room { limits::IDEMPOTENCY_BYTES } else { limits::IDEMPOTENCY_BYTES / 4 * 3 };
        let from = self.tables.remembered(id, client.floor.saturating_add(1));
        // Below the byte limit, evict only those outside the window.
        let (_, all) = self.tables.all_remembered(id);
        let to = if room { self.tables.remembered(id, upto + 1) } else { all };
        // The most that can exist: a full cache plus the new reply.
        let most = usize::try_from(limits::IDEMPOTENCY_WINDOW + SLACK + 1).unwrap_or(usize::MAX);
        for (row, reply) in self.store.rows.first(Family::State, (&from, &to), most)? {
            let mut parts = parts(&row);
            parts.u128()?;
            let sequence = parts.u64()?;
            // The newest reply stays, whatever its size.
            if (sequence > upto && client.bytes <= bytes) || sequence == client.high {
                break;
            }
            take(&mut client.bytes, reply.len() as u64, "bytes of remembered replies")?;
            client.floor = client.floor.max(sequence);
            self.store.rows.delete(Family::State, row);
        }
        client.floor = client.floor.max(upto);
        Ok(())
    }

    /// Expires idle clients.
    pub(super) fn forget_clients(&mut self) -> Result<()> {
        let (clients, now) = (self.read_group_counters()?.clients, self.now);
        if clients.count == 0 || clients.from > now {
            return Ok(());
        }
        let from = self.tables.client_end(clients.from, 0);
        let to = self.tables.client_end(now.saturating_add(1), 0);
        let found = self.store.rows.first(Family::State, (&from, &to), FORGET_STEPS)?;
        let mut next = if found.len() < FORGET_STEPS { now.saturating_add(1) } else { now };
        if let Some((row, _)) = found.last().filter(|_| found.len() == FORGET_STEPS) {
            next = parts(row).u64()?;
        }
        for (row, _) in found {
            let mut parts = parts(&row);
            parts.u64()?;
            let id = parts.u128()?;
            let client = self.client(id)?;
            let client =
                client.ok_or_else(|| Error::corrupt("client record", "a row refers to a missing client"))?;
            self.store.rows.delete(Family::State, row);
            self.group_counters()?.clients.removed()?;
            // The expiry row is moved only here, not on every request.
            let at = client.used_at.saturating_add(limits::CLIENT_IDLE_MS);
            if at > now {
                self.group_counters()?.clients.added(at);
                self.store.rows.put(Family::State, self.tables.client_end(at, id), Vec::new());
            } else {
                self.store.rows.delete_range(Family::State, self.tables.all_remembered(id));
                self.store.clients.delete(&mut self.store.rows, &id);
            }
        }
        let clients = &mut self.group_counters()?.clients;
        clients.from = if clients.count == 0 { next } else { clients.from.max(next) };
        Ok(())
    }

    fn client(&mut self, id: ClientId) -> Result<Option<Client>> {
        Ok(self.store.clients.peek(&self.store.rows, id, |&id| self.tables.client(id))?.copied())
    }

    fn store_client(&mut self, id: ClientId, client: Client) -> Result<()> {
        *self.store.clients.get_or(&self.store.rows, id, |&id| self.tables.client(id), Client::default)? =
            client;
        Ok(())
    }
}
