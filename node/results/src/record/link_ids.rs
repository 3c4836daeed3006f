//! A compact list of link targets, from which a report learns the pages that have a broken link.

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

/// Six bytes in Base64.
const ID_CHARS: usize = 8;

/// The last six bytes of each target's `trace_id`.
#[derive(Default, Serialize, Deserialize)]
pub struct LinkIds(String);

impl LinkIds {
    /// The id of the page with this `trace_id`.
    pub fn id_of(trace_id: &str) -> Option<String> {
        let mut list = Self::default();
        list.push(u128::from_str_radix(trace_id, 16).ok()?);
        Some(list.0)
    }

    /// Adds the target with this fingerprint.
    pub fn push(&mut self, fingerprint: u128) {
        BASE64URL_NOPAD.encode_append(&fingerprint.to_be_bytes()[10..], &mut self.0);
    }

    /// The ids.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.0.len()).step_by(ID_CHARS).filter_map(|at| self.0.get(at..at + ID_CHARS))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
