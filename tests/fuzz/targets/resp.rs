//! The requests of the Redis port. They must not depend on how the bytes are split into packets, whose size is the first byte.

#![no_main]

#[path = "../../../node/resp/src/input.rs"]
mod input;
#[path = "../../../node/resp/src/memory.rs"]
mod memory;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::FutureExt as _;
use input::{End, Input, Words};
use tokio::io::{AsyncRead, ReadBuf};

const LIMIT: usize = 1 << 20;

/// Gives one packet at a time, with a pause after each.
struct Packets<'a> {
    rest: &'a [u8],
    size: usize,
    pauses: bool,
}

impl AsyncRead for Packets<'_> {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.pauses = !self.pauses;
        if self.pauses {
            return Poll::Pending;
        }
        let (packet, rest) = self.rest.split_at(self.size.min(self.rest.len()).min(buffer.remaining()));
        buffer.put_slice(packet);
        self.rest = rest;
        Poll::Ready(Ok(()))
    }
}

fn read(rest: &[u8], size: usize) -> Vec<Words> {
    let mut input = Input::new(Packets { rest, size, pauses: false }, memory::Memory::default().account());
    let mut all = Vec::new();
    let mut reading = Box::pin(async {
        loop {
            match input.requests(LIMIT).await {
                Ok(requests) => all.extend(requests),
                Err(End::TooLarge) => return drop(input.skip_request().await),
                Err(_) => return,
            }
        }
    });
    while reading.as_mut().now_or_never().is_none() {}
    drop(reading);
    all
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let [size, bytes @ ..] = data else { return };
    assert_eq!(read(bytes, usize::from(*size) + 1), read(bytes, usize::MAX));
});
