//! Why a URL has no usable page. The text forms appear in records, summaries and metrics, so they never change.

use std::borrow::Cow;

use dolomedes_fetch::{Cut, FailureKind};

/// The `error` of a page record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// The request got no response.
    Fetch(FailureKind),
    /// The response has an error status.
    Status(u16),
    /// The body ended early or cannot be decoded.
    Body(Cut),
    /// The response is a bot challenge or a CAPTCHA.
    Challenge,
    /// The login failed, or did not give access to the page.
    Login,
    /// The browser crashed, froze or did not start.
    Browser,
    /// A script or data request of a rendered page failed.
    Resource,
    /// A function that a rule calls has failed on the page.
    Callback,
    /// The process of such a function has died or hung.
    Handler,
    /// A redirect names no target.
    RedirectWithoutLocation,
    /// A redirect's target is not a URL.
    RedirectInvalid,
    /// A redirect's target is neither http nor https.
    RedirectScheme,
    /// A redirect leads back to an earlier URL.
    RedirectLoop,
    /// A chain of redirects is too long.
    TooManyRedirects,
    /// No redirect leads to the URL any more, and no link ever did. It is not requested.
    Unlinked,
    /// It looks like an action, and was queued before the crawl knew that. It is not requested.
    Action,
    /// Under `--reextract`, the archive has no response.
    NotArchived,
    /// Its site has reserved it against the `--purpose`.
    Reserved,
    /// No request was made.
    NotRequested(NotRequested),
}

impl ErrorCode {
    /// Whether a later attempt could fix this error in a final response, for example with a renewed login.
    pub fn may_pass(self) -> bool {
        matches!(self, Self::Body(_) | Self::Resource | Self::Callback | Self::Handler | Self::Status(401..=403 | 407 | 409 | 421 | 423 | 451 | 500..))
    }

    /// The text form.
    pub fn text(self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::Fetch(kind) => kind.as_str(),
            Self::Status(status) => return format!("status_{status}").into(),
            Self::Body(cut) => cut.as_str(),
            Self::Challenge => "challenge",
            Self::Login => "login_failed",
            Self::Browser => "browser_failed",
            Self::Resource => "resource_failed",
            Self::Callback => "callback_failed",
            Self::Handler => "handler_failed",
            Self::RedirectWithoutLocation => "redirect_without_location",
            Self::RedirectInvalid => "redirect_invalid",
            Self::RedirectScheme => "redirect_scheme",
            Self::RedirectLoop => "redirect_loop",
            Self::TooManyRedirects => "too_many_redirects",
            Self::Action => "action",
            Self::Reserved => "reserved",
            Self::NotArchived => "not_archived",
            Self::Unlinked => "unlinked",
            Self::NotRequested(reason) => reason.as_str(),
        })
    }
}

/// Why the host scheduler completes a URL without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotRequested {
    /// robots.txt disallows it.
    Robots,
    /// The host's robots.txt cannot be fetched.
    RobotsUnreachable,
    /// The host does not respond.
    HostUnreachable,
    /// The host keeps rejecting requests.
    HostBlocked,
    /// The process has crashed too often with this URL leased.
    Crashes,
    /// It matches an `--exclude` that was added after it was queued.
    Excluded,
}

impl NotRequested {
    /// The text form.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Robots => "robots",
            Self::RobotsUnreachable => "robots_unreachable",
            Self::HostUnreachable => "host_unreachable",
            Self::HostBlocked => "host_blocked",
            Self::Crashes => "crashes",
            Self::Excluded => "excluded",
        }
    }
}
