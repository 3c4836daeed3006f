//! The DevTools protocol on a pipe: JSON messages that end in NUL. Only the fields and events in use are parsed, so a newer
//! browser can add others.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    sync::{mpsc, oneshot},
};
use tokio_util::task::AbortOnDropHandle;

use crate::Error;

/// A longer message from the browser closes the pipe.
const MAX_MESSAGE_BYTES: u64 = 256 << 20;
/// Messages that wait in each direction.
const QUEUE: usize = 16;

/// The events that matter.
#[derive(Debug, PartialEq)]
pub(crate) enum Event {
    Request(Box<Paused>),
    /// `beforeunload` must be accepted; other dialogs are dismissed.
    Dialog {
        accept: bool,
    },
    Crashed,
}

/// The parameters of `Fetch.requestPaused`.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Paused {
    pub request_id: String,
    pub frame_id: String,
    pub resource_type: String,
    pub request: PausedRequest,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PausedRequest {
    pub url: String,
    /// With its `#`.
    pub url_fragment: String,
    pub method: String,
    pub headers: BTreeMap<String, String>,
    pub post_data_entries: Vec<PostData>,
}

#[derive(Debug, PartialEq, Deserialize)]
pub(crate) struct PostData {
    /// Base64. A stream has none.
    pub bytes: Option<String>,
}

type Answer = Result<Box<RawValue>, Error>;

/// The calls that wait for an answer; `None` once the pipe is closed.
struct Waiting(Mutex<Option<HashMap<u64, oneshot::Sender<Answer>>>>);

/// Sends commands. It has no deadlines of its own, and answers are held up while nobody takes the events.
pub(crate) struct Pipe {
    outgoing: mpsc::Sender<Vec<u8>>,
    waiting: Arc<Waiting>,
    next_id: AtomicU64,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Pipe {
    pub(crate) fn new(
        input: impl AsyncRead + Unpin + Send + 'static,
        mut output: impl AsyncWrite + Unpin + Send + 'static,
    ) -> (Self, mpsc::Receiver<Event>) {
        let (outgoing, mut queued) = mpsc::channel::<Vec<u8>>(QUEUE);
        let (events, received) = mpsc::channel(QUEUE);
        let waiting = Arc::new(Waiting(Mutex::new(Some(HashMap::new()))));
        let write = tokio::spawn(async move {
            while let Some(message) = queued.recv().await
                && output.write_all(&message).await.is_ok()
            {}
        });
        let tasks = [write, tokio::spawn(read(input, waiting.clone(), events))].map(AbortOnDropHandle::new);
        (Self { outgoing, waiting, next_id: AtomicU64::new(1), _tasks: tasks }, received)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.waiting.0.lock().is_none()
    }

    /// Sends a command to a session, or to the browser, and returns its result.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        session: Option<&str>,
        method: &str,
        params: impl Serialize,
    ) -> Result<T, Error> {
        let (id, (sender, answer)) = (self.next_id.fetch_add(1, Relaxed), oneshot::channel());
        self.waiting.0.lock().as_mut().ok_or(Error::Crashed)?.insert(id, sender);
        self.write(id, session, method, params).await?;
        let result = answer.await.map_err(|_| Error::Crashed)??;
        serde_json::from_str(result.get()).map_err(|error| Error::Command(format!("{method}: {error}")))
    }

    /// Sends a command whose result does not matter.
    pub(crate) async fn send(&self, session: Option<&str>, method: &str, params: impl Serialize) {
        // A closed pipe also ends the events.
        let _ = self.write(self.next_id.fetch_add(1, Relaxed), session, method, params).await;
    }

    async fn write(
        &self,
        id: u64,
        session: Option<&str>,
        method: &str,
        params: impl Serialize,
    ) -> Result<(), Error> {
        #[derive(Serialize)]
        struct Command<'a, P> {
            id: u64,
            #[serde(rename = "sessionId", skip_serializing_if = "Option::is_none")]
            session: Option<&'a str>,
            method: &'a str,
            params: P,
        }
        let mut message = serde_json::to_vec(&Command { id, session, method, params })
            .map_err(|error| Error::Command(error.to_string()))?;
        message.push(0);
        self.outgoing.send(message).await.map_err(|_| Error::Crashed)
    }
}

#[derive(Deserialize)]
struct Message<'a> {
    id: Option<u64>,
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    error: Option<Refusal>,
    method: Option<&'a str>,
    #[serde(borrow)]
    params: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct Refusal {
    message: String,
}

impl Message<'_> {
    fn event(&self) -> Option<Event> {
        let params = self.params.map_or("{}", RawValue::get);
        match self.method? {
            "Fetch.requestPaused" => serde_json::from_str(params).ok().map(Event::Request),
            "Page.javascriptDialogOpening" => {
                Some(Event::Dialog { accept: params.contains(r#""type":"beforeunload""#) })
            }
            "Inspector.targetCrashed" => Some(Event::Crashed),
            _ => None,
        }
    }
}

async fn read(input: impl AsyncRead + Unpin, waiting: Arc<Waiting>, events: mpsc::Sender<Event>) {
    let mut input = BufReader::with_capacity(64 << 10, input);
    loop {
        let mut bytes = Vec::new();
        if (&mut input).take(MAX_MESSAGE_BYTES).read_until(0, &mut bytes).await.is_err()
            || bytes.pop() != Some(0)
        {
            break;
        }
        let Ok(message) = serde_json::from_slice::<Message<'_>>(&bytes) else { continue };
        if let Some(event) = message.event() {
            if events.send(event).await.is_err() {
                break;
            }
        } else if let Some(caller) = message.id.and_then(|id| waiting.0.lock().as_mut()?.remove(&id)) {
            let refusal = || Error::Command(message.error.map_or_default(|it| it.message));
            // The caller may have missed its deadline.
            let _ = caller.send(message.result.map(RawValue::to_owned).ok_or_else(refusal));
        }
    }
    waiting.0.lock().take();
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test]
    async fn unknown_messages_are_ignored_and_a_closed_pipe_fails_its_calls() {
        let (ours, mut browser) = tokio::io::duplex(1 << 16);
        let (input, output) = tokio::io::split(ours);
        let (pipe, mut events) = Pipe::new(input, output);
        let call = || pipe.call::<Value>(None, "A.b", json!({}));
        let messages = [
            r#"{"method":"Future.event","params":{"text":"\ud800"}}"#,
            "not JSON",
            r#"{"id":77,"result":{}}"#,
            r#"{"method":"Fetch.requestPaused","params":{"requestId":"r","resourceType":"Hologram","new":[1]}}"#,
            r#"{"id":2,"error":{"code":1,"message":"no"}}"#,
            r#"{"id":1,"result":{"a":1},"extra":true}"#,
            "{\"id\":3,",
        ];
        let answer = async move {
            let mut commands = BufReader::new(&mut browser);
            for _ in 0..3 {
                commands.read_until(0, &mut Vec::new()).await.unwrap();
            }
            browser.write_all(messages.join("\0").as_bytes()).await.unwrap();
        };
        let (first, second, third, ()) = tokio::join!(biased; call(), call(), call(), answer);
        assert_eq!(
            [first, second, third],
            [Ok(json!({"a": 1})), Err(Error::Command("no".into())), Err(Error::Crashed)]
        );
        let paused = Paused { request_id: "r".into(), resource_type: "Hologram".into(), ..Paused::default() };
        assert_eq!([events.recv().await, events.recv().await], [Some(Event::Request(paused.into())), None]);
        assert_eq!(call().await, Err(Error::Crashed));
    }
}
