//! Pure checkers that decide whether a correct cluster could have produced the histories that its clients recorded. An
//! unanswered operation may or may not have taken effect. Each checker is tested with the violations it must detect.

pub mod locks;
pub mod queue;
pub mod register;
pub mod watch;

/// Microseconds since the start of the history, on one clock shared by all clients.
pub type Micros = u64;

/// The interval between an operation's invocation and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The time of the invocation.
    pub asked: Micros,
    /// The time of the response or timeout.
    pub ended: Micros,
}
