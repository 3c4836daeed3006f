//! Carries a connection inside a peer stream, to a node whose address cannot be reached.
//!
//! A tunnel ends at that node's own port. TLS and admission therefore work as on any connection, and a relay sees only ciphertext.
//! A tunnel leads only to a member, and through at most one relay.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    NodeNumber, PeerClient, PeerError, PeerStream, Pending,
    bounds::MIN_CLUSTER_VERSION,
    connection::LaneConnection,
    link::CONNECT_DEADLINE,
    monitor::TAG,
    path::{Path, Route, Stream},
};

/// Unused reverse tunnels that a node keeps open to each peer that needs them.
pub(super) const OFFERS: usize = 4;
const REVERSE: &[u8] = &[TAG, b'R'];
/// The number of the destination follows.
const RELAYED: &[u8] = &[TAG, b'T'];
/// Small, so that the tunnels of one connection take short turns.
const FRAME_BYTES: usize = 16 << 10;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long the last frames may take after one end has closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the node behind `relay` for a tunnel to the node `to`.
pub(super) fn open_relayed(
    relay: Arc<LaneConnection>,
    to: NodeNumber,
) -> Pending<Result<PeerStream, PeerError>> {
    Box::pin(async move {
        let mut tunnel =
            relay.open(MIN_CLUSTER_VERSION, [RELAYED, &to.to_be_bytes()].concat().into()).await?;
        // The relay confirms with an empty frame.
        let refused =
            PeerError::Unreachable { node: to, detail: "the relay cannot connect to it".to_owned() };
        tunnel.frames.recv().await.ok_or(refused)??;
        Ok(tunnel)
    })
}

/// Keeps reverse tunnels open from the node behind `lane` to `own_port`. Those in use outlast the future.
pub(super) async fn keep_offering(lane: Arc<LaneConnection>, own_port: Arc<Path>) {
    let keep_one = async |_| {
        loop {
            if offer(&lane, &own_port).await.is_none() {
                sleep(RETRY_DELAY).await;
            }
        }
    };
    futures_util::future::join_all((0..OFFERS).map(keep_one)).await;
}

/// Returns when the peer has begun to use the tunnel.
async fn offer(lane: &Arc<LaneConnection>, own_port: &Path) -> Option<()> {
    let mut tunnel = lane.open(MIN_CLUSTER_VERSION, Bytes::from_static(REVERSE)).await.ok()?;
    let first = tunnel.frames.recv().await?.ok()?;
    let mut local = own_port.handshake(CONNECT_DEADLINE, own_port.open(&Route::Direct)).await.ok()?;
    local.write_all(&first).await.ok()?;
    tokio::spawn(splice(local, tunnel));
    Some(())
}

/// Handles a tunnel that the node `from` has opened.
pub(super) fn accept(
    peers: &PeerClient,
    from: NodeNumber,
    opening: &[u8],
    tunnel: PeerStream,
) -> Result<(), String> {
    let path_to = |node| peers.path(node).ok_or_else(|| format!("node {node} is not a known member"));
    let sender = path_to(from)?;
    if opening == REVERSE {
        sender.add_offer(tunnel);
        return Ok(());
    }

    let to = opening.strip_prefix(RELAYED).and_then(|number| number.try_into().ok());
    let path = path_to(u64::from_be_bytes(to.ok_or("unknown kind of tunnel")?))?;
    let route = path.route();
    if matches!(route, Route::Relay(..)) {
        return Err(format!("this node needs a relay for node {} too", path.node));
    }
    tokio::spawn(async move {
        if let Ok(stream) = path.handshake(CONNECT_DEADLINE, path.open(&route)).await
            && tunnel.sender.send(Bytes::new()).await.is_ok()
        {
            splice(stream, tunnel).await;
        }
    });
    Ok(())
}

/// The near end of a tunnel, which lasts until `closed`.
pub(super) fn into_stream(tunnel: PeerStream, closed: CancellationToken) -> DuplexStream {
    let (near, far) = tokio::io::duplex(4 * FRAME_BYTES);
    tokio::spawn(closed.run_until_cancelled_owned(splice(Box::new(far), tunnel)));
    near
}

/// Copies in both directions until either end closes. The connection inside reports any error.
async fn splice(stream: Box<dyn Stream>, PeerStream { sender, mut frames }: PeerStream) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let outward = async move {
        loop {
            let mut frame = BytesMut::with_capacity(FRAME_BYTES);
            if !matches!(reader.read_buf(&mut frame).await, Ok(1..))
                || sender.send(frame.freeze()).await.is_err()
            {
                return;
            }
        }
    };
    let mut inward = pin!(async {
        while let Some(Ok(frame)) = frames.recv().await {
            writer.write_all(&frame).await?;
        }
        io::Result::Ok(())
    });
    tokio::select! {
        _ = &mut inward => {}
        () = outward => drop(timeout(CLOSE_TIMEOUT, inward).await),
    }
}
