//! The WebSocket on which Firecrawl's clients watch a crawl or batch.

use std::time::Duration;

use axum::{
    extract::{
        WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    response::Response,
};
use dolomedes_netproto::admission::STALL_TIMEOUT;
use http::{HeaderMap, HeaderValue, header};
use serde::Serialize;
use serde_json::json;
use tokio::time::timeout;

use super::{Call, error::Error, progress::Stage};

pub(super) const MAX_WATCHERS: usize = 128;
const POLL: Duration = Duration::from_millis(500);
/// Clients send only control frames.
const MAX_MESSAGE_BYTES: usize = 4 << 10;

#[derive(Serialize)]
struct Event<T> {
    r#type: &'static str,
    data: T,
}

/// A WebSocket in JavaScript cannot set a header, so it sends the token as its subprotocol.
pub(super) fn take_token(headers: &mut HeaderMap) {
    if let Some(protocol) = headers.get(header::SEC_WEBSOCKET_PROTOCOL)
        && let Ok(mut value) = HeaderValue::from_bytes(&[b"Bearer ", protocol.as_bytes()].concat())
    {
        value.set_sensitive(true);
        headers.entry(header::AUTHORIZATION).or_insert(value);
    }
}

pub(super) async fn accept(
    call: Call,
    id: String,
    path: String,
    mut upgrade: WebSocketUpgrade,
) -> Result<Response, Error> {
    call.job(&id).await?;
    let permit = call.api.watchers.clone().try_acquire_owned();
    let permit = permit.map_err(|_| {
        Error::busy(format!("{MAX_WATCHERS} clients are watching; poll instead"), Duration::ZERO)
    })?;
    // It gives back the slot of a request, which it would hold for the whole crawl.
    *call.slot.lock() = permit;
    let protocol = upgrade.requested_protocols().next().cloned();
    if let Some(protocol) = protocol {
        upgrade.set_selected_protocol(protocol);
    }
    Ok(upgrade.max_message_size(MAX_MESSAGE_BYTES).max_frame_size(MAX_MESSAGE_BYTES).on_upgrade(
        |mut socket| async move {
            if let Err(error) = follow(&call, &id, &path, &mut socket).await {
                // The client may be gone.
                let _ = send(&mut socket, &json!({"type": "error", "error": format!("{error:#}")})).await;
            }
            // Closing before the client has answered could reset the connection under its last messages.
            let close = async {
                let _ = socket.send(Message::Close(None)).await;
                while let Some(Ok(_)) = socket.recv().await {}
            };
            let _ = timeout(STALL_TIMEOUT, close).await;
        },
    ))
}

async fn send(socket: &mut WebSocket, message: &impl Serialize) -> anyhow::Result<()> {
    Ok(socket.send(Message::text(serde_json::to_string(message)?)).await?)
}

async fn follow(call: &Call, id: &str, path: &str, socket: &mut WebSocket) -> anyhow::Result<()> {
    let mut cursor = String::new();
    let mut is_first = true;
    loop {
        let mut progress = call.progress(id, path, &mut cursor).await?;
        let has_more = progress.next.take().is_some();
        let documents = std::mem::take(&mut progress.data);
        let status = progress.status;
        if std::mem::take(&mut is_first) {
            // Clients stop at a final status, which therefore comes after the documents.
            progress.status = Stage::Scraping;
            send(socket, &Event { r#type: "catchup", data: &progress }).await?;
            progress.status = status;
        }
        for document in &documents {
            send(socket, &Event { r#type: "document", data: document }).await?;
        }
        match status {
            _ if has_more => continue,
            Stage::Completed => return send(socket, &Event { r#type: "done", data: &progress }).await,
            Stage::Cancelled => return send(socket, &Event { r#type: "catchup", data: &progress }).await,
            Stage::Failed => anyhow::bail!("{}", progress.error.unwrap_or_default()),
            _ => {}
        }
        let closed = async { while let Some(Ok(_)) = socket.recv().await {} };
        if timeout(POLL, closed).await.is_ok() {
            return Ok(());
        }
    }
}
