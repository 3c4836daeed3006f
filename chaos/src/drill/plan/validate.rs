//! Checks the limits and node names of a plan before it runs.

use std::collections::BTreeSet;

use super::{BroadCrawl, CLIENTS, Plan, Selector, Step};

/// Maximum for `rounds` and `times`.
const MAX_REPEATS: u32 = 10_000;
/// Maximum pages per host, which take half an hour to crawl.
const MAX_PAGES: usize = 10_000;
/// Maximum messages in a storm. The history of each is kept in memory.
const MAX_MESSAGES: u32 = 1_000_000;
/// Maximum pages in a broad crawl. Every request and record is kept in memory.
const MAX_BROAD_PAGES: usize = 1_000_000;
/// The lowest limit on open files that a plan may set.
const MIN_OPEN_FILES: u32 = 256;
/// Built-in node selectors. Plans can also use their own names, and `n1`, `n2` and so on in join order.
const SELECTORS: [&str; 7] = ["leader", "queue-leader", "follower", "any", "others", "everybody", "it"];

pub(super) fn validate(plan: &Plan) -> Result<(), String> {
    if plan.steps.is_empty() {
        return Err("`steps: []`: expected at least one step".to_owned());
    }
    if !(1..=9).contains(&plan.nodes) {
        return Err(format!("`nodes: {}`: expected 1 to 9", plan.nodes));
    }
    if !(1..=MAX_PAGES).contains(&plan.pages) {
        return Err(format!("`pages: {}`: expected 1 to {MAX_PAGES}", plan.pages));
    }
    if !(1..=MAX_REPEATS).contains(&plan.rounds) {
        return Err(format!("`rounds: {}`: expected 1 to {MAX_REPEATS}", plan.rounds));
    }
    if let Some(limit) = plan.open_files.filter(|limit| *limit < MIN_OPEN_FILES) {
        return Err(format!("`open-files: {limit}`: expected at least {MIN_OPEN_FILES}"));
    }
    let mut names: BTreeSet<String> = SELECTORS.iter().map(|word| (*word).to_owned()).collect();
    names.extend((1..=plan.nodes).map(|number| format!("n{number}")));
    check(&plan.steps, &mut names)
}

/// Checks the limits of each step, and that it selects only known nodes.
fn check(steps: &[Step], names: &mut BTreeSet<String>) -> Result<(), String> {
    for step in steps {
        let clients = matches!(step, Step::Cut(_) | Step::CutWay(_)).then_some(CLIENTS);
        let is_known = |word: &String| names.contains(word) || clients == Some(word.as_str());
        if let Some(word) =
            step.selectors().into_iter().flat_map(Selector::words).find(|word| !is_known(word))
        {
            let known: Vec<&str> = names.iter().map(String::as_str).collect();
            return Err(format!("unknown node `{word}`; expected one of {}", known.join(", ")));
        }
        match step {
            Step::Call(new) => {
                if let Some(taken) = new.keys().find(|name| is_reserved(name)) {
                    return Err(format!(
                        "`call: {{{taken}: …}}`: `{taken}` is reserved; choose another name"
                    ));
                }
                names.extend(new.keys().cloned());
            }
            Step::Repeat(repeat) if !(1..=MAX_REPEATS).contains(&repeat.times) => {
                return Err(format!("`times: {}`: expected 1 to {MAX_REPEATS}", repeat.times));
            }
            Step::Storm(storm) if !(1..=MAX_MESSAGES).contains(&storm.messages) => {
                return Err(format!("`messages: {}`: expected 1 to {MAX_MESSAGES}", storm.messages));
            }
            Step::SinkCrawl(shape) if !(1..=MAX_BROAD_PAGES).contains(&shape.pages) => {
                return Err(format!("`pages: {}`: expected 1 to {MAX_BROAD_PAGES}", shape.pages));
            }
            Step::BroadCrawl(BroadCrawl { hosts, pages })
                if !(1..=MAX_BROAD_PAGES).contains(&hosts.saturating_mul(*pages)) =>
            {
                return Err(format!(
                    "`hosts: {hosts}, pages: {pages}`: expected 1 to {MAX_BROAD_PAGES} pages in all"
                ));
            }
            Step::Repeat(_) | Step::Storm(_) => check(step.inner(), names)?,
            _ => {}
        }
    }
    Ok(())
}

/// Whether a name is a built-in selector.
fn is_reserved(word: &str) -> bool {
    let is_number = |rest: &str| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_digit());
    SELECTORS.contains(&word) || word == CLIENTS || word.strip_prefix('n').is_some_and(is_number)
}

#[cfg(test)]
mod tests {
    use crate::drill::plan::parse;

    #[test]
    fn errors_name_the_mistake() {
        let with = |steps: &str| format!("about: x\nsteps:\n{steps}");
        for (text, says) in [
            ("about: x".to_owned(), "steps"),
            ("about: x\nstep: []".to_owned(), "step"),
            (with("- kil: leader"), "kil"),
            (
                with("- kill: leder"),
                "unknown node `leder`; expected one of any, everybody, follower, it, leader, n1",
            ),
            (with("- kill: clients"), "unknown node `clients`"),
            (with("- call: {leader: n2}"), "`leader` is reserved"),
            (with("- call: {n7: leader}"), "`n7` is reserved"),
            ("about: x\nsteps: []".to_owned(), "at least one step"),
            (with("- broad-crawl: {hosts: 9, pages: 0}"), "expected 1 to 1000000 pages"),
            (with("- expect: writes\nopen-files: 9"), "`open-files: 9`: expected at least"),
            (with("- wait: 3"), "`3` needs a unit"),
            (with("- set-clock: {node: n1, off-by: 3}"), "`3` needs a unit"),
            (with("- set-clock: {node: n1, off-by: -5ms}"), "expected a second"),
            (with("- repeat: {times: 0, steps: []}"), "`times: 0`: expected 1 to"),
            (format!("{}\nnodes: 0", with("- expect: writes")), "`nodes: 0`: expected 1 to 9"),
        ] {
            let error = parse("x", &text).unwrap_err();
            assert!(error.contains(says), "{text}\n{error}");
        }
    }

    #[test]
    fn a_name_is_valid_only_after_its_definition() {
        let steps = "- call: {victim: follower}\n- repeat: {times: 2, steps: [{kill: victim}, {start: it}]}\n- heal:\n";
        let plan = parse("x", &format!("about: x\nsteps:\n{steps}")).unwrap();
        assert!(!plan.breaks_links() && !plan.breaks_disks());
        parse("x", "about: x\nsteps: [{kill: victim}, {call: {victim: leader}}]").unwrap_err();
    }
}
