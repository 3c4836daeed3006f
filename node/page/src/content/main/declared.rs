//! What a page says that it is.

use crate::declared::{Class, Subject};
use crate::document::Document;
use crate::typed::{article, product};

const DISCUSSION: Class = Class { names: &["DiscussionForumPosting", "QAPage"], endings: &[] };

#[derive(Clone, Copy, Default)]
pub(super) struct Declared {
    /// Many sites say so of every page.
    pub is_shared_as_article: bool,
    pub is_article: bool,
    pub is_discussion: bool,
    pub is_product: bool,
}

impl Declared {
    pub(super) fn of(document: &Document<'_>) -> Self {
        let graph = document.graph();
        let is_about = |class| !Subject::of(document, class).entities.is_empty();
        Self {
            is_shared_as_article: graph.tags.get("og:type").is_some_and(|kind| kind == "article"),
            is_article: is_about(article::KIND.class),
            is_discussion: graph.entities().any(|entity| DISCUSSION.has(entity)),
            is_product: is_about(product::KIND.class)
                || graph.entities().filter(|it| it.is("Product")).count() == 1,
        }
    }
}
