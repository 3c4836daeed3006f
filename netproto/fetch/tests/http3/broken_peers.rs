//! Servers that stall, reset, lie or flood.

use std::time::Duration;

use dolomedes_fetch::{Deadlines, MinRate, Request};

use super::server::{
    Quic,
    Step::{Close, Control, Flood, Reset, Send, Stall},
    forced, frame, frame_header, head, ok, request, trusting,
};
use crate::support::{Authority, kind, patient};

#[tokio::test]
async fn each_fault_has_a_name_and_a_bounded_cost() {
    let plain = || Send(head("200", &[]));
    let sized = |status, length| Send(head(status, &[("content-length", length)]));
    let data = || Send(frame(0, b"abc"));
    let endless = |kind| Send(frame_header(kind, 1 << 40));
    let zeros = || Flood(vec![0; 4096]);
    // Each byte refers to a long entry of the static table.
    let expanding = frame(1, &[&[0, 0][..], &[0xc0 | 58; 5000]].concat());
    let cases = [
        ("early hints", vec![Send(head("103", &[])), plain(), data()], "whole 3"),
        ("empty and unknown frames", vec![plain(), data(), Send(vec![0, 0, 0x21, 1, 9]), data()], "whole 6"),
        ("trailers", vec![plain(), data(), Send(frame(1, &[0, 0, 0xc2]))], "whole 3"),
        ("304 with a length", vec![sized("304", "9")], "whole 0"),
        ("reset", vec![Reset(0x102)], "reset"),
        ("close", vec![Close(0x102)], "reset"),
        ("no response", vec![], "reset"),
        ("short body", vec![sized("200", "9"), data()], "incomplete 3"),
        ("short frame", vec![plain(), endless(0), Send(b"abc".to_vec())], "incomplete 3"),
        ("long body", vec![sized("200", "2"), data()], "framing 2"),
        ("two lengths", vec![sized("200", "2, 3"), data()], "protocol"),
        ("data first", vec![data()], "protocol"),
        ("bad QPACK", vec![Send(frame(1, &[0xff; 40]))], "protocol"),
        ("huge head", vec![endless(1), zeros()], "header_too_large"),
        ("expanding head", vec![Send(expanding)], "header_too_large"),
        ("huge trailers", vec![plain(), data(), endless(1), zeros()], "framing 3"),
        ("huge unknown frame", vec![endless(0x21), zeros()], "protocol"),
        ("endless hints", vec![Flood(head("103", &[]).repeat(100))], "protocol"),
        ("endless empty frames", vec![plain(), zeros()], "framing 0"),
        ("endless tiny frames", vec![plain(), Flood([0, 1, 7].repeat(1000))], "wire_size 20000"),
        ("endless body", vec![plain(), endless(0), zeros()], "wire_size 20000"),
        ("huge control frame", vec![Control(frame(0x21, &vec![0; 4 << 20])), Stall], "protocol"),
    ];
    let authority = Authority::new(&[]);
    for (name, steps, expected) in cases {
        let server = Quic::start(&authority, move |n| if n == 0 { steps.clone() } else { vec![ok()] });
        let (fetcher, mut request) = (forced(trusting(&authority)), request(server.port));
        request.limits.wire_bytes = 20_000;
        let outcome = match fetcher.fetch(request.clone()).await {
            Ok(it) => format!("{} {}", it.truncated.map_or("whole", |cut| cut.as_str()), it.body.len()),
            Err(failure) => failure.kind.as_str().to_owned(),
        };
        assert_eq!(outcome, expected, "{name}");
        assert_eq!(fetcher.fetch(request).await.unwrap().body, "quic", "{name}");
        // The client cannot hold more than it let the server send.
        assert!(server.connections()[0].stats().udp_tx.bytes < 1 << 20, "{name}");
    }
}

#[tokio::test]
async fn stalls_end_at_their_deadlines() {
    let (authority, short) = (Authority::new(&[]), Duration::from_millis(200));
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let no_handshake = silent.local_addr().unwrap().port();
    let no_head = Quic::start(&authority, |_| vec![Stall]).port;
    let no_end = Quic::start(&authority, |_| vec![ok(), Stall]).port;
    let min_rate = Some(MinRate { bytes: 100, window: short });
    for (port, deadlines, expected) in [
        (no_handshake, Deadlines { connect: short, ..patient() }, "connect_timeout"),
        (no_handshake, Deadlines { total: short, ..patient() }, "total_timeout"),
        (no_head, Deadlines { first_byte: short, ..patient() }, "first_byte_timeout"),
        (no_head, Deadlines { total: short, ..patient() }, "total_timeout"),
        (no_end, Deadlines { idle: short, ..patient() }, "idle_timeout"),
        (no_end, Deadlines { total: short, ..patient() }, "total_timeout"),
        (no_end, Deadlines { min_rate, ..patient() }, "too_slow"),
    ] {
        let fetched = forced(trusting(&authority)).fetch(Request { deadlines, ..request(port) }).await;
        assert_eq!(kind(fetched), expected);
    }
}

#[tokio::test]
async fn random_header_blocks_cause_no_panic() {
    let authority = Authority::new(&[]);
    let server = Quic::start(&authority, |n| {
        let mut random = fastrand::Rng::with_seed(n as u64);
        let length = random.u8(..16);
        // The noise becomes the block's prefix, a field line, a table index, a length, or a Huffman-coded value.
        let starts: [&[u8]; 6] = [
            &[],
            &[0, 0],
            &[0, 0, 0xff],
            &[0, 0, 0x51, 0xff],
            &[0, 0, 0xd9, 0x52, 0x80 | length],
            &[0, 0, 0x28],
        ];
        let mut block = starts[n % starts.len()].to_vec();
        block.extend((0..length).map(|_| if random.bool() { 0xff } else { random.u8(..) }));
        vec![Send(frame(1, &block))]
    });
    let fetcher = forced(trusting(&authority));
    while server.requests() < 600 {
        match fetcher.fetch(request(server.port)).await {
            Ok(fetched) => assert_eq!(fetched.body, ""),
            Err(failure) => assert_eq!(failure.kind.as_str(), "protocol", "{failure}"),
        }
    }
}
