//! XPath 1.0 over HTML and XML. `docs/rules.md` lists the extensions.
//!
//! sxd-xpath evaluates the logic, arithmetic, scalar comparisons and string functions of an expression. Its node-sets are
//! not used: they compare incorrectly, sorting one walks the whole document, and an axis can be neither cut short nor
//! interrupted. Location paths and other node-set operations are rewritten into calls of a registered function, which
//! answers from a table of nodes in document order. An expression that is only such a call skips sxd-xpath.
//!
//! We follow the specification where lxml 6.2 (libxml2 2.14) does not:
//!
//! | Expression | Here | lxml |
//! |---|---|---|
//! | `number('1e3')` | NaN | 1000 |
//! | `1e3` | Syntax error | 1000 |
//! | `string(1 div 3)` | 16 digits | 15 digits |
//! | `string(12345678901)`, `string(0.000001)` | No exponent | `1.2345678901e+10`, `1e-06` |
//! | `@a/following::*` | Includes the element's descendants | Skips them |
//! | `namespace::*` under `xmlns=""` | No default namespace node | One extra node |
//! | `id(' x')` | Ignores the leading space | Finds nothing |
//! | `id('y x')[1]` | First in the document | First in the argument |
//! | `position()` outside a predicate | 1 | Error |
//! | `/` | The root node | Empty list |
//! | `(/) = 'x'` on an HTML page whose text is `x` | True | False |

mod axes;
mod compare;
mod eval;
mod expr;
mod functions;
mod html;
mod markup;
mod memo;
mod parse;
mod rewrite;
mod sxd;
#[cfg(test)]
mod tests;
mod tree;
mod xml;

use std::collections::BTreeMap;
use std::rc::Rc;

use ego_tree::NodeId;

use eval::Evaluator;
pub use tree::Node;
use tree::Tree;

use crate::pattern::Patterns;

/// Why an expression or a document was rejected, or an evaluation stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum XPathError {
    /// The expression is invalid.
    #[error("invalid XPath at character {position}: {message}")]
    Expression {
        /// Position in the expression, in characters from 1.
        position: usize,
        /// What is wrong there.
        message: String,
    },
    /// The document is not well-formed XML.
    #[error("invalid XML on line {line}: {message}")]
    Xml {
        /// Line number, from 1.
        line: usize,
        /// What is wrong there.
        message: String,
    },
    /// A size or work limit was exceeded.
    #[error("XPath limit exceeded: {0}")]
    Limit(String),
    /// Evaluation failed for another reason.
    #[error("cannot evaluate XPath: {0}")]
    Evaluation(String),
}

type Result<T, E = XPathError> = std::result::Result<T, E>;

/// The result of an expression.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// Distinct nodes in document order.
    Nodes(Vec<Node>),
    /// A string.
    String(String),
    /// A number, possibly NaN or infinite.
    Number(f64),
    /// A boolean.
    Boolean(bool),
}

/// A compiled expression, which threads can share.
#[derive(Debug)]
pub struct XPath(expr::Expr);

impl XPath {
    /// Parses and type-checks `expr`. `namespaces` maps its prefixes to URIs; `xml` is predefined.
    /// `re:test()` shares the memory limit of `patterns`.
    pub fn compile(expr: &str, namespaces: &BTreeMap<String, String>, patterns: &Patterns) -> Result<Self> {
        parse::parse(expr, namespaces, patterns).map(Self)
    }

    /// Evaluates the expression with `node` as the context node. The work counts against the document's limit.
    pub fn evaluate(&self, document: &Document, node: Node) -> Result<Value> {
        let tree = document.tree_with(node);
        tree.ok_or_else(|| XPathError::Evaluation("the context node belongs to another document".into()))?;
        document.0.run(&self.0, node)
    }
}

/// An HTML or XML document prepared for XPath.
pub struct Document(Rc<Evaluator>);

impl Document {
    /// Converts a parsed HTML document. Its elements and attributes have no namespace.
    pub fn from_html(html: &scraper::Html) -> Result<Self> {
        html::convert(html).map(Evaluator::new).map(Self)
    }

    /// Parses decoded XML. External entities and DTDs are never loaded.
    pub fn from_xml(xml: &str) -> Result<Self> {
        xml::parse(xml).map(Evaluator::new).map(Self)
    }

    /// The root node, which is the parent of the document element.
    pub fn root(&self) -> Node {
        Node::ROOT
    }

    /// The node made from a node of the HTML tree. A doctype has none.
    pub fn node_of(&self, id: NodeId) -> Option<Node> {
        self.0.tree.node_of(id)
    }

    /// The node of the HTML tree that `node` was made from. Attributes and XML nodes have none.
    pub fn html_id(&self, node: Node) -> Option<NodeId> {
        self.tree_with(node)?.entry(node).html_id
    }

    /// The string-value of a node: for an element, all the text inside it.
    pub fn text(&self, node: Node) -> String {
        self.tree_with(node).map_or_default(|tree| tree.text(node).to_owned())
    }

    /// An attribute of an element, by its name as the document writes it. HTML ignores the case of the name.
    pub fn attr(&self, node: Node, name: &str) -> Option<String> {
        self.tree_with(node)?.attribute(node, name).map(str::to_owned)
    }

    /// The node serialized with its descendants. Text, attribute and namespace nodes give their unescaped value.
    pub fn markup(&self, node: Node) -> String {
        self.tree_with(node).map_or_default(|tree| markup::serialize(tree, node))
    }

    /// The tree, unless `node` is out of its bounds.
    fn tree_with(&self, node: Node) -> Option<&Tree> {
        Some(&self.0.tree).filter(|tree| node.index.max(node.declaration) < tree.len())
    }
}

/// XML white space, which is narrower than Unicode's.
fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r')
}
