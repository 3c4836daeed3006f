//! The kinds of `--sink`. To add one, write a file that implements [`Target`] and
//! [`Destination`](super::pipeline::destination::Destination), and list it in [`KINDS`].

mod clickhouse;
pub(super) mod csv;
pub(super) mod parquet;
mod password;
pub(super) mod postgres;
mod s3;
mod stdout;

use std::{sync::Arc, time::Duration};

use dolomedes_options::JobOptions;

use super::{pipeline::destination::Target, settings::spec::Parameters};

const KINDS: [Kind; 6] = [parquet::KIND, csv::KIND, stdout::KIND, clickhouse::KIND, postgres::KIND, s3::KIND];

/// Parses a `--sink` without its query, and takes the parameters that it knows.
type Parse = fn(&str, &mut Parameters, &JobOptions) -> anyhow::Result<Arc<dyn Target>>;

#[derive(Clone, Copy)]
pub(super) struct Kind {
    /// The values that select it. One that ends in `://` is a URL scheme.
    names: &'static [&'static str],
    /// How an error message lists it.
    form: &'static str,
    /// The directory below OUT, if it writes new files there for each batch.
    directory: Option<&'static str>,
    /// The defaults of `batch-size` and `interval`.
    pub batch_bytes: u32,
    pub interval: Duration,
    pub parse: Parse,
}

/// The kind that a `--sink` without its query selects.
pub(super) fn find(base: &str) -> Option<Kind> {
    let selects = |name: &&str| if name.ends_with("://") { base.starts_with(name) } else { base == *name };
    KINDS.into_iter().find(|kind| kind.names.iter().any(selects))
}

/// All kinds, for an error message.
pub(super) fn forms() -> String {
    let [others @ .., last] = KINDS.map(|kind| kind.form);
    format!("{} or {last}", others.join(", "))
}

/// The directories below OUT whose files are named after batches.
pub(super) fn directories() -> impl Iterator<Item = &'static str> {
    KINDS.into_iter().filter_map(|kind| kind.directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_selects_its_own_kind() {
        for kind in KINDS {
            for name in kind.names {
                assert_eq!(find(name).unwrap().form, kind.form);
            }
        }
        assert!(["", "csvx", "s3", "ftp://host"].into_iter().all(|base| find(base).is_none()));
    }
}
