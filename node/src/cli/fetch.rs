//! `dolomedes fetch`: fetches one URL and shows its redirects, protocol, TLS, timings, headers and robots
//! verdict.

use std::{io::Write as _, path::PathBuf, time::Duration};

use anyhow::Context as _;
use clap::Args;
use dolomedes_crawl::{
    config::{self, NetworkConfig, RenderConfig},
    crawl::{Dom, ErrorCode, Hsts, MAX_HOPS, Renderer, Requester, Single, Step, Verdict},
    robots::VerdictKind,
};
use dolomedes_document::url::host_key::host_key;
use dolomedes_fetch::{FetchFailure, Fetched, Timings};
use dolomedes_options::{BrowserOptions, NetworkOptions, RenderOptions, clock::Clock};
use dolomedes_sink::record::{blake3_digest, millis};
use serde_json::{Value, json};
use url::Url;

use super::{Exit, Usage};

#[derive(Args)]
pub(super) struct FetchArgs {
    /// The URL. Without a scheme, https is assumed
    url: String,
    #[command(flatten)]
    network: NetworkOptions,
    #[command(flatten)]
    rendering: RenderOptions,
    /// Save a PNG of the rendered page in this file; implies --render always
    #[arg(long, value_name = "FILE", help_heading = "Rendering")]
    screenshot: Option<PathBuf>,
    #[command(flatten)]
    browser: BrowserOptions,
    /// Print the decoded body of the last response, or its rendered DOM, instead of the report
    #[arg(long)]
    body: bool,
    /// Print one JSON object
    #[arg(long, conflicts_with = "body")]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: FetchArgs) -> anyhow::Result<Exit> {
    super::paths::refuse(std::slice::from_ref(&args.url))?;
    let url = config::resolve::seed(&args.url).map_err(Usage)?;
    let network = super::proxy_variables::network(&args.network)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut render =
        RenderConfig::resolve(&args.rendering, args.screenshot.is_some(), None).map_err(Usage)?;
    render.pool = config::browsers(&args.browser).map_err(Usage)?;
    let hops = runtime.block_on(async {
        let renderer = Renderer::start(render, &network).await.map_err(Usage)?;
        fetch(url, &network, renderer, !args.body).await
    })?;
    let dom = hops.last().and_then(|hop| hop.dom.as_ref());
    dom.iter().flat_map(|dom| &dom.notes).for_each(|note| eprintln!("warning: {note}"));
    if let Some(path) = &args.screenshot {
        match dom.and_then(|dom| dom.screenshot.as_ref()) {
            #[expect(clippy::disallowed_methods, reason = "the file that the user names")]
            Some(png) => dolomedes_storage::file::write_synced(path, png)
                .with_context(|| format!("cannot write `{}`", path.display()))?,
            None => eprintln!("warning: no screenshot was saved, because no page was rendered"),
        }
    }
    let good = hops.last().is_some_and(|hop| {
        hop.note.is_none() && hop.exchange.as_ref().is_ok_and(|response| !response.status.is_server_error())
    });
    print(&hops, &args).context("cannot write to standard output")?;
    Ok(if good { Exit::Done } else { Exit::Failed })
}

struct Hop {
    url: Url,
    robots: Option<Value>,
    exchange: Result<Fetched, FetchFailure>,
    note: Option<String>,
    dom: Option<Dom>,
}

async fn fetch(
    mut url: Url,
    network: &NetworkConfig,
    renderer: Option<Renderer>,
    with_robots: bool,
) -> anyhow::Result<Vec<Hop>> {
    let requester =
        Requester::new(network, false, 2_000, Clock::start())?.with_seeds(&[url.to_string()], &[]);
    let single = Single {
        requester: &requester,
        renderer: renderer.as_ref(),
        mode: None,
        rules: None,
        round: 0,
        pause: Duration::ZERO,
    };
    let mut hops: Vec<Hop> = Vec::new();
    let mut host = String::new();
    let (hsts, clock) = (Hsts::default(), Clock::start());
    loop {
        // The requester has the login, and it must not be printed. Neither call can fail on an http URL.
        let _ = (url.set_username(""), url.set_password(None));
        let key = host_key(&url).into_owned();
        let robots = if key == host || !with_robots {
            None
        } else {
            let verdict = requester.robots(&key, None, Duration::ZERO, &|| {}).await.verdict;
            let kind = match verdict.kind() {
                VerdictKind::Rules => "rules",
                VerdictKind::Unavailable => "no robots.txt",
                VerdictKind::Forbidden => "robots.txt is forbidden",
                VerdictKind::Unreachable => "robots.txt cannot be reached",
                VerdictKind::Stale => "an older robots.txt",
            };
            Some(json!({
                "allowed": verdict.allows(&url),
                "why": kind,
                "crawl_delay_ms": verdict.crawl_delay().map(millis),
                "sitemaps": verdict.sitemaps().iter().map(Url::as_str).collect::<Vec<_>>(),
            }))
        };
        host = key;
        let Step { result: exchange, verdict, dom } = single.step(None, &url, &Default::default()).await?;
        if let Ok(response) = &exchange {
            hsts.learn(&url, &response.headers, clock.now_ms());
        }
        // This command shows what the server sends, so a stub or a challenge is its last hop.
        let next = match verdict {
            Verdict::Follow(target) => Ok(Some(hsts.upgrade(target, clock.now_ms()))),
            Verdict::Page
            | Verdict::Repeat(_)
            | Verdict::Fail(ErrorCode::Fetch(_) | ErrorCode::Challenge) => Ok(None),
            Verdict::Fail(code) => Err(code.text()),
        };
        hops.push(Hop { url: url.clone(), robots, exchange, note: None, dom });
        let end = match next {
            Ok(Some(target)) if hops.len() > MAX_HOPS => {
                Some(format!("not followed to {target}: {MAX_HOPS} redirects"))
            }
            Ok(Some(target))
                if hops.iter().any(|hop| hop.url == target)
                    && !requester.has_cookies(&target)
                    && hops.len() > 2 =>
            {
                Some(format!("not followed to {target}: a loop"))
            }
            Ok(Some(target)) => {
                url = target;
                None
            }
            Ok(None) => Some(String::new()),
            Err(word) => Some(word.into_owned()),
        };
        if let Some(note) = end {
            if let Some(last) = hops.last_mut().filter(|_| !note.is_empty()) {
                last.note = Some(note);
            }
            break;
        }
    }
    Ok(hops)
}

