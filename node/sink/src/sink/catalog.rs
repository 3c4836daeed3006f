//! The item types of each version of the rules. They are stored because items in the spool can outlive their version.

use std::{
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use dolomedes_rules::ItemTypes;

use super::{
    output::{create_dir, replace},
    owner::read,
};
use crate::items::RuleVersion;

/// One file per version, next to the committed offsets.
#[derive(Clone, Debug)]
pub struct Catalog(PathBuf);

impl Catalog {
    /// The catalog in the directory of committed offsets.
    pub fn new(sinks: &Path) -> Self {
        Self(sinks.to_owned())
    }

    /// Stores the types durably. Call it before extracting anything under `version`.
    pub fn record(&self, version: &RuleVersion) -> anyhow::Result<()> {
        create_dir(&self.0)?;
        let json = serde_json::to_vec(&version.rules.item_types())?;
        Ok(replace(&self.path(&version.id), |file| file.write_all(&json))?)
    }

    /// Empty for an unknown version.
    pub(super) fn load(&self, version: &str) -> anyhow::Result<ItemTypes> {
        let path = self.path(version);
        let Some(json) = read(&path)? else { return Ok(ItemTypes::new()) };
        serde_json::from_str(&json).with_context(|| format!("`{}` is damaged", path.display()))
    }

    fn path(&self, version: &str) -> PathBuf {
        self.0.join(format!("rules-{version}.json"))
    }
}
