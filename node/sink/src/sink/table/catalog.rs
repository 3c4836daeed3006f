//! The item types of each version of the rules. They are stored because items in the spool can outlive their version.

use std::{
    collections::BTreeSet,
    fs,
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use dolomedes_items::RuleVersion;
use dolomedes_rules::ItemTypes;

use crate::sink::{
    ColumnTypes,
    files::append::{create_dir, files_below, replace},
    ownership::owner::read,
};

const COLUMNS: &str = "columns";

/// One file per version and one for their [`ColumnTypes`], next to the committed offsets.
#[derive(Clone, Debug)]
pub struct Catalog(PathBuf);

impl Catalog {
    /// The catalog in the directory of committed offsets.
    pub fn new(sinks: &Path) -> Self {
        Self(sinks.to_owned())
    }

    /// Stores the types durably. Call it before extracting anything under `version`.
    pub fn record(&self, version: &RuleVersion) -> anyhow::Result<()> {
        let types = version.rules.item_types();
        self.extend_columns(|columns| columns.add(&types))?;
        let json = serde_json::to_vec(&types)?;
        Ok(replace(&self.path(&version.id), |file| file.write_all(&json))?)
    }

    /// Adopts the column types that were published for the job. Call it before recording a published version.
    pub fn adopt(&self, published: ColumnTypes) -> anyhow::Result<()> {
        self.extend_columns(|columns| columns.merge(published))
    }

    fn extend_columns(&self, extend: impl FnOnce(&mut ColumnTypes)) -> anyhow::Result<()> {
        create_dir(&self.0)?;
        let mut columns = self.columns()?;
        extend(&mut columns);
        let bytes = columns.encode()?;
        Ok(replace(&self.0.join(COLUMNS), |file| file.write_all(&bytes))?)
    }

    pub(crate) fn columns(&self) -> anyhow::Result<ColumnTypes> {
        let path = self.0.join(COLUMNS);
        let read = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return self.columns_of_earlier_release(),
            read => read.map_err(anyhow::Error::new),
        };
        read.and_then(|bytes| ColumnTypes::decode(&bytes))
            .with_context(|| format!("cannot read `{}`", path.display()))
    }

    /// Earlier releases gave every field its plain name. The newest version keeps it.
    fn columns_of_earlier_release(&self) -> anyhow::Result<ColumnTypes> {
        let mut versions = Vec::new();
        for path in files_below(&self.0)? {
            if let Some(version) = version_of(&path) {
                versions.push((fs::metadata(&path)?.modified()?, version.to_owned()));
            }
        }
        versions.sort();
        let mut columns = ColumnTypes::default();
        for (_, version) in versions.iter().rev() {
            columns.add(&self.load(version)?);
        }
        Ok(columns)
    }

    /// The names of the rules in all readable versions.
    pub(crate) fn rules(&self) -> crate::sink::Result<BTreeSet<String>> {
        let mut rules = BTreeSet::new();
        for path in files_below(&self.0)? {
            let types = version_of(&path).and_then(|version| self.load(version).ok()).unwrap_or_default();
            rules.extend(types.into_keys());
        }
        Ok(rules)
    }

    /// Empty for an unknown version.
    pub(crate) fn load(&self, version: &str) -> anyhow::Result<ItemTypes> {
        let path = self.path(version);
        let Some(json) = read(&path)? else { return Ok(ItemTypes::new()) };
        serde_json::from_str(&json).with_context(|| format!("`{}` is damaged", path.display()))
    }

    fn path(&self, version: &str) -> PathBuf {
        self.0.join(format!("rules-{version}.json"))
    }
}

fn version_of(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()?.strip_circumfix("rules-", ".json")
}
