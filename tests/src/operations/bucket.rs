//! An in-memory store that accepts S3 uploads: enough for a remote sink.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::process::Command;
use std::sync::{LazyLock, Mutex};

use hyper::body::{Body as _, Incoming};
use hyper_util::rt::TokioIo;

static OBJECTS: Mutex<BTreeMap<String, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// One server per process, because [`crate::cluster::Cluster::prepare`] cannot capture an address.
static ENDPOINT: LazyLock<String> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        runtime.block_on(async {
            while let Ok((socket, _)) = listener.accept().await {
                let http = hyper::server::conn::http1::Builder::new();
                tokio::spawn(http.serve_connection(TokioIo::new(socket), hyper::service::service_fn(answer)));
            }
        });
    });
    endpoint
});

async fn answer(request: http::Request<Incoming>) -> hyper::Result<http::Response<String>> {
    let ((head, mut body), mut bytes) = (request.into_parts(), Vec::new());
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        bytes.extend(frame?.into_data().unwrap_or_default());
    }
    let is_upload = head.method == http::Method::PUT;
    if is_upload {
        OBJECTS.lock().unwrap().insert(head.uri.path().to_owned(), bytes);
    }
    let response = http::Response::builder().status(if is_upload { 200 } else { 403 });
    Ok(response.header("etag", "1").body(String::new()).unwrap())
}

/// Points a command at the store, with static keys.
pub fn configure(command: &mut Command) {
    command
        .env("AWS_ENDPOINT_URL_S3", &*ENDPOINT)
        .env("AWS_ACCESS_KEY_ID", "a")
        .env("AWS_SECRET_ACCESS_KEY", "b");
}

/// The URLs of the page records in a bucket, sorted.
///
/// # Panics
/// If a record is malformed.
pub fn urls(bucket: &str) -> Vec<String> {
    let (prefix, mut urls) = (format!("/{bucket}/jsonl/pages/"), Vec::new());
    for (_, bytes) in OBJECTS.lock().unwrap().iter().filter(|(path, _)| path.starts_with(&prefix)) {
        let records = serde_json::Deserializer::from_slice(bytes).into_iter::<serde_json::Value>();
        urls.extend(records.map(|record| record.unwrap()["url"].as_str().unwrap().to_owned()));
    }
    urls.sort();
    urls
}
