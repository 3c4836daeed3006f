//! Politeness per registered domain and per IP address.

use std::time::Duration;

use dolomedes_tests::site::Site;

use super::leaf;
use crate::mini::crawl;

#[test]
fn hosts_of_one_domain_or_address_share_one_delay() {
    for (by, suffix) in [("domain", ".farm.test"), ("ip", ".test")] {
        let site = Site::start();
        site.hosts_under(suffix, leaf);
        let done = crawl(&site, (0..12).map(|n| site.url(&format!("h{n}{suffix}"), "/")), |job| {
            job.set("--politeness-by", by).set("--delay", "100ms");
        });
        assert_eq!(done.records.pages().len(), 12);
        let mut times: Vec<_> = site.log().all().iter().map(|seen| seen.at).collect();
        times.sort_unstable();
        let gap = times.windows(2).map(|pair| pair[1] - pair[0]).min().unwrap();
        assert!(gap >= Duration::from_millis(60), "{by}: {gap:?}");
    }
}
