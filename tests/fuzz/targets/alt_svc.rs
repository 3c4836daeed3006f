#![no_main]

#[path = "../../../netproto/fetch/src/alt_svc.rs"]
mod alt_svc;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Some(alt_svc::AltSvc::Alternatives(found)) = alt_svc::parse(data) {
        assert!((1..=alt_svc::MAX_ALTERNATIVES).contains(&found.len()));
        assert!(found.iter().all(|it| it.port != 0 && it.max_age.as_secs() <= u32::MAX.into()));
    }
});
