//! What `check` and `download` need of a crawl beyond its options.

use dolomedes_document::url::AsWritten as _;
use dolomedes_sink::record::StoredFile;
use url::Url;

const IMAGES: [&str; 7] = ["jpg", "jpeg", "png", "gif", "webp", "avif", "svg"];

/// Under a preset, bodies are stored in OUT/files and assets come from any host. A page outside the scope leads nowhere.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Preset {
    /// Requests every link, and stores pages and style sheets.
    Check,
    /// Stores every body.
    Copy,
    /// Stores the files with these extensions.
    Files(Vec<String>),
}

impl Preset {
    /// Whether a link is requested even if it is outside the scope.
    pub(crate) fn wants_link(&self, link: &str) -> bool {
        match self {
            Self::Check => true,
            Self::Copy => false,
            Self::Files(types) => Url::parse_as_written(link)
                .ok()
                .and_then(|url| StoredFile::extension_named(&url, None))
                .is_some_and(|it| types.contains(&it)),
        }
    }

    pub(crate) fn wants_asset(&self, url: &Url) -> bool {
        let Self::Files(types) = self else { return true };
        let extension = StoredFile::extension_named(url, None);
        let may_give_image = matches!(extension.as_deref(), None | Some("css"));
        types
            .iter()
            .any(|it| Some(it) == extension.as_ref() || may_give_image && IMAGES.contains(&it.as_str()))
    }
}
