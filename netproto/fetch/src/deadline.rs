//! Polling under a deadline that moves as an exchange proceeds.

use std::pin::Pin;
use std::task::Poll;

use tokio::time::{Instant, Sleep};

use super::failure::FailureKind;

/// Polls until there is a result or `due` fails. `due` returns the latest time at which to call it again. It
/// is called at most once per poll, and a body that keeps arriving costs no timer operations.
pub(super) async fn within<T>(
    mut sleep: Pin<&mut Sleep>,
    mut due: impl FnMut(Instant) -> Result<Instant, FailureKind>,
    mut poll: impl FnMut(&mut std::task::Context<'_>) -> Poll<T>,
) -> Result<T, FailureKind> {
    std::future::poll_fn(|cx| {
        if let Poll::Ready(value) = poll(cx) {
            return Poll::Ready(Ok(value));
        }
        let mut next = match due(Instant::now()) {
            Ok(next) => next,
            Err(kind) => return Poll::Ready(Err(kind)),
        };
        loop {
            if next < sleep.deadline() || sleep.is_elapsed() {
                sleep.as_mut().reset(next);
            }
            if sleep.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            next = match due(Instant::now()) {
                Ok(next) => next,
                Err(kind) => return Poll::Ready(Err(kind)),
            };
        }
    })
    .await
}

/// The earlier of two deadlines, or the failure of the first that has passed.
pub(super) fn earliest(now: Instant, ends: [(Instant, FailureKind); 2]) -> Result<Instant, FailureKind> {
    let [(first, _), (second, _)] = ends;
    match ends.into_iter().find(|(end, _)| *end <= now) {
        Some((_, kind)) => Err(kind),
        None => Ok(first.min(second)),
    }
}
