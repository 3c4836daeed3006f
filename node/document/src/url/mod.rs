//! URL handling: canonical form, fingerprint, host key and scope. Pure.

pub mod action;
pub mod canonical;
pub mod fingerprint;
pub mod host_key;
pub mod pattern;
pub mod route;
pub mod scope;

pub use canonical::{CanonicalError, CanonicalRules, canonicalize};
pub use dolomedes_url::{AsWritten, parse_as_written_with};
pub use fingerprint::fingerprint;
pub use host_key::{host_key, registrable_domain};
pub use scope::{OutReason, Scope, ScopeError, ScopeKind, Verdict};
