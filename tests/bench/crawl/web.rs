//! A computed web of any size. Pages have about 12 kB and 30 links, six of them to other hosts.

use std::{
    collections::{HashSet, VecDeque},
    fmt::Write as _,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    net::Ipv4Addr,
};

/// Host number 0; the others follow it.
pub(crate) const FIRST_HOST: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 1);
const PAGE_BYTES: usize = 12_000;

#[derive(Clone, Copy)]
pub(crate) struct Web {
    pub hosts: u32,
    pub pages_per_host: u32,
}

impl Web {
    pub(crate) fn pages(self) -> u64 {
        u64::from(self.hosts) * u64::from(self.pages_per_host)
    }

    /// The (host, page) targets of a page. Two trees of degree four make every page reachable from (0, 0).
    fn links(self, host: u32, page: u32) -> impl Iterator<Item = (u32, u32)> {
        (0..30).map(move |link: u32| {
            let mut hasher = DefaultHasher::new();
            (host, page, link).hash(&mut hasher);
            let random = hasher.finish();
            let (host, page) = match link {
                0..4 => (host, page.wrapping_mul(4).wrapping_add(link + 1)),
                4..8 => (host.wrapping_mul(4).wrapping_add(link - 3), 0),
                8..10 => ((random >> 32) as u32, random as u32),
                _ => (host, random as u32),
            };
            (host % self.hosts, page % self.pages_per_host)
        })
    }

    pub(crate) fn render(self, host: u32, page: u32, port: u16) -> String {
        let mut html = String::with_capacity(PAGE_BYTES + 100);
        let _ = write!(html, "<!doctype html><title>Page {page} of host {host}</title>");
        for (host, page) in self.links(host, page) {
            let _ = writeln!(html, "<li><a href=\"{}\">link</a></li>", url(host, page, port));
        }
        while html.len() < PAGE_BYTES {
            html.push_str(
                "<p>This paragraph pads the page, so that the tokenizer has some text to scan.</p>\n",
            );
        }
        html
    }

    /// How many politeness delays an infinitely fast crawler needs. Its first request to a host is for robots.txt.
    pub(crate) fn ideal_delays(self) -> u32 {
        let mut seen = HashSet::from([(0, 0)]);
        let mut queues = vec![VecDeque::new(); self.hosts as usize];
        queues[0].push_back(0);
        // A host is visited from the round after its discovery, whose request went to robots.txt.
        let mut discovered = vec![false; self.hosts as usize];
        discovered[0] = true;
        let mut rounds = 0;
        while queues.iter().any(|queue| !queue.is_empty()) {
            rounds += 1;
            let mut allowed = discovered.clone();
            let mut candidates: Vec<u32> = (0..self.hosts).collect();
            while let Some(host) = candidates.pop() {
                let Some(page) = queues[host as usize].pop_front_if(|_| allowed[host as usize]) else {
                    continue;
                };
                allowed[host as usize] = false;
                for (host, page) in self.links(host, page).filter(|link| seen.insert(*link)) {
                    discovered[host as usize] = true;
                    queues[host as usize].push_back(page);
                    candidates.push(host);
                }
            }
        }
        rounds
    }
}

/// Digits are written as letters, since an endless run of numbers looks like a crawler trap.
pub(crate) fn url(host: u32, page: u32, port: u16) -> String {
    let name: String = page.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')).collect();
    format!("http://{}:{port}/pages/{name}.html", Ipv4Addr::from_bits(FIRST_HOST.to_bits() + host))
}

/// The page number in the path of a [`url`].
pub(crate) fn page_of(path: &str) -> Option<u32> {
    let name = path.strip_circumfix("/pages/", ".html")?;
    name.bytes()
        .try_fold(0_u32, |page, letter| page.checked_mul(10)?.checked_add(letter.checked_sub(b'k')?.into()))
}
