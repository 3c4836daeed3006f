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

/// For files without a name. Servers also give some of these types to other formats.
const OFFICE: [(&str, &str); 6] = [
    ("wordprocessingml.document", "docx"),
    ("spreadsheetml.sheet", "xlsx"),
    ("presentationml.presentation", "pptx"),
    ("/msword", "doc"),
    (".ms-excel", "xls"),
    ("/zip", "zip"),
];
const SCRIPTS: [&str; 9] = ["php", "asp", "aspx", "ashx", "axd", "jsp", "cfm", "cgi", "do"];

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
    /// Names a body.
    pub fn new(extension: Option<String>, bytes: Bytes) -> Self {
        Self { path: Self::path_for(extension, blake3::hash(&bytes)), bytes }
    }

    /// The extension of the file's name in a `Content-Disposition` header, or else in the URL, unless that names a script.
    pub fn extension_named(url: &Url, disposition: Option<&str>) -> Option<String> {
        let parameters = disposition.into_iter().flat_map(|text| text.split(';'));
        let stated = parameters.filter(|it| it.trim().to_ascii_lowercase().starts_with("filename"));
        for name in stated.chain([url.path()]) {
            let Some((_, extension)) = name.trim().trim_end_matches('"').rsplit_once('.') else { continue };
            let extension = extension.to_ascii_lowercase();
            let is_plain =
                (1..=5).contains(&extension.len()) && extension.bytes().all(|it| it.is_ascii_alphanumeric());
            if is_plain && !SCRIPTS.contains(&&*extension) {
                return Some(extension);
            }
        }
        None
    }

    /// The extension of a file with this type, whose name has the one `named`.
    pub fn extension(media_type: Option<&str>, named: Option<String>) -> Option<String> {
        let known = EXTENSIONS.iter().find(|(known, _)| Some(*known) == media_type);
        let office = || OFFICE.iter().find(|(end, _)| media_type.is_some_and(|it| it.ends_with(end)));
        known.map(|(_, it)| (*it).to_owned()).or(named).or_else(|| office().map(|(_, it)| (*it).to_owned()))
    }

    /// The path of a body with this `digest`.
    pub fn path_for(extension: Option<String>, digest: blake3::Hash) -> String {
        let digest = digest.to_hex();
        let extension = extension.map_or_default(|it| format!(".{it}"));
        format!("{FILES_DIR}/{}/{digest}{extension}", &digest[..2])
    }
}
