//! Passes one MCP message to the `/mcp` of a server on this machine, for a client that speaks on standard input and output.

use std::{
    ffi::OsStr,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use axum::body::{Body, to_bytes};
use data_encoding::BASE64;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

const MAX_REPLY_BYTES: usize = 16 << 20;
/// The absolute path of [`RelayTarget::data_dir`], in base64.
const DATA_DIR: &str = "dolomedes-data-dir";

/// The server that a client means.
pub struct RelayTarget {
    /// The access token for it.
    pub token: Option<String>,
    /// The absolute path of the data directory that it must use, if the user has chosen one.
    pub data_dir: Option<PathBuf>,
}

/// Whether a request is meant for the server of another data directory than `own`.
pub(crate) fn is_for_another(headers: &HeaderMap, own: &Path) -> bool {
    let Some(named) = headers.get(DATA_DIR) else { return false };
    let named = BASE64.decode(named.as_bytes()).unwrap_or_default();
    Path::new(OsStr::from_bytes(&named)).canonicalize().ok() != own.canonicalize().ok()
}

/// Returns the messages of the reply. `version` is the protocol's, if a handshake has settled it.
pub async fn relay(
    server: TcpStream,
    target: &RelayTarget,
    version: Option<&str>,
    message: &Value,
) -> anyhow::Result<Vec<Value>> {
    let mut request = Request::post("/mcp")
        .header(header::HOST, "localhost")
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json, text/event-stream")
        .body(Body::from(message.to_string()))?;
    let parameters = &message["params"];
    let data_dir = target.data_dir.as_ref().map(|path| BASE64.encode(path.as_os_str().as_bytes()));
    let bearer = target.token.as_ref().map(|token| format!("Bearer {}", token.trim()));
    for (name, value) in [
        ("authorization", bearer.as_deref()),
        (
            "mcp-protocol-version",
            parameters["_meta"]["io.modelcontextprotocol/protocolVersion"].as_str().or(version),
        ),
        (DATA_DIR, data_dir.as_deref()),
        ("mcp-method", message["method"].as_str()),
        ("mcp-name", parameters["name"].as_str()),
    ] {
        if let Some(value) = value.and_then(|value| HeaderValue::try_from(value).ok()) {
            request.headers_mut().insert(name, value);
        }
    }
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(server)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let response = sender.send_request(request).await.context("the server has ended; try again")?;
    let status = response.status();
    let body = to_bytes(Body::new(response.into_body()), MAX_REPLY_BYTES).await?;
    let text = String::from_utf8_lossy(&body);
    match serde_json::from_str::<Value>(&text) {
        Ok(reply) if reply.get("jsonrpc").is_some() => Ok(vec![reply]),
        Ok(_) if status == StatusCode::UNAUTHORIZED => {
            bail!("the server needs a valid token in DOLOMEDES_TOKEN")
        }
        Ok(reply) => bail!("the server refuses the request: {}", reply["error"].as_str().unwrap_or_default()),
        Err(_) if status.is_success() => {
            let events = text.lines().filter_map(|line| line.strip_prefix("data:"));
            Ok(events.flat_map(serde_json::from_str).collect())
        }
        Err(_) => {
            bail!("the server answers with status {status}: {}", &text[..text.floor_char_boundary(200)])
        }
    }
}
