//! What the log stores and the state machine applies: any command, released or later.

use super::{ClientId, Command, Extension};

/// [`Command`] is frozen, so callers pass an [`Extension`] to `submit` in a carrier. From there on it is one of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Any command but [`Command::Once`].
    Plain(Command),
    /// A command added after cluster version 2.
    Extension(Extension),
    /// An idempotent request; see [`Command::Once`].
    Once {
        /// The client.
        client: ClientId,
        /// The request's number.
        sequence: u64,
        /// Never another idempotent request.
        operation: Box<Operation>,
    },
}

impl Operation {
    /// The operation inside an idempotent request, or this one.
    pub fn inner(&self) -> &Self {
        match self {
            Self::Once { operation, .. } => operation,
            operation => operation,
        }
    }
}

impl From<Command> for Operation {
    fn from(command: Command) -> Self {
        if let Some(extension) = Extension::of(&command) {
            return Self::Extension(extension);
        }
        let Command::Once { client, sequence, command } = command else { return Self::Plain(command) };
        let operation = match Extension::of(&command) {
            Some(extension) => Self::Extension(extension),
            // The state machine refuses a tick here, as it would a nested request. That bounds the depth of decoding.
            None if matches!(*command, Command::Once { .. }) => Self::Plain(Command::Tick),
            None => Self::Plain(*command),
        };
        Self::Once { client, sequence, operation: Box::new(operation) }
    }
}

impl From<Operation> for Command {
    fn from(operation: Operation) -> Self {
        match operation {
            Operation::Plain(command) => command,
            Operation::Extension(extension) => extension.encode().into_carrier(),
            Operation::Once { client, sequence, operation } => {
                Self::Once { client, sequence, command: Box::new((*operation).into()) }
            }
        }
    }
}
