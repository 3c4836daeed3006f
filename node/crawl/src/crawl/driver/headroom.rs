//! Measures whether this machine has room for more requests.

use std::sync::LazyLock;

use dolomedes_fetch::{AddressLimit, spare_requests};
use dolomedes_storage::rocks::memory_limit;
use dolomedes_telemetry::metrics::process::resident_bytes;

use super::bottleneck::Usage;
use crate::{model::bottleneck::Bottleneck, schedule::concurrency::Headroom};

/// The share of all cores from which further requests would only wait for one.
const FULL_CPU: f64 = 0.85;
/// The shares of the memory of the machine or cgroup at which concurrency stops growing, and at which it falls.
const FULL_MEMORY: f64 = 0.5;
const EXCESS_MEMORY: f64 = 0.7;

static MEMORY_LIMIT: LazyLock<Option<u64>> = LazyLock::new(memory_limit);

pub(super) fn measure(usage: &Usage, addresses: &AddressLimit) -> Headroom {
    let memory = resident_bytes().zip(*MEMORY_LIMIT).map_or(0.0, |(used, limit)| used as f64 / limit as f64);
    if memory >= EXCESS_MEMORY {
        return Headroom::Exceeded(Bottleneck::Memory);
    }
    let load = addresses.load();
    if 3 * load.waiting > load.requests {
        return Headroom::Exceeded(Bottleneck::Address);
    }
    // Pages hold their slots longer for a later stage than for their sites.
    if let Some(stage) = usage.of_visits.filter(|cause| *cause != Bottleneck::Site) {
        return Headroom::Exceeded(stage);
    }

    if memory >= FULL_MEMORY {
        return Headroom::Full(Bottleneck::Memory);
    }
    if usage.cpu >= FULL_CPU {
        return Headroom::Full(Bottleneck::Cpu);
    }
    if 4 * load.at_full > 3 * load.requests {
        return Headroom::Full(Bottleneck::Address);
    }
    Headroom::Sockets(spare_requests())
}
