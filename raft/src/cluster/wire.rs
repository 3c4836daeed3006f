//! Encodes node-to-node messages outside Raft: heartbeats, group states, membership steps and forwarded requests.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};
use prost::Message as _;

use super::{
    address_book::Entries,
    forwarded::{self, ForwardedRequest, ForwardedResponse},
    plan::{GroupState, Step},
    secret::Secret,
    summary::Summary,
    upgrade::MemberVersions,
    vacancies::Offers,
};
use crate::{command::Incarnation, group::SubmitError};

/// The first byte of these messages. Raft messages start with a different version byte.
pub(super) const TAG: u8 = 0xD0;
const VERSION: u8 = 1;

/// A request to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeRequest {
    /// A node heartbeat.
    Heartbeat {
        /// The sender's advertised address.
        address: String,
        /// Its release.
        version: String,
        /// The sender's incarnation.
        life: Incarnation,
        /// Its free slots.
        offers: Offers,
    },
    /// Asks for the state of the groups that the receiver leads.
    GroupStates,
    /// Executes a step on the leader of its group.
    Execute(Step),
    /// A forwarded request for a group that the receiver leads.
    Group {
        /// The group.
        group: u32,
        /// The request.
        request: ForwardedRequest,
    },
    /// The secret that the members of group 0 share.
    Secret,
    /// The receiver has lost acknowledged entries and must stop.
    Outdated,
    /// Requests the cluster version that each member supports.
    Versions,
    /// The sender's address book, in exchange for the receiver's.
    Addresses(Entries),
    /// For the [arbiter](super::arbiter).
    Arbiter(Bytes),
}

/// A node's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeResponse {
    /// The reply to a heartbeat. Only the leader of group 0 fills in the fields after `leader`.
    Known {
        /// The leader of group 0.
        leader: Option<u64>,
        /// The address of each member.
        nodes: BTreeMap<u64, String>,
        /// The leader of each group.
        leaders: BTreeMap<u32, u64>,
        /// The groups that do not include the receiver.
        outside: BTreeSet<u32>,
        /// Whether the receiver is draining.
        draining: bool,
        /// Only from the leader of group 0.
        summary: Option<Summary>,
    },
    /// The groups that the receiver leads.
    GroupStates(BTreeMap<u32, GroupState>),
    /// The request was executed.
    Executed,
    /// The secret.
    Secret(Secret),
    /// The result of a forwarded request.
    Group(Result<ForwardedResponse, SubmitError>),
    /// To [`NodeRequest::Versions`].
    Versions(MemberVersions),
    /// To [`NodeRequest::Addresses`].
    Addresses(Entries),
    /// To [`NodeRequest::Arbiter`]; `None` if the receiver is not the arbiter.
    Arbiter(Option<Bytes>),
}

pub(super) fn encode_request(ask: &NodeRequest) -> Bytes {
    let mut to = Encoder::versioned(TAG);
    to.u8(VERSION);
    match ask {
        NodeRequest::Heartbeat { address, version, life, offers } => to
            .u8(10)
            .str(address)
            .str(version)
            .uint(life.starts)
            .uint(life.mark)
            .bytes(&offers.encode_to_vec()),
        NodeRequest::GroupStates => to.u8(2),
        NodeRequest::Execute(step) => {
            to.u8(3);
            put_step(&mut to, step);
            &mut to
        }
        NodeRequest::Group { group, request } => {
            to.u8(4).uint((*group).into());
            forwarded::put_request(&mut to, request);
            &mut to
        }
        NodeRequest::Secret => to.u8(5),
        NodeRequest::Outdated => to.u8(6),
        NodeRequest::Versions => to.u8(7),
        NodeRequest::Addresses(entries) => to.u8(8).bytes(&entries.encode_to_vec()),
        NodeRequest::Arbiter(request) => to.u8(9).bytes(request),
    };
    to.finish().into()
}

