//! What a grant says about a URL's earlier visits.

use bytes::Bytes;
use dolomedes_raft::command::rounds::Recurring;

use super::{legacy::LegacyRevisit, validators::HostTrust};

/// What the frontier says about a URL beside its task.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revisit {
    pub granted: Recurring,
    pub legacy: Option<LegacyRevisit>,
    /// The URL as it was written, if that is not its canonical form.
    pub written: Option<url::Url>,
    /// What a rule has added to the request.
    pub request: Option<std::sync::Arc<dolomedes_rules::Request>>,
    /// The host's politeness delay, for a visit that takes several requests.
    pub pause_ms: u64,
    pub trust: HostTrust,
    pub briefing: super::evidence::Briefing,
}

impl Revisit {
    /// `None` for a plain task.
    pub(crate) fn from_payload(payload: &Bytes) -> Option<Self> {
        let granted = Recurring::of(payload);
        let legacy =
            LegacyRevisit::from_payload(granted.as_ref().map_or(payload, |granted| &granted.payload));
        (granted.is_some() || legacy.is_some()).then(|| Self {
            granted: granted.unwrap_or_default(),
            legacy,
            ..Self::default()
        })
    }

    /// Whether a release that kept no memory made the last visit.
    pub(crate) fn has_no_history(&self) -> bool {
        self.granted.scheduled && self.granted.fingerprint.is_none() && self.legacy.is_none()
    }
}
