//! The timeouts that openraft puts around our RPCs, which an RPC with a deadline of its own can waive.
//!
//! openraft limits a heartbeat to its interval and a vote to the minimum election timeout, whatever the distance. Raising those
//! would slow every failover.

use std::{
    cell::Cell,
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll},
};

use tokio::time::error::Elapsed;

thread_local! {
    /// Set during a poll, for the nearest [`Timeout`] up the stack.
    static IS_WAIVED: Cell<bool> = const { Cell::new(false) };
}

/// Awaits `future`, and keeps the [`Timeout`] around it from expiring meanwhile.
pub(super) async fn waived<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        IS_WAIVED.set(true);
        future.as_mut().poll(context)
    })
    .await
}

pin_project_lite::pin_project! {
    /// tokio's timeout, unless it is waived.
    pub struct Timeout<F> {
        #[pin]
        inner: tokio::time::Timeout<F>,
    }
}

impl<F> From<tokio::time::Timeout<F>> for Timeout<F> {
    fn from(inner: tokio::time::Timeout<F>) -> Self {
        Self { inner }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outer = IS_WAIVED.replace(false);
        // tokio polls the future before it looks at the time, also after the deadline.
        let polled = self.project().inner.poll(context);
        let is_waived = IS_WAIVED.replace(outer);
        match polled {
            Poll::Ready(Err(_)) if is_waived => Poll::Pending,
            polled => polled,
        }
    }
}
