//! Where a redrive of many dead letters starts.

use super::transcripts::{Scenario, id};

#[test]
fn the_search_passes_other_letters_and_keys_without_budget() {
    let mut scenario = Scenario::new();
    for line in [
        "create q key_units=1",
        "attach 1",
        "put q a/1 b/1 b/2",
        "claim q w1 1x1",
        "complete q w1 release a@4 3.0=dead:gone:1:50~1",
        "claim q w1 1x1",
        "complete q w1 release b@6 3.1=dead:refused~2",
        "claim q w1 1x1",
        "complete q w1 release b@8 3.2=dead:gone~3",
    ] {
        scenario.apply(line);
    }
    let state = scenario.node.state();
    let queue = state.queue_by_name("q").unwrap().unwrap();
    assert_eq!(state.dead_letters(queue, None, 9).unwrap().len(), 3);
    for (key, reason, first) in [
        (None, None, Some("3.1")),
        (None, Some("gone"), Some("3.2")),
        (Some("b"), Some("other"), None),
        (Some("a"), None, None),
    ] {
        let found = state.first_to_redrive(queue, key.map(str::as_bytes), reason).unwrap();
        assert_eq!(found, first.map(id), "{key:?} {reason:?}");
    }
}
