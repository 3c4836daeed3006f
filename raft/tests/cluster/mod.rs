//! Multi-node groups in one process, with in-memory engines and a network that can be partitioned. Most run on one thread
//! with a paused clock, so a busy machine causes no election.

mod changes;
mod contact;
mod discard;
mod duplicates;
mod elections;
mod nodes;
mod reads;
mod recovery;
