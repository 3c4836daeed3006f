//! Client behaviour when a claim gets no response.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dolomedes_netproto::wire::{Client, ClientError, ClientOptions, v1};
use tokio::net::TcpListener;

fn claim() -> v1::ClaimRequest {
    v1::ClaimRequest { queue: "q".to_owned(), ..v1::ClaimRequest::default() }
}

fn client(address: String) -> Client {
    let deadline = Duration::from_millis(300);
    Client::new(&[address], ClientOptions { deadline, ..ClientOptions::default() }).unwrap()
}

#[tokio::test]
async fn a_claim_is_not_repeated_once_it_may_have_been_granted() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let connections = Arc::new(AtomicUsize::new(0));
    let seen = connections.clone();
    let server = tokio::spawn(async move {
        loop {
            // Accept the connection and close it.
            drop(listener.accept().await.unwrap());
            seen.fetch_add(1, Ordering::Relaxed);
        }
    });
    let answer = client(address.clone()).claim(claim()).await;
    std::assert_matches!(answer, Err(ClientError::Unknown(_)), "{answer:?}");
    assert_eq!(connections.load(Ordering::Relaxed), 1);
    server.abort();
    let _ = server.await;
    // If the connection is refused, no lease can have been granted.
    let answer = client(address).claim(claim()).await;
    std::assert_matches!(answer, Err(ClientError::NoAnswer { .. }), "{answer:?}");
}
