//! Per-host feedback from requests to the scheduler: cookies, extra delay and times.

use bytes::Bytes;

use super::{HostId, HostScheduler};
use crate::model::{exchange_times::ExchangeTimes, validators::HostTrust};

/// The state that a request passes on to the host's next request.
#[derive(Clone, Default)]
pub(crate) struct Feedback {
    /// The host's cookies, exported.
    pub cookies: Bytes,
    pub extra_delay_ms: u64,
    pub trust: HostTrust,
}

impl HostScheduler {
    /// To be called before the request's result is handled.
    pub(crate) fn handle_feedback(&mut self, id: HostId, feedback: Feedback) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        host.pace.set_extra_delay(feedback.extra_delay_ms);
        let trust = host.session.trust.unwrap_or_default();
        if trust.merge(feedback.trust) != trust {
            host.session.trust = Some(trust.merge(feedback.trust));
            host.state_changed = true;
        }
        if !feedback.cookies.is_empty() && feedback.cookies != host.session.cookies {
            host.session.cookies = feedback.cookies;
            host.state_changed = true;
        }
    }

    /// Takes the times of a request, before its result is handled.
    pub(crate) fn handle_times(&mut self, id: HostId, times: ExchangeTimes, now: u64) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if !host.is_dead() {
            self.limit.on_exchange(times);
        } else if let Some(at) = host.timed_out_at.filter(|_| times.handshake_ms.is_some()) {
            self.limit.on_recovered(at);
        }
        host.last_request_ms = times.total_ms;
        host.timed_out_at = times.is_timeout.then_some(now);
    }

    /// Records that the request for robots.txt is to be repeated after `wait_ms`, and has not counted.
    pub(crate) fn postpone_robots(&mut self, id: HostId, wait_ms: u64, now: u64) {
        if let Some(host) = self.hosts.get_mut(&id) {
            host.pace.hold(now, wait_ms);
        }
        self.reclassify(id, now);
        self.handle_robots_given_up(id, now);
    }

    /// Gives back the host's URLs, so that they are claimed anew in the frontier's order. Call it before the result is handled.
    pub(crate) fn yield_host(&mut self, id: HostId) {
        self.hosts.get_mut(&id).into_iter().for_each(|host| host.leaving = true);
    }
}
