//! Lazy walks along the thirteen axes.

use std::borrow::Cow;
use std::collections::HashSet;
use std::iter::{once, successors};
use std::ops::Range;
use std::rc::Rc;

use html5ever::{LocalName, Namespace, ns};

use super::Result;
use super::eval::Evaluator;
use super::tree::{Kind, Node, Tree};

/// Shorter ranges of nodes are scanned instead of searched through the name index.
const MIN_INDEXED_RANGE: usize = 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Axis {
    Ancestor,
    AncestorOrSelf,
    Attribute,
    Child,
    Descendant,
    DescendantOrSelf,
    Following,
    FollowingSibling,
    Namespace,
    Parent,
    Preceding,
    PrecedingSibling,
    Itself,
}

impl Axis {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "ancestor" => Self::Ancestor,
            "ancestor-or-self" => Self::AncestorOrSelf,
            "attribute" => Self::Attribute,
            "child" => Self::Child,
            "descendant" => Self::Descendant,
            "descendant-or-self" => Self::DescendantOrSelf,
            "following" => Self::Following,
            "following-sibling" => Self::FollowingSibling,
            "namespace" => Self::Namespace,
            "parent" => Self::Parent,
            "preceding" => Self::Preceding,
            "preceding-sibling" => Self::PrecedingSibling,
            "self" => Self::Itself,
            _ => return None,
        })
    }

    pub(super) fn is_reverse(self) -> bool {
        matches!(self, Self::Ancestor | Self::AncestorOrSelf | Self::Preceding | Self::PrecedingSibling)
    }

    /// The kind of node that a name or `*` selects.
    pub(super) fn principal_kind(self) -> Kind {
        match self {
            Self::Attribute => Kind::Attribute,
            Self::Namespace => Kind::Namespace,
            _ => Kind::Element,
        }
    }

    /// Drops the origins whose axis is part of another's, which keeps `//dt/following::dd` linear.
    pub(super) fn covering<'a>(self, tree: &Tree, origins: &'a [Node]) -> Cow<'a, [Node]> {
        let nodes = origins.iter().copied();
        match self {
            _ if origins.len() < 2 => origins.into(),
            Self::Following => nodes.min_by_key(|&node| descendants(tree, node).end).into_iter().collect(),
            Self::Preceding => origins[origins.len() - 1..].into(),
            Self::FollowingSibling => one_per_parent(tree, nodes).into(),
            Self::PrecedingSibling => one_per_parent(tree, nodes.rev()).into(),
            Self::Descendant | Self::DescendantOrSelf => {
                let mut covered = 0;
                let outermost = |&node: &Node| {
                    let is_new = node.index >= covered || tree.entry(node).kind.in_tag();
                    covered = covered.max(descendants(tree, node).end);
                    is_new
                };
                nodes.filter(outermost).collect()
            }
            _ => origins.into(),
        }
    }
}

fn one_per_parent(tree: &Tree, nodes: impl Iterator<Item = Node>) -> Vec<Node> {
    let mut parents = HashSet::new();
    nodes.filter(|&node| !tree.entry(node).kind.in_tag() && parents.insert(tree.parent(node))).collect()
}

/// The indexes of a node's descendants and their start tags. The `following` axis starts at the end.
fn descendants(tree: &Tree, node: Node) -> Range<u32> {
    let entry = tree.at(node.index);
    entry.content..if node.declaration == 0 { entry.end } else { entry.content }
}

/// The node at the start of a range, and its following siblings within the range.
fn siblings(tree: &Tree, range: Range<u32>) -> impl Iterator<Item = Node> {
    let within = move |index| (index < range.end).then_some(index);
    successors(within(range.start), move |&index| within(tree.at(index).end)).map(Node::at)
}

/// `None` matches anything.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeTest {
    pub(super) kind: Option<Kind>,
    pub(super) namespace: Option<Namespace>,
    pub(super) local: Option<LocalName>,
}

impl NodeTest {
    #[inline]
    fn matches(&self, tree: &Tree, node: Node) -> bool {
        let entry = tree.entry(node);
        self.local.as_ref().is_none_or(|local| *local == entry.name.local)
            && self.kind.is_none_or(|kind| kind == entry.kind)
            && self
                .namespace
                .as_ref()
                .is_none_or(|uri| if tree.is_html { *uri == ns!() } else { *uri == entry.name.ns })
    }
}

/// Receives a node and returns whether to continue.
type Visitor<'a> = dyn FnMut(Node) -> Result<bool> + 'a;

