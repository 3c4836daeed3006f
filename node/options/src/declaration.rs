//! Where each job option may be used, and the flags of the commands that take only some of them.

use std::ffi::OsString;

use clap::{ArgMatches, Args, Command, FromArgMatches, parser::ValueSource};

use crate::{JobOptions, NetworkOptions, RenderOptions};

/// What the table in [`crate::options`] says about a job option.
pub struct Declaration {
    pub(crate) field: &'static str,
    /// The cluster version that introduced it.
    pub(crate) since: u32,
    pub(crate) updatable_since: Option<u32>,
    pub(crate) update_help: Option<&'static str>,
    /// Present if `serve` offers it.
    pub(crate) serve_help: Option<&'static str>,
}

impl Declaration {
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        JobOptions::DECLARATIONS.iter().chain(NetworkOptions::DECLARATIONS).chain(RenderOptions::DECLARATIONS)
    }

    pub(crate) fn name(&self) -> String {
        self.field.replace('_', "-")
    }
}

/// The options that can change after a job is submitted, with the cluster version that allows it.
pub fn updatable() -> impl Iterator<Item = (String, u32)> {
    Declaration::all().filter_map(|option| Some((option.name(), option.updatable_since?)))
}

/// The job options of `job update`.
pub type UpdateFlags = Subset<false>;
/// The job options that the operator sets for the HTTP API.
pub type ServeFlags = Subset<true>;

/// Some of the flags of [`JobOptions`]. The other options stay unset.
#[derive(Clone, Default)]
pub struct Subset<const IS_SERVE: bool>(pub Box<JobOptions>);

impl<const IS_SERVE: bool> Subset<IS_SERVE> {
    fn options() -> impl Iterator<Item = &'static Declaration> {
        Declaration::all()
            .filter(|it| if IS_SERVE { it.serve_help.is_some() } else { it.updatable_since.is_some() })
    }
}

impl<const IS_SERVE: bool> Args for Subset<IS_SERVE> {
    fn augment_args(mut command: Command) -> Command {
        let all = JobOptions::augment_args(Command::new("job").next_display_order(None));
        for option in Self::options() {
            let Some(flag) = all.get_arguments().find(|flag| flag.get_id() == option.field) else { continue };

            // An update leaves the options that it does not name as they are, so no default applies.
            let general = flag.get_help().map_or_default(ToString::to_string);
            let general = general.split(" [default").next().unwrap_or_default();
            let own = if IS_SERVE { option.serve_help } else { option.update_help };
            let flag = flag.clone().help(own.unwrap_or(general).to_owned()).long_help(None);
            command = command.arg(flag.help_heading(IS_SERVE.then_some("HTTP API")));
        }
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const IS_SERVE: bool> FromArgMatches for Subset<IS_SERVE> {
    /// Parses the given flags again among all job options, because the derived parser reads every one of those.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = vec![OsString::from("job")];
        for option in Self::options() {
            if matches.value_source(option.field) != Some(ValueSource::CommandLine) {
                continue;
            }
            let is_switch = matches.try_get_one::<bool>(option.field).is_ok();
            for value in matches.get_raw(option.field).into_iter().flatten() {
                let mut flag = OsString::from(format!("--{}", option.name()));
                if !is_switch {
                    flag.extend(["=".as_ref(), value]);
                }
                given.push(flag);
            }
        }

        let all = JobOptions::augment_args(Command::new("job")).try_get_matches_from(given)?;
        Ok(Self(Box::new(JobOptions::from_arg_matches(&all)?)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|flags| *self = flags)
    }
}