fn print(hops: &[Hop], args: &FetchArgs) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    if args.json {
        let hops: Vec<Value> = hops.iter().map(hop_json).collect();
        return writeln!(out, "{}", json!({ "hops": hops }));
    }
    if args.body {
        return match hops.last().map(|hop| (&hop.exchange, &hop.dom)) {
            Some((Ok(response), dom)) => {
                out.write_all(&dom.as_ref().map_or(response, |dom| &dom.response).body)
            }
            Some((Err(failure), _)) => {
                eprintln!("dolomedes: {failure}");
                Ok(())
            }
            None => Ok(()),
        };
    }
    for hop in hops {
        let json = hop_json(hop);
        writeln!(out, "{}", hop.url)?;
        for key in [
            "error",
            "note",
            "status",
            "protocol",
            "remote_addr",
            "tls",
            "robots",
            "timings_ms",
            "body",
            "render",
        ] {
            if let Some(value) = json.get(key).filter(|value| !value.is_null()) {
                writeln!(out, "  {key:<12}{}", for_people(value))?;
            }
        }
        if let Ok(response) = &hop.exchange {
            for (name, value) in &response.headers {
                writeln!(out, "  > {name}: {}", String::from_utf8_lossy(value.as_bytes()))?;
            }
        }
    }
    Ok(())
}

fn for_people(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Object(fields) => {
            let known = fields.iter().filter(|(_, value)| !value.is_null());
            known.map(|(name, value)| format!("{name} {}", for_people(value))).collect::<Vec<_>>().join(", ")
        }
        Value::Array(items) => items.iter().map(for_people).collect::<Vec<_>>().join(" "),
        other => other.to_string(),
    }
}

fn hop_json(hop: &Hop) -> Value {
    let mut json = json!({ "url": hop.url.as_str(), "note": hop.note, "robots": hop.robots });
    if let Some(dom) = &hop.dom {
        json["render"] = json!(dom.record);
        json["render"]["notes"] = json!(dom.notes);
    }
    let fields = match &hop.exchange {
        Ok(response) => json!({
            "status": response.status.as_u16(),
            "protocol": response.protocol(),
            "remote_addr": response.remote_addr.map(|address| address.to_string()),
            "tls": response.tls.as_ref().map(|tls| json!({ "version": tls.version, "key_exchange": tls.key_exchange })),
            "timings_ms": timings(&response.timings),
            "body": {
                "bytes_wire": response.wire_bytes,
                "bytes_decoded": response.decoded_bytes,
                "encodings": response.encodings.iter().map(|coding| coding.as_str()).collect::<Vec<_>>(),
                "truncated": response.truncated.map(|cut| cut.as_str()),
                "digest": blake3_digest(&response.body),
            },
            "headers": response.headers.iter().map(|(name, value)| {
                json!([name.as_str(), String::from_utf8_lossy(value.as_bytes())])
            }).collect::<Vec<_>>(),
        }),
        Err(failure) => json!({
            "error": failure.kind.as_str(),
            "note": failure.message,
            "timings_ms": timings(&failure.timings),
        }),
    };
    if let (Some(json), Value::Object(fields)) = (json.as_object_mut(), fields) {
        json.extend(fields.into_iter().filter(|(key, _)| key != "note" || hop.note.is_none()));
    }
    json
}

fn timings(timings: &Timings) -> Value {
    json!({
        "dns": timings.dns.map(millis),
        "connect": timings.connect.map(millis),
        "tls": timings.tls.map(millis),
        "first_byte": timings.first_byte.map(millis),
        "total": millis(timings.total),
        "reused": timings.reused,
    })
}
