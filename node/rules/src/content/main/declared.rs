//! What a page says that it is, in OpenGraph, microdata or JSON-LD.

use scraper::Html;

use crate::content::tag;
use crate::html::attribute;

#[derive(Clone, Copy, Default)]
pub(super) struct Declared {
    /// Many sites say so of every page.
    pub is_shared_as_article: bool,
    pub is_article: bool,
    pub is_discussion: bool,
    pub is_product: bool,
}

impl Declared {
    pub(super) fn of(html: &Html) -> Self {
        let mut declared = Self::default();
        let mut products = 0;
        for node in html.tree.nodes() {
            let value = |name| attribute(node.value(), name).unwrap_or_default();
            match tag(node.value()) {
                "meta" if value("property") == "og:type" => {
                    declared.is_shared_as_article |= value("content") == "article";
                    declared.is_product |=
                        matches!(value("content"), "product" | "og:product" | "product.item");
                }
                "script" if value("type") == "application/ld+json" => {
                    let json = node.first_child().and_then(|child| child.value().as_text());
                    let json = json.map_or("", |text| text);
                    let has = |name| json.contains(name);
                    declared.is_article |= has("Article\"") || has("\"BlogPosting\"");
                    declared.is_discussion |= has("\"DiscussionForumPosting\"") || has("\"QAPage\"");
                    declared.is_product |=
                        has("\"Product\"") && !has("\"ItemList\"") && !has("\"CollectionPage\"");
                }
                "html" | "body" | "main" | "div" | "article" => {
                    let name = value("itemtype").rsplit('/').next();
                    declared.is_discussion |= matches!(name, Some("DiscussionForumPosting" | "QAPage"));
                    products += usize::from(name == Some("Product"));
                }
                _ => {}
            }
        }
        declared.is_product |= products == 1;
        declared
    }
}
