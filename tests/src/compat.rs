//! Deprecated names that released programs may use. Each submodule is re-exported by the module that had its names.

use crate::{cluster::Cluster, process::Finished};

impl Cluster {
    /// The former name of [`Self::diagnostics`].
    #[deprecated(note = "renamed to `diagnostics`")]
    pub fn stories(&mut self) -> String {
        self.diagnostics()
    }
}

impl Finished {
    /// The former name of [`Self::diagnostics`].
    #[deprecated(note = "renamed to `diagnostics`")]
    pub fn story(&self) -> String {
        self.diagnostics()
    }
}

pub(crate) mod cluster {
    use std::time::Duration;

    use crate::cluster::TIMEOUT;

    /// The former name of [`TIMEOUT`].
    #[deprecated(note = "renamed to `TIMEOUT`")]
    pub const PATIENCE: Duration = TIMEOUT;
}

pub(crate) mod zoo {
    use crate::site::zoo::{Fixture, fixtures};

    /// The former name of [`fixtures`].
    #[deprecated(note = "renamed to `fixtures`")]
    pub fn exhibits() -> impl Iterator<Item = &'static Fixture> {
        fixtures()
    }

    /// The former name of [`Fixture`].
    #[deprecated(note = "renamed to `Fixture`")]
    pub type Exhibit = Fixture;
}
