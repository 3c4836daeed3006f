//! The network protocols. [`fetch`] is the HTTP client for crawled sites, [`peer`] is the node-to-node transport, and
//! [`wire`] is the cluster's public API. Queues, storage and crawl policy (which URL to fetch, how often, and whether
//! it is allowed) belong to other crates.

pub mod backoff;
pub mod deadline;
pub mod fetch;
pub mod peer;
pub mod wire;
