//! `--extract` is short for a rule file, so everything that works with rules works with it.

use anyhow::{anyhow, ensure};
use dolomedes_rules::Extract;

use crate::JobOptions;

impl JobOptions {
    /// Replaces `extract` by the `rules_text` that it stands for.
    pub fn expand_extract(&mut self) -> anyhow::Result<()> {
        let Some(name) = self.extract.take() else { return Ok(()) };
        let extract = Extract::parse(&name).map_err(|cause| anyhow!("--extract: {cause}"))?;
        ensure!(
            self.rules.is_none() && self.rules_text.is_none(),
            "--extract cannot be combined with --rules; write `extract: {name}` into a rule of that file"
        );
        self.rules_text = Some(extract.rule_file());
        Ok(())
    }
}
