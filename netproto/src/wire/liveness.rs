//! Finds out that a member has frozen or is cut off, long before its connection times out.
//!
//! A slow call proves nothing, since it may be a long poll or the client's own link may be slow. A member counts as silent only
//! if it leaves a probe unanswered well after another member has answered one.

use std::{error::Error as _, future::pending, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use tonic::{Request, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

use super::members::Member;

/// A call that takes this long causes one probe of its member.
const SLOW_CALL: Duration = Duration::from_millis(200);
/// Other members are probed if that one takes this long.
const SLOW_PROBE: Duration = Duration::from_millis(50);
/// The member's remaining time after another has answered.
const GRACE: Duration = Duration::from_millis(200);
/// How long the answer to a probe also counts for other calls.
const FRESH: Duration = Duration::from_millis(100);
/// How many other members are probed.
const OTHERS: usize = 2;

/// When a member last answered a probe. Locked during a probe, so that concurrent calls share it.
pub(super) type LastProbe = Mutex<Option<Instant>>;

/// Returns if the member `at` is silent while a call to it runs, and otherwise never.
pub(super) async fn silence(members: &[Member], at: usize) {
    sleep(SLOW_CALL).await;
    let others = members.iter().cycle().skip(at + 1).take(OTHERS.min(members.len() - 1));
    let overtaken = async {
        sleep(SLOW_PROBE).await;
        let probes: FuturesUnordered<_> = others.map(answers).collect();
        if !probes.any(std::future::ready).await {
            pending::<()>().await;
        }
        sleep(crate::deadline::extend(GRACE, members[at].path.round_trip())).await;
    };
    // Boxed, because few calls get this far.
    let is_silent = Box::pin(async {
        tokio::select! {
            biased;
            // A broken connection fails the call itself.
            _ = answers(&members[at]) => false,
            () = overtaken => true,
        }
    });
    if !is_silent.await {
        pending::<()>().await;
    }
}

/// Whether the member answers a health check, even with an error.
async fn answers(member: &Member) -> bool {
    let mut last = member.last_probe.lock().await;
    if last.is_some_and(|at| at.elapsed() < FRESH) {
        return true;
    }
    let (mut grpc, path) =
        (Grpc::new(member.connection.clone()), PathAndQuery::from_static("/grpc.health.v1.Health/Check"));
    let asked = Instant::now();
    let answered = grpc.ready().await.is_ok()
        && match grpc.unary(Request::new(()), path, ProstCodec::<(), ()>::default()).await {
            Ok(_) => true,
            Err(status) => status.source().is_none(),
        };
    if answered {
        member.path.record_round_trip(asked.elapsed());
    }
    *last = answered.then(Instant::now);
    answered
}
