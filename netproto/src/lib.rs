//! The protocols of a cluster: [`peer`] is the node-to-node transport, and [`wire`] is the public API. The HTTP client for
//! crawled sites is the crate in `fetch`.

pub mod admission;
pub mod backoff;
pub mod deadline;
pub mod peer;
pub mod wire;
