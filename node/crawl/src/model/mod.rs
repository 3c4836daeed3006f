//! The types that the scheduler, the stages and the wiring share. Cores.

pub(crate) mod answer;
pub(crate) mod bottleneck;
pub(crate) mod challenge;
pub(crate) mod diagnostics;
pub(crate) mod evidence;
pub(crate) mod exchange_times;
pub(crate) mod job;
pub(crate) mod known;
pub(crate) mod large_body;
pub(crate) mod legacy;
pub(crate) mod memory;
pub(crate) mod overload;
pub(crate) mod preferences;
pub(crate) mod revisit;
pub(crate) mod sign_in;
pub(crate) mod task;
pub(crate) mod twins;
pub(crate) mod validators;

pub(crate) use dolomedes_recrawl::contents;
pub(crate) use dolomedes_results::fault::{cause, error_code, omission, shortfall};
