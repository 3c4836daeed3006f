//! A downloaded file, named after its content.

use bytes::Bytes;
use url::Url;

/// The directory of downloads below OUT.
pub const FILES_DIR: &str = "files";

/// Servers know the format better than URLs do.
const EXTENSIONS: [(&str, &str); 10] = [
    ("image/jpeg", "jpg"),
    ("image/png", "png"),
    ("image/gif", "gif"),
    ("image/webp", "webp"),
    ("image/avif", "avif"),
    ("image/svg+xml", "svg"),
    ("application/pdf", "pdf"),
    ("application/json", "json"),
    ("text/html", "html"),
    ("text/csv", "csv"),
];

/// A file for the sinks to store.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StoredFile {
    /// Below OUT. Nothing in it comes from the site except a short extension of letters and digits.
    #[prost(string, tag = "1")]
    pub path: String,
    /// Its content, unless that is the record's [`LargeBody`](super::LargeBody).
    #[prost(bytes = "bytes", tag = "2")]
    pub bytes: Bytes,
}

impl StoredFile {
    /// Names a response's body.
    pub fn new(url: &Url, media_type: Option<&str>, bytes: Bytes) -> Self {
        let path = Self::path_for(url, media_type, blake3::hash(&bytes));
        Self { path, bytes }
    }

    /// The path of a body with this `digest`.
    pub fn path_for(url: &Url, media_type: Option<&str>, digest: blake3::Hash) -> String {
        let digest = digest.to_hex();
        let known = EXTENSIONS.iter().find(|(known, _)| Some(*known) == media_type).map(|(_, it)| *it);
        let is_plain =
            |text: &&str| (1..=5).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_alphanumeric());
        let extension = known.or_else(|| Some(url.path().rsplit_once('.')?.1).filter(is_plain));
        let extension = extension.map(|it| format!(".{}", it.to_ascii_lowercase())).unwrap_or_default();
        format!("{FILES_DIR}/{}/{digest}{extension}", &digest[..2])
    }
}
