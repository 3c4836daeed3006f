//! The password of a database: from its address, else from a variable, else from the file that a second variable names.

use anyhow::Context as _;
use dolomedes_options::document::read_text;

const MAX_FILE_BYTES: u64 = 4 << 10;

/// The names of the two variables.
pub(super) struct Password {
    pub plain: &'static str,
    pub file: &'static str,
}

fn value(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Password {
    /// The variable that supplies it, if any. `given` is the one in the address.
    pub(super) fn variable(&self, given: Option<&str>) -> Option<&'static str> {
        [self.plain, self.file].into_iter().find(|name| given.is_none() && value(name).is_some())
    }

    /// Call it for each connection, so that a password file can be rotated.
    pub(super) fn read(&self, given: Option<&str>) -> anyhow::Result<String> {
        if let Some(password) = given.map(str::to_owned).or_else(|| value(self.plain)) {
            return Ok(password);
        }
        let Some(path) = value(self.file) else { return Ok(String::new()) };
        let text = read_text(path.as_ref(), MAX_FILE_BYTES)
            .with_context(|| format!("{}: cannot read `{path}`", self.file))?;
        Ok(text.trim().to_owned())
    }
}
