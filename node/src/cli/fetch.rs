//! `dolomedes fetch`: fetches one URL and shows its redirects, protocol, TLS, timings, headers and robots
//! verdict.

use std::{io::Write as _, time::Duration};

use anyhow::Context as _;
use clap::Args;
use dolomedes_crawl::{
    config::{self, NetworkConfig},
    crawl::{Hsts, MAX_HOPS, Requester, ResponseClass, classify},
    robots::VerdictKind,
};
use dolomedes_document::url::host_key::host_key;
use dolomedes_netproto::fetch::{FetchFailure, Fetched, Timings};
use dolomedes_options::{NetworkOptions, clock::Clock};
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
    /// Print the decoded body of the last response instead of the report
    #[arg(long)]
    body: bool,
    /// Print one JSON object
    #[arg(long, conflicts_with = "body")]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: FetchArgs) -> anyhow::Result<Exit> {
    let url = config::resolve::seed(&args.url).map_err(Usage)?;
    super::proxy_variables::warn(&args.network);
    let network = config::resolve::network(&args.network).map_err(Usage)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let hops = runtime.block_on(fetch(url, &network, !args.body))?;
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
}

async fn fetch(mut url: Url, network: &NetworkConfig, with_robots: bool) -> anyhow::Result<Vec<Hop>> {
    let requester =
        Requester::new(network, false, 2_000, Clock::start())?.with_seeds(&[url.to_string()], &[]);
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
        let (exchange, _) = requester.get(&url, &|| {}).await;
        if let Ok(response) = &exchange {
            hsts.learn(&url, &response.headers, clock.now_ms());
        }
        let next = match classify(&url, &exchange) {
            ResponseClass::Redirect(target) => Ok(Some(hsts.upgrade(target, clock.now_ms()))),
            ResponseClass::BrokenRedirect(code) => Err(code.text()),
            ResponseClass::Page
            | ResponseClass::Incomplete
            | ResponseClass::Retry(_)
            | ResponseClass::Failed(_) => Ok(None),
        };
        hops.push(Hop { url: url.clone(), robots, exchange, note: None });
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
        return match hops.last().map(|hop| &hop.exchange) {
            Some(Ok(response)) => out.write_all(&response.body),
            Some(Err(failure)) => {
                eprintln!("dolomedes: {failure}");
                Ok(())
            }
            None => Ok(()),
        };
    }
    for hop in hops {
        let json = hop_json(hop);
        writeln!(out, "{}", hop.url)?;
        for key in
            ["error", "note", "status", "protocol", "remote_addr", "tls", "robots", "timings_ms", "body"]
        {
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