pub(super) fn decode_request(bytes: &[u8]) -> Result<NodeRequest, DecodeError> {
    let mut from = begin("a node request", bytes)?;
    let ask = match from.u8()? {
        kind @ (1 | 10) => NodeRequest::Heartbeat {
            address: from.str()?.to_owned(),
            version: from.str()?.to_owned(),
            life: Incarnation { starts: from.uint()?, mark: from.uint()? },
            offers: match kind {
                1 => Offers::default(),
                _ => Offers::decode(from.bytes()?).map_err(|_| from.error("malformed offers"))?,
            },
        },
        2 => NodeRequest::GroupStates,
        3 => NodeRequest::Execute(step(&mut from)?),
        4 => NodeRequest::Group { group: from.uint32()?, request: forwarded::request(&mut from)? },
        5 => NodeRequest::Secret,
        6 => NodeRequest::Outdated,
        7 => NodeRequest::Versions,
        8 => NodeRequest::Addresses(entries(&mut from)?),
        9 => NodeRequest::Arbiter(Bytes::copy_from_slice(from.bytes()?)),
        _ => return Err(from.error("unknown request type")),
    };
    from.finish()?;
    Ok(ask)
}

pub(super) fn encode_response(answer: &NodeResponse) -> Bytes {
    let mut to = Encoder::versioned(TAG);
    to.u8(VERSION);
    match answer {
        NodeResponse::Known { leader, nodes, leaders, outside, draining, summary } => {
            match summary {
                None => to.u8(1),
                Some(summary) => to.u8(9).bytes(&summary.encode_to_vec()),
            };
            to.option(*leader, |to, leader| {
                to.uint(leader);
            });
            let nodes: Vec<(&u64, &String)> = nodes.iter().collect();
            to.list(&nodes, |to, (node, address)| {
                to.uint(**node).str(address);
            });
            let leaders: Vec<(&u32, &u64)> = leaders.iter().collect();
            to.list(&leaders, |to, (group, leader)| {
                to.uint((**group).into()).uint(**leader);
            });
            let outside: Vec<u32> = outside.iter().copied().collect();
            to.list(&outside, |to, group| {
                to.uint((*group).into());
            });
            to.bool(*draining);
        }
        NodeResponse::GroupStates(groups) => {
            to.u8(2);
            let groups: Vec<(&u32, &GroupState)> = groups.iter().collect();
            to.list(&groups, |to, (group, state)| {
                to.uint((**group).into());
                put_state(to, state);
            });
        }
        NodeResponse::Executed => {
            to.u8(3);
        }
        NodeResponse::Group(response) => {
            to.u8(4);
            forwarded::put_response(&mut to, response);
        }
        NodeResponse::Secret(secret) => {
            to.u8(5).bytes(&secret.0);
        }
        NodeResponse::Versions(members) => {
            to.u8(6).bytes(&members.encode_to_vec());
        }
        NodeResponse::Arbiter(reply) => {
            to.u8(8).option(reply.as_ref(), |to, reply| _ = to.bytes(reply));
        }
        NodeResponse::Addresses(entries) => {
            to.u8(7).bytes(&entries.encode_to_vec());
        }
    }
    to.finish().into()
}

pub(super) fn decode_response(bytes: &[u8]) -> Result<NodeResponse, DecodeError> {
    let mut from = begin("a node response", bytes)?;
    let answer = match from.u8()? {
        kind @ (1 | 9) => {
            let mut summary = None;
            if kind == 9 {
                summary = Some(Summary::decode(from.bytes()?).map_err(|_| from.error("malformed summary"))?);
            }
            let leader = from.option(|from| from.uint())?;
            let nodes = from.list(|from| Ok((from.uint()?, from.str()?.to_owned())))?;
            let leaders = from.list(|from| Ok((from.uint32()?, from.uint()?)))?;
            NodeResponse::Known {
                leader,
                nodes: nodes.into_iter().collect(),
                leaders: leaders.into_iter().collect(),
                outside: from.list(|from| from.uint32())?.into_iter().collect(),
                draining: from.bool()?,
                summary,
            }
        }
        2 => {
            let groups = from.list(|from| Ok((from.uint32()?, state(from)?)))?;
            NodeResponse::GroupStates(groups.into_iter().collect())
        }
        3 => NodeResponse::Executed,
        4 => NodeResponse::Group(forwarded::response(&mut from)?),
        5 => NodeResponse::Secret(Secret(Bytes::copy_from_slice(from.bytes()?))),
        6 => NodeResponse::Versions(
            MemberVersions::decode(from.bytes()?).map_err(|_| from.error("malformed member versions"))?,
        ),
        7 => NodeResponse::Addresses(entries(&mut from)?),
        8 => NodeResponse::Arbiter(from.option(Decoder::bytes)?.map(Bytes::copy_from_slice)),
        _ => return Err(from.error("unknown response type")),
    };
    from.finish()?;
    Ok(answer)
}

