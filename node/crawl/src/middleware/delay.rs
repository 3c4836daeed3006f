//! Middleware that lengthens the politeness delay. The host scheduler does the waiting, so no request slot is held.

use std::time::Duration;

use super::{BoxFuture, Call, Middleware, Next, Reply};

pub(super) enum ExtraDelay {
    /// Uniformly distributed from zero.
    Random { max: Duration },
    /// A multiple of the last request's latency.
    Adaptive { factor: f64, max: Duration },
}

impl Middleware for ExtraDelay {
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        Box::pin(async move {
            let mut reply = next.run(call).await;
            let delay = match *self {
                Self::Random { max } => max.mul_f64(fastrand::f64()),
                Self::Adaptive { factor, max } => reply.latency().mul_f64(factor).min(max),
            };
            reply.extra_delay = reply.extra_delay.saturating_add(delay);
            reply
        })
    }
}
