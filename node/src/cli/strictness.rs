//! The exit code of an incomplete result.

use dolomedes_netproto::wire::v1::ShortfallList;
use dolomedes_results::fault::shortfall::stops_at_budget;

use super::Exit;

#[derive(clap::Args, Clone, Copy, Default)]
pub(super) struct Strictness {
    /// Exit with 0 instead of 3 if the result is incomplete
    #[arg(long, env = "DOLOMEDES_ALLOW_INCOMPLETE", value_parser = clap::builder::FalseyValueParser::new(), hide_env_values = true, help_heading = "Output")]
    allow_incomplete: bool,
    /// Exit with 3 even if --allow-incomplete or its variable is set
    #[arg(long, help_heading = "Output")]
    pub strict: bool,
}

impl Strictness {
    /// Whether an incomplete result is a failure.
    pub(super) fn is_strict(self) -> bool {
        self.strict || !self.allow_incomplete
    }

    pub(super) fn exit(self, is_complete: bool) -> Exit {
        if is_complete || !self.is_strict() { Exit::Done } else { Exit::Incomplete }
    }

    /// A result that ends at the user's own budget is all that was asked for.
    pub(super) fn of(self, verdict: &ShortfallList) -> Exit {
        self.exit(verdict.complete == Some(true) || stops_at_budget(verdict))
    }
}
