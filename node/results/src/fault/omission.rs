//! What a result leaves out without being incomplete. docs/completeness.md lists the kinds.

use dolomedes_machine::command::shortfalls::{NOT_FOLLOWED, NOT_OFFERED, Shortfall};

use super::{
    error_code::ErrorCode,
    shortfall::{describe, entry},
};

/// The reason for an omission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`words` describes each")]
pub enum Omission {
    Trap,
    Action,
    ScriptPager,
    SignInPage,
    Restricted,
    HttpsTwin,
    Reserved,
}

impl Omission {
    /// The name, the cause and the remedy.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::Trap => [
                "traps",
                "links that seem to lead into a trap are skipped",
                "run the crawl again, or submit a new job, with --traps off",
            ],
            Self::Action => [
                "actions",
                "links that may change the site are skipped",
                "--follow-action REGEX follows those that only read",
            ],
            Self::ScriptPager => [
                "script_pagers",
                "the pager needs a script",
                "click it with --render always --render-step, or add the later pages as seeds",
            ],
            Self::SignInPage => {
                ["sign_in_pages", "it only asks for a login", "give the crawl a login if you have one"]
            }
            Self::Restricted => [
                "restricted_pages",
                "the session works, but not for this page",
                "use an account that may see it",
            ],
            Self::Reserved => {
                let (cause, remedy) = describe(ErrorCode::Reserved);
                ["reserved_pages", cause, remedy]
            }
            Self::HttpsTwin => {
                ["https_twins", "the site serves this page only over http", "use the record of the http URL"]
            }
        }
    }

    /// Why something is left out.
    pub fn cause(self) -> &'static str {
        self.words()[1]
    }

    /// Whether the crawler has decided so, rather than the site.
    pub fn is_guess(self) -> bool {
        matches!(self, Self::Trap | Self::Action | Self::ScriptPager)
    }

    /// Its kind in the account.
    pub fn kind(self) -> String {
        [if self.is_guess() { NOT_FOLLOWED } else { NOT_OFFERED }, self.words()[0]].concat()
    }

    /// Its entry in the account.
    pub fn at(self, url: &str) -> Shortfall {
        entry(self.kind(), url, self.cause(), self.words()[2])
    }
}
