//! Option values that must not be shown.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::redact;

/// PEM text with a private key, which `Debug` does not show.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretPem(String);

impl SecretPem {
    /// The text, with the key.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Replaces the text, for display.
    pub fn redact(&mut self) {
        self.0 = redact::MASK.to_owned();
    }
}

impl From<String> for SecretPem {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for SecretPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(redact::MASK)
    }
}
