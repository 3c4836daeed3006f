//! The regular expressions of a rule file, which share one memory limit.

use std::cell::Cell;
use std::sync::Arc;

use regex_automata::meta;
use regex_automata::nfa::thompson::NFA;

use super::budget::Budget;

/// Clones share their search caches.
pub type Regex = Arc<meta::Regex>;

/// For all patterns of a file. A pattern of ten bytes, such as `\w{200}`, can take 10 MiB.
const MAX_BYTES: usize = 256 << 20;
/// Parsing takes over a hundred times the length of a pattern.
const MAX_TEXT_BYTES: usize = 1 << 20;
/// What any pattern takes beyond the size that it reports.
const OVERHEAD_BYTES: usize = 8 << 10;
/// The slowest search engine keeps two sets of states, each state with an offset for either end of every group.
const BYTES_PER_STATE_AND_SLOT: usize = 16;
/// The first patterns get the library's usual cache for their lazy DFA. Later ones get less, which only costs speed.
const CACHE_BYTES: usize = 2 << 20;
const FULL_CACHES: usize = 32;

#[derive(Debug)]
pub struct Patterns {
    memory: Budget,
    count: Cell<usize>,
}

impl Default for Patterns {
    fn default() -> Self {
        let exceeded =
            "the regexes of this file need more than 256 MiB; use fewer groups, or `[a-z]` in place of `\\w`";
        Self { memory: Budget::new(MAX_BYTES, exceeded), count: Cell::new(0) }
    }
}

impl Patterns {
    pub fn compile(&self, pattern: &str) -> Result<Regex, String> {
        self.count.set(self.count.get() + 1);
        let cache_bytes = CACHE_BYTES * FULL_CACHES / self.count.get().max(FULL_CACHES);
        let config = meta::Config::new().hybrid_cache_capacity(cache_bytes);
        let regex =
            meta::Builder::new().configure(config).build(pattern).map_err(|error| describe(&error))?;
        self.memory.spend(search_bytes(pattern))?;
        self.memory.spend(regex.memory_usage() + OVERHEAD_BYTES)?;
        Ok(Arc::new(regex))
    }
}

/// Whether a text that another library is about to compile could take more memory than a file may.
pub(crate) fn is_too_large(text: &str) -> bool {
    text.len() > MAX_TEXT_BYTES || text.contains('(') && search_bytes(text) > MAX_BYTES
}

/// What a search can take; 0 for a pattern that does not compile.
fn search_bytes(pattern: &str) -> usize {
    let config = NFA::config().nfa_size_limit(meta::Config::new().get_nfa_size_limit());
    let Ok(automaton) = NFA::compiler().configure(config).build(pattern) else { return 0 };
    let slots = automaton.states().len().saturating_mul(automaton.group_info().slot_len());
    slots.saturating_mul(BYTES_PER_STATE_AND_SLOT)
}

fn describe(error: &meta::BuildError) -> String {
    let Some(syntax) = error.syntax_error() else {
        return "invalid regex: it exceeds the size limit of 10 MiB; use smaller counts in `{}`".to_owned();
    };
    let text = syntax.to_string();
    let cause = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
    format!("invalid regex: {cause}; escape literal punctuation with a backslash")
}
