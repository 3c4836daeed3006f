//! What `--render auto` has learnt about each host. A core.
//!
//! The pages of a host are grouped by their scripts and rules, because one host may serve both static pages and an application.

use std::collections::HashMap;

use lru::LruCache;

const MAX_HOSTS: usize = 10_000;
/// Further groups of a host count as one.
const MAX_GROUPS: usize = 64;
/// Pages without a gain after which a group is only sampled: those that look incomplete, and the others.
const SUSPECT_TRIALS: u32 = 8;
const TRIALS: u32 = 1;
/// The same for the pages of a host that look complete, since each may have scripts of its own.
const HOST_TRIALS: u32 = 12;

#[derive(Default)]
struct Trials {
    seen: u64,
    fruitless: u32,
}

impl Trials {
    /// After `limit` fruitless pages, only the 64th, 512th, 4,096th and so on are tried.
    fn is_due(&mut self, limit: u32) -> bool {
        self.seen += 1;
        self.fruitless < limit
            || self.seen >= 64 && self.seen.is_power_of_two() && self.seen.ilog2().is_multiple_of(3)
    }
}

#[derive(Default)]
struct Group {
    needs_browser: bool,
    suspect: Trials,
    other: Trials,
}

#[derive(Default)]
struct Host {
    groups: HashMap<u64, Group>,
    other: Trials,
}

impl Host {
    fn group(&mut self, scripts: u64) -> &mut Group {
        let fits = self.groups.len() < MAX_GROUPS || self.groups.contains_key(&scripts);
        self.groups.entry(if fits { scripts } else { u64::MAX }).or_default()
    }
}

pub(super) struct Verdicts(LruCache<String, Host>);

impl Default for Verdicts {
    fn default() -> Self {
        Self(LruCache::unbounded())
    }
}

impl Verdicts {
    fn host(&mut self, host: &str) -> &mut Host {
        if self.0.len() > MAX_HOSTS {
            self.0.pop_lru();
        }
        self.0.get_or_insert_mut_ref(host, Host::default)
    }

    /// Whether rendering has added something to a page with these scripts.
    pub(super) fn needs_browser(&mut self, host: &str, scripts: u64) -> bool {
        self.host(host).group(scripts).needs_browser
    }

    /// Whether to render a page. `is_suspect`: it has almost no text, or lacks required fields.
    pub(super) fn wants(&mut self, host: &str, scripts: u64, is_suspect: bool) -> bool {
        let host = self.host(host);
        let is_host_due = !is_suspect && host.other.is_due(HOST_TRIALS);
        let is_trying = host.other.fruitless < HOST_TRIALS;
        let group = host.group(scripts);
        match (group.needs_browser, is_suspect) {
            (true, _) => true,
            (false, true) => group.suspect.is_due(SUSPECT_TRIALS),
            (false, false) if is_trying => group.other.is_due(TRIALS),
            (false, false) => is_host_due,
        }
    }

    /// Takes the result of rendering a page.
    pub(super) fn learn(&mut self, host: &str, scripts: u64, is_suspect: bool, has_gained: bool) {
        let host = self.host(host);
        let group = host.group(scripts);
        group.needs_browser |= has_gained;
        if !group.needs_browser {
            let trials = if is_suspect { &mut group.suspect } else { &mut group.other };
            trials.fruitless = trials.fruitless.saturating_add(1);
            host.other.fruitless = host.other.fruitless.saturating_add(u32::from(!is_suspect));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of the pages, each given by its scripts, are rendered.
    fn rendered(
        verdicts: &mut Verdicts,
        pages: impl Iterator<Item = u64>,
        is_suspect: bool,
        gains: bool,
    ) -> usize {
        let visit = |scripts: &u64| {
            let wants = verdicts.wants("a", *scripts, is_suspect);
            if wants {
                verdicts.learn("a", *scripts, is_suspect, gains);
            }
            wants
        };
        pages.filter(visit).count()
    }

    #[test]
    fn a_static_site_is_only_sampled() {
        let same = || std::iter::repeat_n(1, 10_000);
        assert_eq!(rendered(&mut Verdicts::default(), same(), false, false), 1 + 3);
        assert_eq!(rendered(&mut Verdicts::default(), same(), true, false), 8 + 3);
        assert_eq!(rendered(&mut Verdicts::default(), 0..10_000, false, false), 12 + 3);
    }

    #[test]
    fn an_application_on_a_static_site_is_always_rendered() {
        let mut verdicts = Verdicts::default();
        rendered(&mut verdicts, 0..20, false, false);
        rendered(&mut verdicts, std::iter::repeat_n(1, 20), true, false);
        assert_eq!(rendered(&mut verdicts, std::iter::once(99), true, true), 1);
        assert_eq!(rendered(&mut verdicts, std::iter::repeat_n(99, 100), false, false), 100);
        assert!(!verdicts.wants("a", 1, true) && verdicts.wants("b", 1, true));
    }
}
