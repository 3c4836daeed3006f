//! Answers the browser's paused requests. None is ever continued, because the browser has no network.

use data_encoding::BASE64;
use dolomedes_url::AsWritten as _;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::{HeaderName, HeaderValue, header};
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc;
use url::{Position, Url};

use crate::{
    Error, MAX_BODY, Network, Page, Purpose, Request, Response,
    activity::Activity,
    cookies::ScriptCookies,
    pipe::{Event, Paused, Pipe},
    tab::Tab,
};

/// Requests that wait for the network; further ones fail.
const MAX_OPEN: usize = 2_048;
const MAX_REQUEST_BYTES: usize = 1 << 20;
/// A script may set a cookie and reload the page.
const MAX_RELOADS: u32 = 2;

/// The fetcher sets these.
const OWN_REQUEST_HEADERS: [&str; 9] = [
    "host",
    "connection",
    "content-length",
    "accept-encoding",
    "user-agent",
    "sec-ch-ua",
    "sec-ch-ua-mobile",
    "sec-ch-ua-platform",
    "proxy-authorization",
];
/// These describe the wire, or would make the browser save a file or send reports.
const DROPPED_RESPONSE_HEADERS: [&str; 7] = [
    "content-encoding",
    "content-length",
    "transfer-encoding",
    "content-disposition",
    "alt-svc",
    "report-to",
    "nel",
];

pub(crate) struct Interceptor<'a> {
    pub pipe: &'a Pipe,
    pub tab: &'a Tab,
    pub page: &'a Page<'a>,
    pub network: &'a dyn Network,
    pub activity: &'a Activity,
    pub cookies: &'a ScriptCookies<'a>,
}

impl Interceptor<'_> {
    /// Handles events until the browser fails.
    pub(crate) async fn run(&self, events: &mut mpsc::Receiver<Event>) -> Error {
        let (mut open, mut loads) = (FuturesUnordered::new(), 0);
        loop {
            let event = tokio::select! {
                Some(()) = open.next() => continue,
                event = events.recv() => event,
            };
            let paused = match event {
                None | Some(Event::Crashed) => return Error::Crashed,
                Some(Event::Dialog { accept }) => {
                    open.push(self.answer(Action::CloseDialog { accept }));
                    continue;
                }
                Some(Event::Request(paused)) => paused,
            };
            if open.len() >= MAX_OPEN {
                self.activity.note("the page makes too many requests at once, so some have failed");
                // Waiting for one makes room, and slows the page down.
                open.next().await;
                open.push(self.answer(Action::Fail(paused.request_id)));
                continue;
            }
            open.push(self.answer(self.decide(*paused, &mut loads)));
        }
    }

    /// `loads` counts the requests for the page itself.
    fn decide(&self, paused: Paused, loads: &mut u32) -> Action {
        let id = paused.request_id.clone();
        let Some(request) = self.request(&paused) else { return Action::Fail(id) };
        if request.purpose != Purpose::Document || !request.is_from_page {
            return Action::Fetch(id, request.into());
        }
        if *loads == 0 {
            *loads = 1;
            return Action::ServePage(id);
        }
        if request.method != http::Method::GET {
            self.activity.note(
                "the page tries to submit a form, which is not done; use `submit` in a rule's `follow`",
            );
        } else if request.url[..] != self.page.url[..Position::AfterQuery] {
            let target = format!("{}{}", request.url, paused.request.url_fragment);
            self.activity.navigate(Url::parse_as_written(&target).unwrap_or(request.url));
        } else if *loads <= MAX_RELOADS {
            *loads += 1;
            return Action::Fetch(id, request.into());
        } else {
            self.activity.note("the page keeps reloading itself");
        }
        Action::Fail(id)
    }

    /// `None` for what cannot add content, such as beacons, reports and video, and for what cannot be sent.
    fn request(&self, Paused { request, resource_type, frame_id, .. }: &Paused) -> Option<Request> {
        let headers = request.headers.iter().filter_map(|(name, value)| {
            let name =
                HeaderName::try_from(name).ok().filter(|it| !OWN_REQUEST_HEADERS.contains(&it.as_str()))?;
            Some((name, HeaderValue::from_bytes(value.as_bytes()).ok()?))
        });
        let headers: http::HeaderMap = headers.collect();
        if resource_type == "EventSource"
            || headers.get(header::ACCEPT).is_some_and(|it| it == "text/event-stream")
        {
            self.activity.note("the page opens an event stream, which is not fetched");
            return None;
        }
        let is_prefetch = resource_type == "Prefetch"
            || headers.contains_key("purpose")
            || headers.contains_key("sec-purpose");
        if is_prefetch || matches!(resource_type.as_str(), "Manifest" | "Media" | "TextTrack") {
            self.network.skip(Url::parse_as_written(&request.url).ok()?, is_prefetch);
            return None;
        }
        let purpose = match resource_type.as_str() {
            _ if headers.contains_key("service-worker") => return None,
            "Ping" | "CSPViolationReport" => return None,
            "Document" => Purpose::Document,
            "Script" => Purpose::Script,
            "Stylesheet" => Purpose::Style,
            "Image" => Purpose::Image,
            "Font" => Purpose::Font,
            _ if headers.get(header::ACCEPT).is_some_and(|it| it.as_bytes().starts_with(b"image/")) => {
                Purpose::Image
            }
            _ => Purpose::Data,
        };
        let parts =
            request.post_data_entries.iter().map(|it| BASE64.decode(it.bytes.as_ref()?.as_bytes()).ok());
        let body = parts.collect::<Option<Vec<_>>>().map(|parts| parts.concat());
        let Some(body) = body.filter(|body| body.len() <= MAX_REQUEST_BYTES) else {
            self.activity.note("the page sends a stream or a body of over 1 MiB, which is not done");
            return None;
        };
        let mut url = Url::parse_as_written(&request.url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"))?;
        // Neither can fail on an http URL.
        let _ = (url.set_username(""), url.set_password(None));
        Some(Request {
            url,
            method: request.method.parse().ok()?,
            headers,
            body: body.into(),
            purpose,
            is_from_page: *frame_id == self.tab.target,
        })
    }

    async fn serve(&self, id: &str, response: &Response) {
        self.cookies.on_response(&response.headers).await;
        fulfil(self.pipe, id, response).await;
    }

    async fn answer(&self, action: Action) {
        match action {
            Action::CloseDialog { accept } => close_dialog(self.pipe, &self.tab.session, accept).await,
            Action::Fail(id) => fail(self.pipe, &id).await,
            Action::ServePage(id) => self.serve(&id, &self.page.response).await,
            Action::Fetch(id, request) => {
                let counts = self.activity.begin(&request);
                self.cookies.on_request(&request.headers).await;
                match self.network.fetch(*request).await {
                    Some(response) => self.serve(&id, &response).await,
                    None => fail(self.pipe, &id).await,
                }
                self.activity.end(counts);
            }
        }
    }
}

