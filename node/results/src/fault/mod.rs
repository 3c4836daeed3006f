//! Why a result lacks something, and what the user can do about it. Cores.

pub mod cause;
pub mod error_code;
pub mod omission;
pub mod shortfall;
