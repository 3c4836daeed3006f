//! What a node does for its clients, whichever protocol they speak: it authorizes, submits, reads, watches and waits. A
//! protocol only translates requests, replies and [`Error`].

mod error;
mod feed;
mod group;
mod roles;
pub mod streams;
mod tokens;
mod wakes;
mod watch;

pub use self::roles::Role;
pub(crate) use self::{
    error::Error,
    feed::{Feeds, LockEvent},
    group::{LEADER_TIMEOUT, Operation, deposed, read, read_replica, submit},
    tokens::Tokens,
    wakes::Wakes,
    watch::{Changes, Watch},
};
