//! Chooses the bodies that a [`Preset`] stores.

use bytes::Bytes;
use dolomedes_fetch::Fetched;
use dolomedes_sink::record::{StoredFile, UrlOutcome};
use url::Url;

use super::disposition;
use crate::{config::Preset, stages::Draft};

/// The file of a whole and successful response, if the preset wants it.
pub(crate) fn keep(preset: &Preset, url: &Url, response: &Fetched, draft: &mut Draft) -> Option<StoredFile> {
    let page = &draft.page;
    let is_page = page.charset.is_some();
    let is_cut = crate::stages::s3_judge::lost_end(response).is_some();
    if !response.status.is_success()
        || page.error.is_some()
        || is_cut
        || page.outcome != UrlOutcome::Fetched.as_str()
    {
        return None;
    }

    let disposition = disposition::of(&response.headers);
    let named = StoredFile::extension_named(url, disposition.as_deref());
    let extension = match page.content_type.as_deref() {
        Some("application/xhtml+xml") => Some("xhtml".to_owned()),
        _ if is_page => Some("html".to_owned()),
        Some("text/css") => Some("css".to_owned()),
        Some("text/javascript" | "application/javascript") => Some("js".to_owned()),
        other => StoredFile::extension(other, named.clone()),
    };
    let is_wanted = match preset {
        Preset::Check => is_page || extension.as_deref() == Some("css"),
        Preset::Copy => !(is_page && draft.optional.external),
        Preset::Files(types) => {
            let [by_name, by_type] =
                [&named, &extension].map(|it| it.as_ref().is_some_and(|it| types.contains(it)));
            if by_name && is_page && !by_type {
                let url = dolomedes_options::redact::url_and_query(url.as_str());
                draft.diagnostics.warn(
                    "downloads",
                    format!(
                        "{url} is not saved, because it is an HTML page; check that it is no error or login"
                    ),
                );
            }
            by_type || by_name && !is_page
        }
    };
    if !is_wanted {
        return None;
    }

    let file = match &draft.streamed {
        Some(_) if *preset == Preset::Check => return None,
        Some(body) => {
            StoredFile { path: StoredFile::path_for(extension, body.digest()), bytes: Bytes::new() }
        }
        None => StoredFile::new(extension, response.body.clone()),
    };
    draft.optional.file = Some(file.path.clone());
    draft.optional.file_name = disposition.as_deref().and_then(disposition::file_name);
    Some(file)
}
