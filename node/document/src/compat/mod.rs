//! Deprecated names, and code that is kept only for released programs.

mod host_traps;

use url::Url;

pub use self::host_traps::HostTraps;
use crate::{
    trap::SuspectedTrap,
    url::{Scope, Verdict},
};

/// The former name of [`SuspectedTrap`].
#[deprecated(note = "renamed to `SuspectedTrap`")]
pub type Suspicion = SuspectedTrap;

impl Scope {
    /// The former name of [`Self::check`].
    #[deprecated(note = "renamed to `check`")]
    pub fn judge(&self, url: &Url) -> Verdict {
        self.check(url)
    }
}
