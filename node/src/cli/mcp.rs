//! `dolomedes mcp`: MCP on standard input and output. It relays to a `serve`, which it starts unless one is running, so that
//! several clients can share one.

use std::{
    io::{self, BufRead as _, Read as _, Write as _},
    net::ToSocketAddrs as _,
    process::Stdio,
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::{Context as _, anyhow, bail};
use dolomedes_web::RelayTarget;
use serde_json::{Value, json};
use tokio::{
    net::TcpStream,
    process::Command,
    sync::{Mutex, mpsc},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Exit, Usage,
    child::{STOP_TIMEOUT, Supervised},
    node::serve::ServeArgs,
    signals::Signals,
};

const MAX_IN_FLIGHT: usize = 32;
const MAX_LINE_BYTES: u64 = 2 << 20;
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);
/// How long calls may go on after the input has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

struct Server {
    address: String,
    target: RelayTarget,
    /// That of the protocol, after a handshake.
    version: OnceLock<String>,
    /// The one that this process has started.
    child: Mutex<Option<Supervised>>,
}

impl Server {
    /// Starts the server if none answers, as when the client that had started it has ended.
    async fn connect(&self) -> anyhow::Result<TcpStream> {
        let mut child = self.child.lock().await;
        let deadline = Instant::now() + START_TIMEOUT;
        let mut starts = 0;
        loop {
            if let Ok(stream) = TcpStream::connect(&self.address).await {
                return Ok(stream);
            }
            let has_ended = match child.as_mut() {
                Some(child) => timeout(POLL, child.wait()).await.is_ok(),
                None => true,
            };
            if Instant::now() > deadline || has_ended && starts == 3 {
                bail!(
                    "`dolomedes serve` does not start at {}; see its messages on standard error",
                    self.address
                );
            }
            if has_ended {
                // One that is stopping may still hold the data directory.
                sleep(Duration::from_secs(starts)).await;
                *child = Some(start_server()?);
                starts += 1;
            }
        }
    }

    async fn answer(&self, line: &[u8]) -> Vec<Value> {
        let message: Value = match serde_json::from_slice(line) {
            Ok(message) => message,
            Err(cause) => {
                // Unlike JSON-RPC, MCP leaves out an id that it cannot know.
                let text = format!("a message is one line of JSON, of up to 2 MiB: {cause}");
                return vec![json!({"jsonrpc": "2.0", "error": {"code": -32700, "message": text}})];
            }
        };
        let relayed = async {
            let version = self.version.get().map(String::as_str);
            dolomedes_web::relay(self.connect().await?, &self.target, version, &message).await
        };
        match relayed.await {
            Ok(replies) => {
                let settled = replies.first().and_then(|reply| reply["result"]["protocolVersion"].as_str());
                if let Some(version) = settled.filter(|_| message["method"] == "initialize") {
                    self.version.get_or_init(|| version.to_owned());
                }
                replies
            }
            Err(cause) => {
                let error = json!({"code": -32603, "message": format!("{cause:#}")});
                Vec::from_iter(
                    message.get("id").map(|id| json!({"jsonrpc": "2.0", "id": id, "error": error})),
                )
            }
        }
    }
}

/// With this command's own flags.
fn start_server() -> anyhow::Result<Supervised> {
    let mut arguments: Vec<_> = super::arguments::GIVEN.iter().skip(1).cloned().collect();
    arguments.iter_mut().find(|it| *it == "mcp").into_iter().for_each(|it| *it = "serve".into());
    let mut command = Command::new("/proc/self/exe");
    command.arg0("dolomedes").args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
    Supervised::start(&mut command).context("cannot start `dolomedes serve`")
}

fn read_lines(lines: &mpsc::Sender<Vec<u8>>) {
    let mut input = io::stdin().lock();
    loop {
        let mut line = Vec::new();
        if !matches!((&mut input).take(MAX_LINE_BYTES).read_until(b'\n', &mut line), Ok(1..)) {
            return;
        }
        if !line.ends_with(b"\n") {
            // The cut line gets one error. A failure shows at the next read.
            let _ = input.skip_until(b'\n');
        }
        if !line.trim_ascii().is_empty() && lines.blocking_send(line).is_err() {
            return;
        }
    }
}

async fn serve(server: Arc<Server>) -> anyhow::Result<Exit> {
    if TcpStream::connect(&server.address).await.is_ok() {
        eprintln!("using the server at {}, with the flags that it was started with", server.address);
    }
    server.connect().await?;
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || read_lines(&sender));
    let mut calls = JoinSet::new();
    let mut cancellations: Vec<(Value, CancellationToken)> = Vec::new();
    while let Some(line) = lines.recv().await {
        let message: Value = serde_json::from_slice(&line).unwrap_or_default();
        cancellations.retain(|(_, token)| !token.is_cancelled());
        if message["method"] == "notifications/cancelled" {
            if let Some((_, token)) =
                cancellations.iter().find(|(id, _)| *id == message["params"]["requestId"])
            {
                token.cancel();
            }
            continue;
        }
        let token = CancellationToken::new();
        cancellations.push((message["id"].clone(), token.clone()));

        if calls.len() >= MAX_IN_FLIGHT {
            calls.join_next().await;
        }
        let server = server.clone();
        calls.spawn(async move {
            let _ended = token.drop_guard_ref();
            for reply in token.run_until_cancelled(server.answer(&line)).await.unwrap_or_default() {
                // A client that has closed its end closes our input too.
                let _ = writeln!(io::stdout(), "{reply}");
            }
        });
    }
    let _ = timeout(DRAIN_TIMEOUT, calls.join_all()).await;
    Ok(Exit::Done)
}

/// Runs the command.
pub(super) fn run(args: &ServeArgs) -> anyhow::Result<Exit> {
    let address = args
        .plain_address()
        .ok_or_else(|| Usage(anyhow!("`mcp` speaks plain HTTP to its server; leave out --http-cert")))?;
    let is_local =
        address.to_socket_addrs().is_ok_and(|mut all| all.all(|it| it.ip().is_loopback() && it.port() != 0));
    if !is_local {
        return Err(Usage(anyhow!(
            "--listen must be a fixed port on loopback; for another machine, point the client at its /mcp"
        ))
        .into());
    }
    let token = std::env::var("DOLOMEDES_TOKEN").ok();
    let data_dir = args.chosen_data_dir().map(std::path::absolute).transpose()?;
    let server = Arc::new(Server {
        address: address.to_owned(),
        target: RelayTarget { token, data_dir },
        version: OnceLock::new(),
        child: Mutex::default(),
    });
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut signals = Signals::listen()?;
        let exit = tokio::select! {
            exit = serve(server.clone()) => exit,
            signal = signals.next() => Ok(Exit::Stopped(signal)),
        };
        if let Some(mut child) = server.child.lock().await.take() {
            child.stop(STOP_TIMEOUT).await?;
        }
        exit
    })
}
