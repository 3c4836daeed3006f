//! The table of commands.

use bytes::Bytes;
use dolomedes_server::service::Role::{self, Consume, Coordinate, Produce, Read, Write};
use resp_rs::resp3::Frame;

use crate::{
    arguments::{Arguments, Result, quote, wrong_count},
    parse::{self, Request},
    session::{self, Session},
};

pub(crate) struct Command {
    /// A subcommand follows its command after a `|`.
    pub name: &'static str,
    /// The number of its words. A negative one is the least.
    pub arity: i64,
    /// The narrowest roles that may use it. Without any, it needs no token.
    pub roles: &'static [Role],
    pub run: Run,
}

#[derive(Clone, Copy)]
pub(crate) enum Run {
    Streams(fn(&mut Arguments<'_>) -> Result<Request>),
    Session(fn(&mut Session, &mut Arguments<'_>) -> Result<Frame>),
    Auth,
    Hello,
    Multi,
    Exec,
    Discard,
    Quit,
}

const ANYBODY: &[Role] = &[];
const ANY_ROLE: &[Role] = &[Produce, Consume, Coordinate, Read];
const INSPECT: &[Role] = &[Read, Produce, Consume];
const READ: &[Role] = &[Read, Consume];

const fn streams(
    name: &'static str,
    arity: i64,
    roles: &'static [Role],
    parse: fn(&mut Arguments<'_>) -> Result<Request>,
) -> Command {
    Command { name, arity, roles, run: Run::Streams(parse) }
}

const fn local(
    name: &'static str,
    arity: i64,
    run: fn(&mut Session, &mut Arguments<'_>) -> Result<Frame>,
) -> Command {
    Command { name, arity, roles: ANY_ROLE, run: Run::Session(run) }
}

pub(crate) static COMMANDS: &[Command] = &[
    streams("xadd", -5, &[Produce], parse::xadd),
    streams("xack", -4, &[Consume], parse::xack),
    streams("xreadgroup", -7, &[Consume], parse::xread::<true>),
    streams("xread", -4, READ, parse::xread::<false>),
    streams("xlen", 2, INSPECT, parse::xlen),
    streams("xrange", -4, READ, parse::xrange::<false>),
    streams("xrevrange", -4, READ, parse::xrange::<true>),
    streams("xdel", -3, &[Write], parse::xdel),
    streams("xtrim", -4, &[Produce], parse::xtrim),
    streams("xpending", -3, READ, parse::xpending),
    streams("xclaim", -6, &[Consume], parse::xclaim),
    streams("xautoclaim", -6, &[Consume], parse::xautoclaim),
    streams("xgroup|create", -5, &[Consume], parse::xgroup_position::<true>),
    streams("xgroup|setid", -5, &[Write], parse::xgroup_position::<false>),
    streams("xgroup|destroy", 4, &[Write], parse::xgroup_destroy),
    streams("xgroup|createconsumer", 5, &[Consume], parse::xgroup_createconsumer),
    streams("xgroup|delconsumer", 5, &[Consume], parse::xgroup_delconsumer),
    streams("xinfo|stream", -3, READ, parse::xinfo_stream),
    streams("xinfo|groups", 3, INSPECT, parse::xinfo_groups),
    streams("xinfo|consumers", 4, INSPECT, parse::xinfo_consumers),
    streams("del", -2, &[Write], parse::del),
    streams("unlink", -2, &[Write], parse::del),
    streams("exists", -2, INSPECT, parse::exists),
    streams("type", 2, INSPECT, parse::key_type),
    streams("scan", -2, INSPECT, parse::scan),
    Command { name: "multi", arity: 1, roles: ANY_ROLE, run: Run::Multi },
    Command { name: "exec", arity: 1, roles: ANY_ROLE, run: Run::Exec },
    Command { name: "discard", arity: 1, roles: ANY_ROLE, run: Run::Discard },
    Command { name: "auth", arity: -2, roles: ANYBODY, run: Run::Auth },
    Command { name: "hello", arity: -1, roles: ANYBODY, run: Run::Hello },
    Command { name: "quit", arity: -1, roles: ANYBODY, run: Run::Quit },
    local("ping", -1, session::ping),
    local("echo", 2, session::ping),
    local("select", 2, session::select),
    local("info", -1, session::info),
    local("client|id", 2, session::client_id),
    local("client|info", 2, session::client_info),
    local("client|getname", 2, session::client_getname),
    local("client|setname", 3, session::client_setname),
    local("client|setinfo", 4, session::client_setinfo),
    local("command", -1, session::command),
    local("client|help", 2, session::help),
    local("xgroup|help", 2, session::help),
    local("xinfo|help", 2, session::help),
];

/// The command that `words` start with, and its arguments.
pub(crate) fn find(words: &[Bytes]) -> Result<(&'static Command, Arguments<'_>)> {
    let is =
        |at: usize, name: &str| words.get(at).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let mut family = None;
    for command in COMMANDS {
        let length = match command.name.split_once('|') {
            None if is(0, command.name) => 1,
            Some((name, sub)) if is(0, name) && is(1, sub) => 2,
            Some((name, _)) if is(0, name) => {
                family = Some(name);
                continue;
            }
            _ => continue,
        };
        let wanted = command.arity.unsigned_abs() as usize;
        if words.len() < wanted || command.arity > 0 && words.len() > wanted {
            return Err(wrong_count(command.name));
        }
        return Ok((command, Arguments(&words[length..])));
    }

    Err(match (family, words) {
        (Some(name), [_, sub, ..]) => {
            format!("ERR unknown subcommand '{}'. Try {} HELP.", quote(sub), name.to_uppercase()).into()
        }
        (Some(name), _) => wrong_count(name),
        (None, _) => {
            let name = quote(words.first().map_or_default(|word| &word[..]));
            format!("ERR unknown command '{name}'; this server has only the commands for streams").into()
        }
    })
}
