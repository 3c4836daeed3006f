//! Progress output that tolerates a closed stderr.

use std::{fmt::Display, io::Write as _};

/// Writes a line to stderr. Unlike `eprintln!`, it does not panic on a closed pipe, so cleanup can continue.
pub fn say(text: impl Display) {
    let _ = writeln!(std::io::stderr(), "{text}");
}