fn begin<'a>(what: &'static str, bytes: &'a [u8]) -> Result<Decoder<'a>, DecodeError> {
    let mut from = Decoder::new(what, bytes);
    if from.u8()? != TAG || from.u8()? != VERSION {
        return Err(from.error("unknown message type or version"));
    }
    Ok(from)
}

fn entries(from: &mut Decoder<'_>) -> Result<Entries, DecodeError> {
    Entries::decode(from.bytes()?).map_err(|_| from.error("malformed address book"))
}

fn put_nodes(to: &mut Encoder, nodes: &BTreeSet<u64>) {
    let nodes: Vec<u64> = nodes.iter().copied().collect();
    to.list(&nodes, |to, node| {
        to.uint(*node);
    });
}

fn nodes(from: &mut Decoder<'_>) -> Result<BTreeSet<u64>, DecodeError> {
    Ok(from.list(|from| from.uint())?.into_iter().collect())
}

fn put_state(to: &mut Encoder, state: &GroupState) {
    put_nodes(to, &state.voters);
    put_nodes(to, &state.learners);
    to.bool(state.joint).bool(state.changing);
    to.option(state.leader, |to, leader| {
        to.uint(leader);
    });
    let behind: Vec<(u64, u64)> = state.behind.iter().map(|(node, behind)| (*node, *behind)).collect();
    to.list(&behind, |to, (node, behind)| {
        to.uint(*node).uint(*behind);
    });
    let silent: Vec<(u64, u64)> = state.silent_ms.iter().map(|(node, silent)| (*node, *silent)).collect();
    to.list(&silent, |to, (node, silent)| {
        to.uint(*node).uint(*silent);
    });
    to.uint(state.term).uint(state.last).uint(state.applied);
}

fn state(from: &mut Decoder<'_>) -> Result<GroupState, DecodeError> {
    Ok(GroupState {
        voters: nodes(from)?,
        learners: nodes(from)?,
        joint: from.bool()?,
        changing: from.bool()?,
        leader: from.option(|from| from.uint())?,
        behind: from.list(|from| Ok((from.uint()?, from.uint()?)))?.into_iter().collect(),
        silent_ms: from.list(|from| Ok((from.uint()?, from.uint()?)))?.into_iter().collect(),
        term: from.uint()?,
        last: from.uint()?,
        applied: from.uint()?,
    })
}

fn put_step(to: &mut Encoder, step: &Step) {
    match step {
        Step::FinishChange { group } => {
            to.u8(1).uint((*group).into());
        }
        Step::AddLearner { group, node } => {
            to.u8(2).uint((*group).into()).uint(*node);
        }
        Step::ChangeVoters { group, voters } => {
            to.u8(3).uint((*group).into());
            put_nodes(to, voters);
        }
        Step::RemoveLearner { group, node } => {
            to.u8(4).uint((*group).into()).uint(*node);
        }
        Step::MoveLeader { group, to: node } => {
            to.u8(5).uint((*group).into()).uint(*node);
        }
    }
}

