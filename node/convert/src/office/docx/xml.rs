//! Looks up elements and attributes by their local names, which the transitional and the strict format share.

pub(super) type Node<'a> = roxmltree::Node<'a, 'a>;

pub(super) fn name<'a>(node: Node<'a>) -> &'a str {
    node.tag_name().name()
}

pub(super) fn children<'a>(node: Node<'a>, wanted: &'a str) -> impl Iterator<Item = Node<'a>> {
    node.children().filter(move |child| name(*child) == wanted)
}

pub(super) fn descendants<'a>(node: Node<'a>, wanted: &'a str) -> impl Iterator<Item = Node<'a>> {
    node.descendants().filter(move |child| name(*child) == wanted)
}

/// The first element at a path such as `pPr/pStyle`.
pub(super) fn find<'a>(mut node: Node<'a>, path: &str) -> Option<Node<'a>> {
    for step in path.split('/') {
        node = node.children().find(|child| name(*child) == step)?;
    }
    Some(node)
}

pub(super) fn attribute<'a>(node: Node<'a>, wanted: &str) -> Option<&'a str> {
    node.attributes().find(|it| it.name() == wanted).map(|it| it.value())
}

/// The `val` of the element at a path.
pub(super) fn value<'a>(node: Node<'a>, path: &str) -> Option<&'a str> {
    attribute(find(node, path)?, "val")
}

pub(super) fn number(node: Node<'_>, path: &str) -> Option<usize> {
    value(node, path)?.parse().ok()
}

/// A switch is on unless its value says otherwise.
pub(super) fn is_on(switch: Node<'_>) -> bool {
    !matches!(attribute(switch, "val"), Some("0" | "false" | "off"))
}

/// The children of an element as they are once all tracked changes are accepted, without the wrappers that have no effect on text.
pub(super) fn content(node: Node<'_>) -> Vec<Node<'_>> {
    let mut found = Vec::new();
    let mut open = Vec::from_iter(node.children().rev());
    while let Some(child) = open.pop() {
        match name(child) {
            "" | "del" | "moveFrom" | "sdtPr" | "sdtEndPr" => {}
            "ins" | "moveTo" | "sdt" | "sdtContent" | "customXml" | "smartTag" | "Choice" | "Fallback" => {
                open.extend(child.children().rev())
            }
            // Each alternative has the same text.
            "AlternateContent" => {
                let has_text = |it: &Node<'_>| descendants(*it, "t").next().is_some();
                open.extend(child.children().find(has_text).or_else(|| child.first_element_child()));
            }
            _ => found.push(child),
        }
    }
    found
}
