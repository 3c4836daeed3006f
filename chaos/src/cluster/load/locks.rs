//! Clients that compete for a lock and write a checkpoint with its fencing token, sometimes after releasing it.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use dolomedes_raft::command::{Acquired, Command, Guard, Reply, SessionId};
use tokio::time::sleep;

use super::{ClientHistory, Shutdown, THINK_TIME};
use crate::{
    cluster::{Sabotage, client::Client, world::World},
    history::{Micros, locks::Guarded},
    invariant::violation,
};

const LOCK: &str = "simulated";
const SESSION_TTL: Duration = Duration::from_secs(5);

pub(super) async fn hold(mut client: Client, shutdown: Arc<Shutdown>, number: u32) -> ClientHistory {
    let mut writes = Vec::new();
    let mut session: Option<SessionId> = None;
    // When the last acknowledged keepalive was sent.
    let mut kept = 0;
    while !shutdown.stop.load(Relaxed) {
        let asked = client.world.now();
        let Some(mine) = session else {
            let open = Command::OpenSession { ttl_ms: SESSION_TTL.as_millis() as u64 };
            if let Some(Reply::Session(opened)) = client.submit(&open).await {
                (session, kept) = (Some(opened), asked);
            }
            continue;
        };
        // Repeating the request returns its status and keeps its position in the queue.
        let acquire = Command::Acquire { lock: LOCK.to_owned(), session: mine, wait: true };
        let fence = match client.submit(&acquire).await {
            Some(Reply::Acquired(Acquired::Granted { fence })) => fence,
            Some(Reply::Acquired(_)) | None => {
                let asked = client.world.now();
                if let Some(Reply::Kept(alive)) =
                    client.submit(&Command::KeepAlive { sessions: vec![mine] }).await
                    && alive == [true]
                {
                    kept = asked;
                }
                sleep(THINK_TIME).await;
                continue;
            }
            Some(_) => {
                ended(&client.world, mine, kept);
                session = None;
                continue;
            }
        };
        for _ in 0..2 {
            writes.push(write(&mut client, number, fence, false).await);
        }
        let release = Command::Release { lock: LOCK.to_owned(), session: mine, fence: Some(fence) };
        let released = matches!(client.submit(&release).await, Some(Reply::Released(_)));
        if released && client.rng.u8(..4) == 0 {
            writes.push(write(&mut client, number, fence, true).await);
        }
        sleep(THINK_TIME).await;
    }
    ClientHistory::Locks(writes)
}

/// Checks that a session did not expire before its TTL.
fn ended(world: &World, session: SessionId, kept: Micros) {
    world.count("sessions that ended", 1);
    let lasted = Duration::from_micros(world.now().saturating_sub(kept));
    if lasted < SESSION_TTL {
        let text = format!("session {session} expired {lasted:?} after it was renewed for {SESSION_TTL:?}");
        world.broke(violation("8: a lease never ends early", text));
    }
}

async fn write(client: &mut Client, number: u32, fence: u64, late: bool) -> Guarded {
    let guard = Guard { lock: LOCK.to_owned(), fence };
    let write = Command::SetCheckpoint {
        name: LOCK.to_owned(),
        expect: None,
        value: Some(fence.to_be_bytes().to_vec().into()),
        keep: 1,
        guard: (client.world.sabotage != Sabotage::NoFence).then_some(guard),
    };
    let asked = client.world.now();
    let version = match client.submit(&write).await {
        Some(Reply::Checkpoint { written: true, version }) => Some(version),
        // The fencing token was stale, or the outcome is unknown.
        _ => None,
    };
    Guarded { client: number, fence, late, version, span: client.span(asked) }
}