fn step(from: &mut Decoder<'_>) -> Result<Step, DecodeError> {
    let kind = from.u8()?;
    let group = from.uint32()?;
    Ok(match kind {
        1 => Step::FinishChange { group },
        2 => Step::AddLearner { group, node: from.uint()? },
        3 => Step::ChangeVoters { group, voters: nodes(from)? },
        4 => Step::RemoveLearner { group, node: from.uint()? },
        5 => Step::MoveLeader { group, to: from.uint()? },
        _ => return Err(from.error("unknown membership step")),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{super::address_book::Entry, *};

    fn set() -> impl Strategy<Value = BTreeSet<u64>> {
        prop::collection::btree_set(any::<u64>(), 0..6)
    }

    fn a_step() -> impl Strategy<Value = Step> {
        (any::<u32>(), any::<u64>(), set(), 0..5).prop_map(|(group, node, voters, kind)| match kind {
            0 => Step::FinishChange { group },
            1 => Step::AddLearner { group, node },
            2 => Step::ChangeVoters { group, voters },
            3 => Step::RemoveLearner { group, node },
            _ => Step::MoveLeader { group, to: node },
        })
    }

    fn a_state() -> impl Strategy<Value = GroupState> {
        let map = || prop::collection::btree_map(any::<u64>(), any::<u64>(), 0..6);
        (set(), set(), any::<(bool, bool)>(), any::<Option<u64>>(), map(), map(), any::<(u64, u64, u64)>())
            .prop_map(
                |(voters, learners, (joint, changing), leader, behind, silent_ms, (term, last, applied))| {
                    GroupState {
                        voters,
                        learners,
                        joint,
                        changing,
                        leader,
                        behind,
                        silent_ms,
                        term,
                        last,
                        applied,
                    }
                },
            )
    }

    proptest! {
        #[test]
        fn requests_and_responses_round_trip(
            step in a_step(),
            groups in prop::collection::btree_map(any::<u32>(), a_state(), 0..4),
            leader in any::<Option<u64>>(),
            nodes in prop::collection::btree_map(any::<u64>(), ".*", 0..5),
            leaders in prop::collection::btree_map(any::<u32>(), any::<u64>(), 0..5),
        ) {
            let heartbeat = NodeRequest::Heartbeat { address: "a:1".to_owned(), version: "1.2.3".to_owned(), life: Incarnation { starts: 7, mark: u64::MAX }, offers: Offers { list: Vec::from_iter(leader.map(|_| Default::default())) } };
            let entry = |(node, address): (&u64, &String)| (*node, Entry { address: address.clone(), starts: *node, committed: true });
            let book = Entries { by_node: nodes.iter().map(entry).collect(), highest: 9 };
            for ask in [heartbeat, NodeRequest::Addresses(book.clone()), NodeRequest::GroupStates, NodeRequest::Execute(step), NodeRequest::Secret, NodeRequest::Outdated, NodeRequest::Versions] {
                prop_assert_eq!(&decode_request(&encode_request(&ask)).unwrap(), &ask);
            }
            let secret = NodeResponse::Secret(Secret(Bytes::from_static(b"key")));
            let by_node = leaders.iter().map(|(version, node)| (*node, *version)).collect();
            let versions = NodeResponse::Versions(MemberVersions { by_node });
            let outside = leaders.keys().copied().skip(1).collect();
            let known = NodeResponse::Known { leader, nodes, leaders, outside, draining: leader.is_some(), summary: leader.map(|_| Summary::default()) };
            for answer in [known, NodeResponse::GroupStates(groups), NodeResponse::Executed, secret, versions, NodeResponse::Addresses(book)] {
                prop_assert_eq!(&decode_response(&encode_response(&answer)).unwrap(), &answer);
            }
        }

        #[test]
        fn garbage_is_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if !bytes.starts_with(&[TAG, VERSION]) {
                prop_assert!(decode_request(&bytes).is_err() && decode_response(&bytes).is_err());
            }
            // Behind the header, a few random bytes are a message. With more bytes after it, it is none.
            let tagged = [&[TAG, VERSION][..], &bytes].concat();
            let longer = [&tagged[..], &[0]].concat();
            prop_assert!(decode_request(&tagged).is_err() || decode_request(&longer).is_err());
            prop_assert!(decode_response(&tagged).is_err() || decode_response(&longer).is_err());
        }
    }
}
