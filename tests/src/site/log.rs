//! A site's request log. Politeness tests use it, because politeness is defined by what the server sees.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::reply::Request;

/// A logged request.
#[derive(Clone, Debug)]
pub struct Seen {
    /// When its head had arrived at the machine; over HTTP/2, when it had been read.
    pub at: Instant,
    /// Just before the response's last bytes were written; `None` while it is in progress. The client cannot see the end
    /// earlier, so overlapping intervals prove concurrent requests.
    pub until: Option<Instant>,
    /// Host name in lower case, without the port.
    pub host: String,
    /// Path and query.
    pub path: String,
    /// The full request URL.
    pub url: String,
    /// `HTTP/1.1` or `HTTP/2`.
    pub protocol: &'static str,
    /// `User-Agent`, or empty.
    pub user_agent: String,
    /// Number of the connection.
    pub connection: u64,
}

impl Seen {
    /// Whether the request is for robots.txt.
    pub fn is_robots(&self) -> bool {
        self.path == "/robots.txt"
    }
}

#[derive(Debug, Default)]
struct Entries {
    seen: Vec<Seen>,
    visits: BTreeMap<(String, String), u64>,
}

/// All requests of a site in the order of their arrival.
#[derive(Debug, Default)]
pub struct RequestLog {
    entries: Mutex<Entries>,
}

/// The index of a log entry, used to record the end of its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogIndex(usize);

impl RequestLog {
    /// Logs a request and counts the visit.
    pub(crate) fn arrived(&self, request: &mut Request) -> LogIndex {
        let mut entries = self.entries.lock();
        let visits = entries.visits.entry((request.host.clone(), request.path.clone())).or_insert(0);
        *visits += 1;
        request.visit = *visits;
        entries.seen.push(Seen {
            at: request.at,
            until: None,
            host: request.host.clone(),
            path: request.path.clone(),
            url: format!("{}{}", request.origin(), request.path),
            protocol: request.protocol,
            user_agent: request.header("user-agent").unwrap_or_default().to_owned(),
            connection: request.connection,
        });
        LogIndex(entries.seen.len() - 1)
    }

    /// Records the end of a response. Later calls are ignored.
    pub(crate) fn answered(&self, ticket: LogIndex) {
        let mut entries = self.entries.lock();
        if let Some(seen) = entries.seen.get_mut(ticket.0) {
            seen.until.get_or_insert_with(Instant::now);
        }
    }

    /// A copy of everything so far.
    pub fn all(&self) -> Vec<Seen> {
        self.entries.lock().seen.clone()
    }

    /// How many requests there were.
    pub fn len(&self) -> usize {
        self.entries.lock().seen.len()
    }

    /// Whether there was none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The requests to one host.
    pub fn of(&self, host: &str) -> Vec<Seen> {
        self.entries.lock().seen.iter().filter(|seen| seen.host == host).cloned().collect()
    }

    /// How often a path of a host was requested.
    pub fn hits(&self, host: &str, path: &str) -> usize {
        self.entries.lock().seen.iter().filter(|seen| seen.host == host && seen.path == path).count()
    }

    /// Requests to a host, excluding robots.txt.
    pub fn pages(&self, host: &str) -> usize {
        self.entries.lock().seen.iter().filter(|seen| seen.host == host && !seen.is_robots()).count()
    }

    /// The distinct paths requested from a host.
    pub fn paths(&self, host: &str) -> BTreeSet<String> {
        self.entries
            .lock()
            .seen
            .iter()
            .filter(|seen| seen.host == host)
            .map(|seen| seen.path.clone())
            .collect()
    }

    /// The shortest gap between the arrivals of two requests to a host, robots.txt included; `None` with fewer than two.
    pub fn min_gap(&self, host: &str) -> Option<Duration> {
        self.closest(host).map(|[one, next]| next.at - one.at)
    }

    /// The two requests to a host that arrived closest to each other.
    pub fn closest(&self, host: &str) -> Option<[Seen; 2]> {
        let mut seen = self.of(host);
        seen.sort_by_key(|seen| seen.at);
        let pairs = seen.array_windows().min_by_key(|[one, next]| next.at - one.at);
        pairs.cloned()
    }

    /// The peak number of concurrent requests to a host.
    pub fn max_in_flight(&self, host: &str) -> usize {
        let mut changes: Vec<(Instant, i32)> = Vec::new();
        for seen in self.of(host) {
            changes.push((seen.at, 1));
            if let Some(until) = seen.until {
                changes.push((until.max(seen.at), -1));
            }
        }
        // At equal times, an end sorts before a start.
        changes.sort_unstable();
        let (mut now, mut most) = (0_i32, 0_i32);
        for (_, change) in changes {
            now += change;
            most = most.max(now);
        }
        usize::try_from(most).unwrap_or(0)
    }

    /// URLs that were requested more than once, with their counts, excluding robots.txt.
    pub fn repeats(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for seen in self.entries.lock().seen.iter().filter(|seen| !seen.is_robots()) {
            *counts.entry(seen.url.clone()).or_insert(0) += 1;
        }
        counts.retain(|_, count| *count > 1);
        counts
    }

    /// How many connections were used for requests to a host.
    pub fn connections(&self, host: &str) -> usize {
        self.of(host).iter().map(|seen| seen.connection).collect::<BTreeSet<_>>().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(entries: &[(u64, u64)]) -> RequestLog {
        let start = Instant::now();
        let log = RequestLog::default();
        for (n, (from, to)) in entries.iter().enumerate() {
            log.entries.lock().seen.push(Seen {
                at: start + Duration::from_millis(*from),
                until: Some(start + Duration::from_millis(*to)),
                host: "a.test".into(),
                path: format!("/{}", n % 3),
                url: format!("http://a.test/{}", n % 3),
                protocol: "HTTP/1.1",
                user_agent: String::new(),
                connection: n as u64 / 2,
            });
        }
        log
    }

    #[test]
    fn gaps_and_overlaps_are_those_of_the_intervals() {
        let log = log(&[(0, 10), (30, 90), (50, 60), (60, 95)]);
        assert_eq!(log.min_gap("a.test"), Some(Duration::from_millis(10)));
        assert_eq!(log.max_in_flight("a.test"), 2);
        assert_eq!(log.repeats().len(), 1);
        assert_eq!(log.connections("a.test"), 2);
        assert_eq!(log.min_gap("b.test"), None);
    }
}
