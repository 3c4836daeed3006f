//! Multi-node groups in one process, with in-memory engines and a network that can be partitioned.

mod changes;
mod discard;
mod duplicates;
mod elections;
mod idle;
mod nodes;
