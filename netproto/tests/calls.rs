//! Client retries: transport failures are retried, and a member's rejections are not.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use dolomedes_netproto::wire::{Client, ClientError, ClientOptions};
use h2::{Reason, server::SendResponse};
use http::{HeaderMap, HeaderValue, Response};
use tokio::{net::TcpListener, task::JoinHandle, time::timeout};
use tonic::Code;

/// How a call ends.
#[derive(Clone, Copy, Debug)]
enum End {
    /// The member resets it.
    Reset(Reason),
    /// The member closes the connection with GOAWAY.
    GoAway(Reason),
    /// The member gives an answer with this code.
    Said(Code),
    /// The member keeps the connection open but never responds.
    Silence,
}

fn say(mut respond: SendResponse<Bytes>, code: Code) {
    let head = Response::builder().header("content-type", "application/grpc").body(()).unwrap();
    let mut body = respond.send_response(head, false).unwrap();
    // A message without fields.
    body.send_data(Bytes::from_static(&[0; 5]), false).unwrap();
    let status = HeaderValue::from(i32::from(code));
    body.send_trailers(HeaderMap::from_iter([("grpc-status".parse().unwrap(), status)])).unwrap();
}

/// A member that ends the first queue call with `end`, and answers all others.
async fn serve(listener: TcpListener, end: End) {
    let mut first = Some(end);
    serve_with(listener, |is_queue_call| first.take_if(|_| is_queue_call).unwrap_or(End::Said(Code::Ok)))
        .await;
}

/// A member that asks `end` about each call, with whether it is a queue call.
async fn serve_with(listener: TcpListener, mut end: impl FnMut(bool) -> End) {
    let mut unanswered = Vec::new();
    loop {
        let (tcp, _) = listener.accept().await.unwrap();
        let mut connection = h2::server::handshake(tcp).await.unwrap();
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            match end(request.uri().path().ends_with("/DescribeQueue")) {
                End::Reset(reason) => respond.send_reset(reason),
                End::GoAway(reason) => connection.abrupt_shutdown(reason),
                End::Said(code) => say(respond, code),
                End::Silence => unanswered.push(respond),
            }
        }
    }
}

async fn call(end: End) -> Result<(), ClientError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = tokio::spawn(serve(listener, end));
    let client = Client::new(&[address], ClientOptions::default()).unwrap();
    let answer = timeout(Duration::from_secs(30), client.describe_queue("q")).await.unwrap();
    server.abort();
    answer.map(drop)
}

/// gRPC reports some stream resets as INTERNAL, so transport errors are recognised by their source and not by their code.
#[tokio::test]
async fn transport_failures_are_retried() {
    // Every error code that an exiting process or its proxy may send (RFC 9113, section 7).
    for code in 0..=0xd {
        for end in [End::Reset(code.into()), End::GoAway(code.into())] {
            let answer = call(end).await;
            assert!(answer.is_ok(), "{end:?}: {answer:?}");
        }
    }
}

async fn wait_in_vain(deadline: Duration, patience: Duration) {
    let (mut servers, mut members) = (Vec::new(), Vec::new());
    for end in [End::Silence, End::Said(Code::Ok)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        members.push(listener.local_addr().unwrap().to_string());
        servers.push(tokio::spawn(serve(listener, end)));
    }
    let client = Client::new(&members, ClientOptions { deadline, ..ClientOptions::default() }).unwrap();
    let answer = timeout(patience, client.describe_queue("q")).await;
    assert!(!matches!(answer, Ok(Ok(_))), "{answer:?}");
    timeout(Duration::from_secs(10), client.describe_queue("q")).await.unwrap().unwrap();
    servers.iter().for_each(JoinHandle::abort);
}

#[tokio::test]
async fn an_unresponsive_member_is_not_tried_first_again() {
    let (short, long) = (Duration::from_millis(500), Duration::from_secs(60));
    // Whether the client gives up, or its caller.
    wait_in_vain(short, long).await;
    wait_in_vain(long, short).await;
}

#[tokio::test]
async fn a_frozen_member_is_left_again_while_an_election_goes_on() {
    let (frozen, electing) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let members = [&frozen, &electing].map(|listener| listener.local_addr().unwrap().to_string());
    let attempts = Arc::new(AtomicU32::new(0));
    let counted = attempts.clone();
    tokio::spawn(serve_with(frozen, move |is_queue_call| {
        counted.fetch_add(is_queue_call.into(), Relaxed);
        End::Silence
    }));
    // The election ends only after the client has returned to the frozen member.
    tokio::spawn(serve_with(electing, move |is_queue_call| {
        End::Said(if is_queue_call && attempts.load(Relaxed) < 2 { Code::Unavailable } else { Code::Ok })
    }));
    Client::new(&members, ClientOptions::default()).unwrap().describe_queue("q").await.unwrap();
}

#[tokio::test]
async fn a_rejected_call_is_not_retried() {
    for code in [Code::Internal, Code::NotFound, Code::PermissionDenied, Code::InvalidArgument] {
        let answer = call(End::Said(code)).await;
        std::assert_matches!(&answer, Err(ClientError::Refused(status)) if status.code() == code,
            "{code:?}: {answer:?}"
        );
    }
}
