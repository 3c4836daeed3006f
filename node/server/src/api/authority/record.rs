//! The replicated record of the cluster's CAs, and what each phase of a rotation requires of a node. A core.

use dolomedes_netproto::wire::v1::CaPhase;
use dolomedes_raft::command::LogTime;
use prost::Message as _;

/// The CAs that are remembered, including the current one. Each adds about 1 kB to a TLS handshake.
pub(super) const MAX_GENERATIONS: usize = 16;
const FORMAT: u8 = 1;

/// One CA.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Generation {
    /// PEM.
    #[prost(string, tag = "1")]
    pub(super) certificate: String,
    /// The certificate with which its predecessor cross-signed it, PEM.
    #[prost(string, tag = "2")]
    pub(super) endorsement: String,
    /// The log time after which new tokens pin it.
    #[prost(uint64, tag = "3")]
    pub(super) since: LogTime,
}

/// The cluster's CAs and the state of a rotation. It holds no secret.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Record {
    /// Oldest first.
    #[prost(message, repeated, tag = "1")]
    former: Vec<Generation>,
    /// The CA that every node can prove its identity with, so that tokens can pin it.
    #[prost(message, required, tag = "2")]
    pub(super) current: Generation,
    /// Its successor, in the phases Trust and Switch.
    #[prost(message, optional, tag = "3")]
    pub(super) next: Option<Generation>,
    #[prost(enumeration = "CaPhase", tag = "4")]
    phase: i32,
    /// The rotation stays in the phase Trust.
    #[prost(bool, tag = "5")]
    pub(super) paused: bool,
    /// The nodes that may fetch the newest CA's key during its rotation.
    #[prost(uint64, repeated, tag = "6")]
    pub(super) key_holders: Vec<u64>,
}

impl Record {
    /// The record of a cluster that has never rotated its CA.
    pub(super) fn first(certificate: String) -> Self {
        Self { current: Generation { certificate, ..Generation::default() }, ..Self::default() }
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        [&[FORMAT][..], &self.encode_to_vec()].concat()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
        match bytes.split_first() {
            Some((&FORMAT, rest)) => {
                Self::decode(rest).map_err(|error| format!("the CA record is damaged: {error}"))
            }
            _ => Err("the CA record has an unknown format; upgrade this node".to_owned()),
        }
    }

    /// Starts a rotation, or starts its first phase again with another CA.
    pub(super) fn begin(&mut self, certificate: String, endorsement: String) {
        self.next = Some(Generation { certificate, endorsement, since: 0 });
        self.set_phase(CaPhase::Trust);
        self.key_holders.clear();
    }

    /// Enters the next phase. Every node must have completed this one.
    pub(super) fn advance(&mut self, now: LogTime) {
        match self.phase() {
            CaPhase::Trust => self.set_phase(CaPhase::Switch),
            CaPhase::Switch => {
                if let Some(next) = self.next.take() {
                    self.former.push(std::mem::replace(&mut self.current, Generation { since: now, ..next }));
                    self.former.drain(..(self.former.len() + 1).saturating_sub(MAX_GENERATIONS));
                }
                self.set_phase(CaPhase::Retire);
            }
            CaPhase::Retire | CaPhase::Idle => self.set_phase(CaPhase::Idle),
        }
    }

    /// The certificate of the newest CA.
    pub(super) fn newest(&self) -> &str {
        &self.next.as_ref().unwrap_or(&self.current).certificate
    }

    /// The certificates that nodes trust, oldest first.
    pub(super) fn trusted(&self) -> String {
        [&self.current].into_iter().chain(&self.next).map(|ca| ca.certificate.as_str()).collect()
    }

    /// The successor, once nodes present its certificates.
    fn switched_to(&self) -> Option<&Generation> {
        self.next.as_ref().filter(|_| self.phase() == CaPhase::Switch)
    }

    /// The certificate of the CA that signs the nodes' certificates.
    pub(super) fn issuer(&self) -> &str {
        &self.switched_to().unwrap_or(&self.current).certificate
    }

    /// What a node presents after its certificate: the endorsements and then the CAs, each newest first.
    pub(super) fn chain(&self) -> String {
        let all = || self.former.iter().chain([&self.current]).chain(self.switched_to()).rev();
        let endorsements = all().map(|ca| ca.endorsement.as_str());
        endorsements.chain(all().map(|ca| ca.certificate.as_str())).collect()
    }

    /// Whether a token that was created at this time pins a former CA.
    pub(super) fn is_old(&self, made_at: LogTime) -> bool {
        !self.former.is_empty() && made_at <= self.current.since
    }

    /// Whether such a token pins a CA that another rotation would forget.
    pub(super) fn would_strand(&self, made_at: LogTime) -> bool {
        self.former.len() + 1 >= MAX_GENERATIONS && self.former.get(1).is_some_and(|ca| made_at <= ca.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_phase_presents_only_what_the_phase_before_trusts() {
        let mut record = Record::first("A".to_owned());
        record.begin("X".to_owned(), "x".to_owned());
        record.begin("B".to_owned(), "b".to_owned());
        for (phase, trusted, issuer, chain, old) in [
            (CaPhase::Trust, "AB", "A", "A", false),
            (CaPhase::Switch, "AB", "B", "bBA", false),
            (CaPhase::Retire, "B", "B", "bBA", true),
            (CaPhase::Idle, "B", "B", "bBA", true),
        ] {
            record = Record::from_bytes(&record.to_bytes()).unwrap();
            assert_eq!(
                (record.phase(), &*record.trusted(), record.issuer(), &*record.chain(), record.is_old(10)),
                (phase, trusted, issuer, chain, old)
            );
            assert!(!record.is_old(11));
            record.advance(10);
        }
        assert!(Record::from_bytes(&[]).is_err() && Record::from_bytes(&[2]).is_err());
    }

    #[test]
    fn the_oldest_ca_is_forgotten_when_its_tokens_are_reported_as_stranded() {
        let mut record = Record::first("<0>".to_owned());
        for generation in 1..=MAX_GENERATIONS as u64 {
            let stranded = record.would_strand(5);
            assert!(!record.would_strand(15));
            record.begin(format!("<{generation}>"), String::new());
            (0..3).for_each(|_| record.advance(generation * 10));
            assert_eq!(record.chain().contains("<0>"), !stranded, "{generation}");
        }
        assert_eq!(record.chain().matches('<').count(), MAX_GENERATIONS);
    }
}
