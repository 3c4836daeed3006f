//! The state of a connection, and the commands that need nothing else.

use std::collections::BTreeMap;

use bytes::Bytes;
use dolomedes_raft::command::streams::NAME_BYTES;
use resp_rs::resp3::Frame;

use crate::{
    arguments::{Arguments, NOT_A_NUMBER, Result, quote, wrong_count},
    commands::COMMANDS,
    output::{Replies, list, number, status, text},
};

/// The version whose behaviour this is. Clients choose their commands by it.
const REDIS_VERSION: &str = "7.0.15";

#[derive(Default)]
pub(crate) struct Session {
    pub id: u64,
    pub name: Bytes,
    pub replies: Replies,
}

/// The arguments of `HELLO`.
#[derive(Default)]
pub(crate) struct Hello {
    is_resp3: Option<bool>,
    pub password: Option<Bytes>,
    name: Option<Bytes>,
}

impl Hello {
    pub(crate) fn parse(arguments: &mut Arguments<'_>) -> Result<Self> {
        let mut hello = Self::default();
        if arguments.len() > 0 {
            hello.is_resp3 =
                match arguments.integer("ERR Protocol version is not an integer or out of range")? {
                    version @ (2 | 3) => Some(version == 3),
                    _ => return Err("NOPROTO unsupported protocol version".into()),
                };
        }
        while arguments.len() > 0 {
            if arguments.len() > 2 && arguments.flag("auth") {
                arguments.next()?;
                hello.password = Some(arguments.next()?.clone());
            } else if arguments.option("setname") {
                hello.name = Some(client_name(arguments)?);
            } else {
                return Err(format!("ERR Syntax error in HELLO option '{}'", quote(arguments.next()?)).into());
            }
        }
        Ok(hello)
    }

    pub(crate) fn apply(self, session: &mut Session) -> Frame {
        session.replies.is_resp3 = self.is_resp3.unwrap_or(session.replies.is_resp3);
        if let Some(name) = self.name {
            session.name = name;
        }
        session.replies.map([
            ("server", text("redis")),
            ("version", text(REDIS_VERSION)),
            ("proto", number(session.protocol())),
            ("id", number(session.id)),
            ("mode", text("standalone")),
            ("role", text("master")),
            ("modules", list([])),
        ])
    }
}

impl Session {
    fn protocol(&self) -> u64 {
        if self.replies.is_resp3 { 3 } else { 2 }
    }
}

fn client_name(arguments: &mut Arguments<'_>) -> Result<Bytes> {
    let name = arguments.next()?;
    if name.len() > NAME_BYTES {
        return Err(format!("ERR a name has at most {NAME_BYTES} bytes; use a shorter one").into());
    }
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err("ERR Client names cannot contain spaces, newlines or special characters.".into());
    }
    // A slice would keep the buffer of its requests alive.
    Ok(Bytes::copy_from_slice(name))
}

pub(crate) fn ping(_: &mut Session, arguments: &mut Arguments<'_>) -> Result<Frame> {
    match arguments.rest() {
        [] => Ok(status("PONG")),
        [message] => Ok(text(message.clone())),
        _ => Err(wrong_count("ping")),
    }
}

pub(crate) fn select(_: &mut Session, arguments: &mut Arguments<'_>) -> Result<Frame> {
    match arguments.integer(NOT_A_NUMBER)? {
        0 => Ok(status("OK")),
        _ => Err("ERR DB index is out of range".into()),
    }
}

pub(crate) fn info(_: &mut Session, arguments: &mut Arguments<'_>) -> Result<Frame> {
    let seats = dolomedes_netproto::admission::Seats::of_process().occupancy();
    let version = env!("CARGO_PKG_VERSION");
    let sections = [
        (
            "Server",
            format!("redis_version:{REDIS_VERSION} redis_mode:standalone dolomedes_version:{version}"),
        ),
        ("Clients", format!("connected_clients:{} maxclients:{}", seats.clients, seats.limit)),
        ("Memory", "maxmemory:0 maxmemory_policy:noeviction".to_owned()),
        ("Persistence", "loading:0".to_owned()),
        ("Replication", "role:master".to_owned()),
        ("Cluster", "cluster_enabled:0".to_owned()),
    ];

    let is_named = |name: &str| arguments.0.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = arguments.len() == 0 || ["all", "default", "everything"].into_iter().any(is_named);
    let wanted = sections.iter().filter(|(name, _)| wants_all || is_named(name));
    let texts = wanted.map(|(name, fields)| format!("# {name}\r\n{}\r\n", fields.replace(' ', "\r\n")));
    Ok(text(Vec::from_iter(texts).join("\r\n")))
}

pub(crate) fn client_id(session: &mut Session, _: &mut Arguments<'_>) -> Result<Frame> {
    Ok(number(session.id))
}

pub(crate) fn client_info(session: &mut Session, _: &mut Arguments<'_>) -> Result<Frame> {
    let name = String::from_utf8_lossy(&session.name);
    Ok(text(format!("id={} name={name} db=0 resp={}\n", session.id, session.protocol())))
}

pub(crate) fn client_getname(session: &mut Session, _: &mut Arguments<'_>) -> Result<Frame> {
    Ok(if session.name.is_empty() { session.replies.no_text() } else { text(session.name.clone()) })
}

pub(crate) fn client_setname(session: &mut Session, arguments: &mut Arguments<'_>) -> Result<Frame> {
    session.name = client_name(arguments)?;
    Ok(status("OK"))
}

/// Libraries announce themselves with it. Nothing shows that here.
pub(crate) fn client_setinfo(_: &mut Session, _: &mut Arguments<'_>) -> Result<Frame> {
    Ok(status("OK"))
}

pub(crate) fn help(_: &mut Session, _: &mut Arguments<'_>) -> Result<Frame> {
    let names = COMMANDS.iter().filter(|command| command.name.contains('|'));
    Ok(list(names.map(|command| Frame::SimpleString(command.name.replace('|', " ").to_uppercase().into()))))
}

/// Tells names and arities. A client needs the places of keys only for Redis Cluster.
pub(crate) fn command(session: &mut Session, arguments: &mut Arguments<'_>) -> Result<Frame> {
    let arities = BTreeMap::from_iter(COMMANDS.iter().map(|command| match command.name.split_once('|') {
        Some((name, _)) => (name, -2),
        None => (command.name, command.arity),
    }));
    let describe = |(name, arity): (&&'static str, &i64)| {
        let head = [text(*name), Frame::Integer(*arity), list([]), number(0), number(0), number(0)];
        list(head.into_iter().chain([(); 4].map(|()| list([]))))
    };

    if arguments.flag("count") {
        return Ok(number(arities.len() as u64));
    }
    if arguments.flag("list") {
        return Ok(list(arities.keys().copied().map(text)));
    }
    if arguments.len() > 0 && !arguments.flag("info") {
        return Err(format!(
            "ERR unknown subcommand '{}'; use COUNT, INFO or LIST",
            quote(arguments.next()?)
        )
        .into());
    }
    if arguments.len() == 0 {
        return Ok(list(arities.iter().map(describe)));
    }
    let named = arguments
        .rest()
        .iter()
        .take(COMMANDS.len())
        .map(|word| arities.get_key_value(&*quote(word).to_lowercase()));
    Ok(list(named.map(|found| found.map_or(session.replies.no_text(), describe))))
}