impl Evaluator {
    /// Visits the nodes that pass `test`, in axis order.
    pub(super) fn walk(
        &self,
        axis: Axis,
        test: &NodeTest,
        origin: Node,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        let (tree, entry) = (&self.tree, self.tree.entry(origin));
        let inside = descendants(tree, origin);
        match axis {
            Axis::Itself => self.offer(once(origin), test, visit),
            Axis::Parent => self.offer(tree.parent(origin), test, visit),
            Axis::Ancestor => self.offer(tree.ancestors_or_self(origin).skip(1), test, visit),
            Axis::AncestorOrSelf => self.offer(tree.ancestors_or_self(origin), test, visit),
            Axis::Attribute | Axis::Namespace if entry.kind != Kind::Element => Ok(()),
            Axis::Attribute => {
                self.charge(tree.start_tag(origin).len() / 4)?;
                self.offer(tree.tag_nodes(origin, Kind::Attribute), test, visit)
            }
            Axis::Namespace => {
                self.charge(
                    tree.ancestors_or_self(origin).map(|node| 1 + 8 * tree.start_tag(node).len()).sum(),
                )?;
                self.offer(tree.namespaces(origin), test, visit)
            }
            Axis::FollowingSibling | Axis::PrecedingSibling if entry.kind.in_tag() => Ok(()),
            Axis::Child => self.children(origin.index, inside, test, visit),
            Axis::FollowingSibling => {
                self.children(entry.parent, entry.end..tree.at(entry.parent).end, test, visit)
            }
            Axis::PrecedingSibling => {
                let range = tree.at(entry.parent).content..origin.index;
                if let Some(found) = self.search(test, Some(entry.parent), &range)? {
                    return self.offer(found.rev(), test, visit);
                }
                let indexes = successors(Some(entry.previous), |&index| Some(tree.at(index).previous));
                self.offer(indexes.take_while(|&index| index != 0).map(Node::at), test, visit)
            }
            Axis::DescendantOrSelf if test.matches(tree, origin) && !visit(origin)? => Ok(()),
            Axis::Descendant | Axis::DescendantOrSelf => self.scan(inside, test, visit),
            Axis::Following => self.scan(inside.end..tree.len(), test, visit),
            Axis::Preceding => {
                let visit = &mut |node| {
                    let entry = tree.entry(node);
                    let is_ancestor = entry.end > origin.index;
                    Ok(is_ancestor || entry.kind.in_tag() || visit(node)?)
                };
                match self.search(test, None, &(0..origin.index))? {
                    Some(found) => self.offer(found.rev(), test, visit),
                    None => self.offer((0..origin.index).rev().map(Node::at), test, visit),
                }
            }
        }
    }

    fn offer(
        &self,
        nodes: impl IntoIterator<Item = Node>,
        test: &NodeTest,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        let mut steps = 0;
        for node in nodes {
            steps += 1;
            if test.matches(&self.tree, node) && !visit(node)? {
                break;
            }
        }
        self.charge(steps)
    }

    fn children(
        &self,
        parent: u32,
        range: Range<u32>,
        test: &NodeTest,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        match self.search(test, Some(parent), &range)? {
            Some(found) => self.offer(found, test, visit),
            None => self.offer(siblings(&self.tree, range), test, visit),
        }
    }

    fn scan(&self, range: Range<u32>, test: &NodeTest, visit: &mut Visitor<'_>) -> Result<()> {
        match self.search(test, None, &range)? {
            Some(found) => self.offer(found, test, visit),
            None => self.offer(range.map(Node::at), test, &mut |node| {
                Ok(self.tree.entry(node).kind.in_tag() || visit(node)?)
            }),
        }
    }

    /// Finds the elements in `range` with the test's local name, and with `parent` if given. `None` if a scan is better.
    fn search(
        &self,
        test: &NodeTest,
        parent: Option<u32>,
        range: &Range<u32>,
    ) -> Result<Option<impl DoubleEndedIterator<Item = Node> + use<>>> {
        let (Some(Kind::Element), Some(name), MIN_INDEXED_RANGE..) = (test.kind, &test.local, range.len())
        else {
            return Ok(None);
        };
        self.charge(8)?;
        let index = self.name_index(name, parent.is_some())?;
        let position = |bound| index.partition_point(|&pair| pair < (parent.unwrap_or(0), bound));
        Ok(Some(
            (position(range.start)..position(range.end)).map(move |position| Node::at(index[position].1)),
        ))
    }

    fn name_index(&self, name: &LocalName, by_parent: bool) -> Result<NameIndex> {
        let key = (name.clone(), by_parent);
        if let Some(index) = self.by_name.borrow().get(&key) {
            return Ok(index.clone());
        }
        self.charge(self.tree.len() as usize)?;
        let mut pairs: Vec<_> = (0..self.tree.len())
            .map(|index| (self.tree.at(index), index))
            .filter(|(entry, _)| entry.name.local == *name && entry.kind == Kind::Element)
            .map(|(entry, index)| (if by_parent { entry.parent } else { 0 }, index))
            .collect();
        pairs.sort();
        Ok(self.by_name.borrow_mut().entry(key).or_insert(pairs.into()).clone())
    }
}

/// The elements with one local name, as sorted pairs of a group (the parent, or always 0) and an index.
pub(super) type NameIndex = Rc<[(u32, u32)]>;
