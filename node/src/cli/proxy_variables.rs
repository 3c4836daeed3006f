//! Warns about proxy variables in the environment that have no effect on a crawl.

use dolomedes_crawl::middleware::spec::proxies;
use dolomedes_options::{
    NetworkOptions,
    proxy::{VARIABLES, variable},
};
use dolomedes_telemetry::notice;

pub(super) fn warn(network: &NetworkOptions) {
    let is_set = |name: &&str| variable(name).is_some();
    if network.proxy.is_some() || proxies(&network.middleware).is_ok_and(|pool| !pool.is_empty()) {
        if let Some(name) = ["no_proxy", "NO_PROXY"].into_iter().find(is_set) {
            notice!("warning: {name} is ignored; no site is exempt from the proxy");
        }
    } else if let Some(name) = VARIABLES.into_iter().find(is_set) {
        notice!("warning: {name} is ignored, so sites are requested directly; pass --proxy env to use it");
    }
}
