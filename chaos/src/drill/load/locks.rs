//! Clients that compete for a lock and write a checkpoint with its fencing token, sometimes after releasing it.

use std::{sync::Arc, time::Duration};

use dolomedes_netproto::wire::{ClientError, Session, v1};
use tokio::time::sleep;

use super::{ClientHistory, Kind, Shared};
use crate::history::locks::Guarded;

const SESSION_TTL: Duration = Duration::from_secs(5);
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);
/// One turn in this many ends with a stale write.
const LATE: u64 = 5;

pub(super) async fn hold(shared: Arc<Shared>, client: u32) -> Result<ClientHistory, ClientError> {
    let mut writes = Vec::new();
    let mut session: Option<Session> = None;
    let mut turns = 0_u64;
    while !shared.stopped() {
        let Some(mine) = &session else {
            match shared.client.open_session(SESSION_TTL).await {
                Ok(opened) => session = Some(opened),
                Err(error) if shared.is_indeterminate(&error) => {}
                Err(error) => return Err(error),
            }
            continue;
        };
        let lock = match mine.acquire(&shared.name, ACQUIRE_TIMEOUT).await {
            Ok(Some(lock)) => lock,
            Ok(None) => continue,
            // The session may have expired, which is correct if its keepalives were blocked.
            Err(_) => {
                session = None;
                continue;
            }
        };
        let fence = lock.fence();
        for _ in 0..2 {
            writes.push(write(&shared, client, fence, false).await?);
        }
        turns += 1;
        let released = lock.release().await;
        if released.is_ok() && turns.is_multiple_of(LATE) {
            writes.push(write(&shared, client, fence, true).await?);
        }
        sleep(shared.think_time).await;
    }
    Ok(ClientHistory::Locks(writes))
}

async fn write(shared: &Shared, client: u32, fence: u64, late: bool) -> Result<Guarded, ClientError> {
    let guard = v1::LockHeld { lock: shared.name.clone(), fence };
    let value = fence.to_be_bytes().to_vec().into();
    let asked = shared.now();
    let written = shared.client.set_checkpoint(&shared.name, Some(value), None, 1, Some(guard)).await;
    let version = match written {
        Ok(reply) => reply.written.then_some(reply.version),
        // The fencing token was stale.
        Err(ClientError::Refused(_)) => None,
        Err(error) if shared.is_indeterminate(&error) => None,
        Err(error) => return Err(error),
    };
    let span = shared.span(asked);
    if version.is_some() {
        shared.note(span.ended, Kind::Guarded);
    }
    Ok(Guarded { client, fence, late, version, span })
}
