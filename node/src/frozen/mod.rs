//! The released option and configuration structs, and the functions that take them. A program may list all their fields, so
//! they cannot grow. They convert into the internal structs of the same names, whose further fields keep their defaults.

pub(crate) mod config;
pub(crate) mod options;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::ensure;
use dolomedes_crawl::{
    config::{DEFAULT_CONCURRENCY, resolve as internal},
    crawl::{self, Summary, Watch},
};
use dolomedes_options::{Every, file, options::MergeDefaults as _};
use tokio_util::sync::CancellationToken;

use self::{
    config::{CrawlConfig, NetworkConfig},
    options::{CrawlOptions, JobOptions, NetworkOptions},
};

/// Copies the released fields between a released type and its internal counterpart `T`.
pub(crate) trait Frozen<T> {
    fn from_internal(internal: T) -> Self;

    fn write_to(self, internal: &mut T);
}

/// Most fields have the same type on both sides.
impl<T> Frozen<T> for T {
    fn from_internal(internal: T) -> Self {
        internal
    }

    fn write_to(self, internal: &mut T) {
        *internal = self;
    }
}

/// The released `every` is one interval.
impl Frozen<Option<Every>> for Option<u64> {
    fn from_internal(internal: Option<Every>) -> Self {
        internal.map(|every| every.min_ms)
    }

    fn write_to(self, internal: &mut Option<Every>) {
        *internal = self.map(Every::fixed);
    }
}

/// Implements [`Frozen`] for a struct with the listed fields.
macro_rules! convert {
    ($frozen:ident, $internal:ty, $($field:ident)*) => {
        impl $crate::frozen::Frozen<$internal> for $frozen {
            fn from_internal(internal: $internal) -> Self {
                Self { $($field: $crate::frozen::Frozen::from_internal(internal.$field),)* }
            }

            fn write_to(self, internal: &mut $internal) {
                $($crate::frozen::Frozen::write_to(self.$field, &mut internal.$field);)*
            }
        }
    };
}
use convert;

/// `base`, with the fields of `frozen`.
fn over<T>(frozen: impl Frozen<T>, mut base: T) -> T {
    frozen.write_to(&mut base);
    base
}

fn defaults() -> anyhow::Result<dolomedes_crawl::config::CrawlConfig> {
    internal::job(Vec::new(), &dolomedes_options::JobOptions::default(), PathBuf::new(), PathBuf::new())
}

/// The options in the TOML file `path`.
///
/// # Errors
/// If the file is invalid, or sets an option that [`CrawlOptions`] has no field for.
pub fn read(path: &Path) -> anyhow::Result<CrawlOptions> {
    released_options(&file::read(path)?, path)
}

fn released_options(all: &dolomedes_options::CrawlOptions, path: &Path) -> anyhow::Result<CrawlOptions> {
    let known = CrawlOptions::from_internal(all.clone());
    ensure!(
        over(known.clone(), dolomedes_options::CrawlOptions::default()) == *all,
        "`{}` sets an option that only the `dolomedes` command has; remove it, or run that command",
        path.display()
    );
    Ok(known)
}

/// Merges the flags with the options file, if any, and resolves the result.
pub fn resolve(mut flags: CrawlOptions) -> anyhow::Result<CrawlConfig> {
    let Some(path) = flags.config.take() else {
        return internal::resolve(over(flags, dolomedes_options::CrawlOptions::default()))
            .map(Frozen::from_internal);
    };
    let (all, document) = file::load(&path)?;
    let merged = flags.or_else_from(released_options(&all, &path)?);
    resolve(merged).map_err(|error| document.locate(error, &path, &internal::VALIDATOR))
}

/// Resolves the options of a job that starts from `seeds`.
pub fn job(
    seeds: Vec<String>,
    options: &JobOptions,
    data_dir: PathBuf,
    out: PathBuf,
) -> anyhow::Result<CrawlConfig> {
    let options = over(options.clone(), dolomedes_options::JobOptions::default());
    internal::job(seeds, &options, data_dir, out).map(Frozen::from_internal)
}

/// Resolves the network options.
pub fn network(options: &NetworkOptions) -> anyhow::Result<NetworkConfig> {
    internal::network(&over(options.clone(), dolomedes_options::NetworkOptions::default()))
        .map(Frozen::from_internal)
}

/// Crawls until the job ends or `stop` is cancelled, and reports progress in `watch`.
///
/// # Errors
/// If the state or the output cannot be opened or written. Nothing acknowledged is lost, and the same call resumes once
/// the cause is fixed.
pub async fn run(config: CrawlConfig, watch: Arc<Watch>, stop: CancellationToken) -> anyhow::Result<Summary> {
    let mut config = over(config, defaults()?);
    // A concurrency that the program has set after resolving its options is the maximum too.
    if config.run.concurrency != DEFAULT_CONCURRENCY {
        config.network.transport.address_limit = None;
    }
    crawl::run(config, watch, stop).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_structs_resolve_like_the_internal_ones() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "urls = ['a.test']\ndelay = '3s'\nmax-depth = 2\nsink = 'csv'\nuser-agent = 'x'\ncontent = 'text'";
        std::fs::write(&file, text).unwrap();
        let config = Some(file.path().to_owned());
        let released =
            resolve(CrawlOptions { config: config.clone(), json: true, ..Default::default() }).unwrap();
        assert_eq!((released.run.delay_ms, released.network.user_agent.as_str()), (3_000, "x"));
        let direct =
            internal::resolve(dolomedes_options::CrawlOptions { config, json: true, ..Default::default() });
        assert_eq!(format!("{:?}", over(released, defaults().unwrap())), format!("{:?}", direct.unwrap()));
    }
}
