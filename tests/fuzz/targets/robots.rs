#![no_main]

#[path = "../../../node/robots/src"]
mod robots {
    mod group;
    pub mod literals;
    pub mod rules;
    mod usage;
}

use robots::literals;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let rules = robots::rules::RobotsRules::parse(data, data.len().is_multiple_of(2), "dolomedes", None);
    let mut url = url::Url::parse("http://a.test/robots.txt").unwrap();
    assert!(rules.allows(&url));
    assert!(rules.crawl_delay() <= Some(robots::rules::MAX_CRAWL_DELAY));
    url.set_path(&String::from_utf8_lossy(&data[..data.len().min(32)]));
    std::hint::black_box(rules.allows(&url));
});