/// What to do about an event. A text is the id of the paused request.
enum Action {
    CloseDialog { accept: bool },
    Fail(String),
    ServePage(String),
    Fetch(String, Box<Request>),
}

/// Handles events while no page is being rendered, until the browser fails.
pub(crate) async fn refuse_all(
    pipe: &Pipe,
    session: Option<&str>,
    events: &mut mpsc::Receiver<Event>,
) -> Error {
    loop {
        match (events.recv().await, session) {
            (None | Some(Event::Crashed), _) => return Error::Crashed,
            (Some(Event::Request(paused)), _) => fail(pipe, &paused.request_id).await,
            (Some(Event::Dialog { accept }), Some(session)) => close_dialog(pipe, session, accept).await,
            (Some(Event::Dialog { .. }), None) => {}
        }
    }
}

async fn close_dialog(pipe: &Pipe, session: &str, accept: bool) {
    pipe.send(Some(session), "Page.handleJavaScriptDialog", json!({"accept": accept})).await;
}

/// After any other reason, a failed navigation would replace the page with an error page.
async fn fail(pipe: &Pipe, id: &str) {
    pipe.send(None, "Fetch.failRequest", json!({"requestId": id, "errorReason": "Aborted"})).await;
}

async fn fulfil(pipe: &Pipe, id: &str, response: &Response) {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Fulfilment<'a> {
        request_id: &'a str,
        response_code: u16,
        /// Without one, the browser rejects an unusual status and the request hangs.
        response_phrase: &'a str,
        binary_response_headers: String,
        body: String,
    }
    if response.body.len() > MAX_BODY {
        return fail(pipe, id).await;
    }
    let kept = response.headers.iter().filter(|(name, _)| !DROPPED_RESPONSE_HEADERS.contains(&name.as_str()));
    let lines: Vec<_> =
        kept.map(|(name, value)| [name.as_ref(), b": ".as_slice(), value.as_bytes()].concat()).collect();
    let fulfilment = Fulfilment {
        request_id: id,
        response_code: response.status.as_u16(),
        response_phrase: response.status.canonical_reason().unwrap_or("Unknown"),
        binary_response_headers: BASE64.encode(&lines.join(&0)),
        body: BASE64.encode(&response.body),
    };
    pipe.send(None, "Fetch.fulfillRequest", fulfilment).await;
}
