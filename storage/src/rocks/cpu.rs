//! Checks that the processor has the instructions that RocksDB was compiled to use. It has no check of its own.

use crate::error::{Error, Result};

/// The variable in which `.cargo/config.toml` enables them.
const VARIABLE: &str = "CXXFLAGS_x86_64_unknown_linux_gnu";
const FLAGS: Option<&str> = option_env!("CXXFLAGS_x86_64_unknown_linux_gnu");

pub(super) fn check() -> Result<()> {
    #[cfg(target_arch = "x86_64")]
    let features = [
        ("-msse4.2", "SSE4.2", is_x86_feature_detected!("sse4.2")),
        ("-mpclmul", "PCLMULQDQ", is_x86_feature_detected!("pclmulqdq")),
    ];
    #[cfg(not(target_arch = "x86_64"))]
    let features = [];
    require(FLAGS.unwrap_or_default(), &features)
}

/// Each feature has its compiler flag, its name, and whether the processor has it.
fn require(flags: &str, features: &[(&str, &str, bool)]) -> Result<()> {
    match features.iter().find(|(flag, _, present)| !present && flags.contains(flag)) {
        None => Ok(()),
        Some((_, name, _)) => Err(Error::Engine(format!(
            "this build needs a processor with {name}; give a virtual machine the host's CPU model, or build with \
             {VARIABLE} set to an empty value"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_feature_that_the_build_uses_is_an_error() {
        let features = [("-msse4.2", "SSE4.2", true), ("-mpclmul", "PCLMULQDQ", false)];
        assert!(require("", &features).is_ok() && require("-msse4.2", &features).is_ok());
        assert!(require("-msse4.2 -mpclmul", &features).unwrap_err().to_string().contains("PCLMULQDQ"));
    }
}
