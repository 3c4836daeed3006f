//! The cluster version that introduced each job option. A node that predates an option would crawl without it, so a job
//! may only use the option once every node has it.

use crate::declaration::Declaration;

/// The newest version that added an option.
pub fn latest() -> u32 {
    Declaration::all().map(|option| option.since).fold(1, u32::max)
}

/// The version that introduced `option`, or `None` if this release does not know it.
pub fn of(option: &str) -> Option<u32> {
    Some(Declaration::all().find(|known| known.name() == option)?.since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_option_has_exactly_one_version() {
        let defined = crate::file::job_keys();
        for option in &defined {
            assert!(
                of(option).is_some(),
                "mark `{option}` with `[since N]`, where N is the next cluster version"
            );
        }
        assert_eq!(Declaration::all().count(), defined.len());
    }
}
