//! Static host-to-address mappings, which take precedence over DNS. Pure.

use std::collections::HashMap;
use std::net::IpAddr;

/// A table of names and `*.` wildcards. The addresses are subject to the guard like all others.
#[derive(Clone, Debug, Default)]
pub struct StaticNames {
    exact: HashMap<String, Vec<IpAddr>>,
    /// Wildcards, keyed by the part after `*.`.
    below: HashMap<String, Vec<IpAddr>>,
}

impl StaticNames {
    /// Adds an address for `name`. A name that starts with `*.` matches all subdomains.
    pub fn insert(&mut self, name: &str, address: IpAddr) {
        let (table, name) = match name.strip_prefix("*.") {
            Some(rest) => (&mut self.below, rest),
            None => (&mut self.exact, name),
        };
        table.entry(normal(name).into_owned()).or_default().push(address);
    }

    /// The addresses of the exact match for `name`, or else of the longest matching wildcard.
    pub fn get(&self, name: &str) -> Option<&[IpAddr]> {
        if self.exact.is_empty() && self.below.is_empty() {
            return None;
        }
        let name = normal(name);
        if let Some(addresses) = self.exact.get(&*name) {
            return Some(addresses);
        }
        let mut rest = &*name;
        while let Some((_, parent)) = rest.split_once('.') {
            if let Some(addresses) = self.below.get(parent) {
                return Some(addresses);
            }
            rest = parent;
        }
        None
    }
}

fn normal(name: &str) -> std::borrow::Cow<'_, str> {
    let name = name.trim_suffix('.');
    if name.bytes().any(|b| b.is_ascii_uppercase()) { name.to_ascii_lowercase().into() } else { name.into() }
}
