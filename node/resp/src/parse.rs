//! Turns the commands on keys and streams into operations. Pure.

use std::{mem, time::Duration};

use bytes::Bytes;
use dolomedes_raft::command::streams::{
    Action, Add, AutoClaim, Claim, Deliver, Ids, ListPending, Op, Position, Range, Scan, Trim, encode_fields,
};
use regex::bytes::{Regex, RegexBuilder};

use crate::arguments::{Arguments, NOT_A_NUMBER, Result, SYNTAX, id, quote, wrong_count};

/// The keys of one command.
const MAX_KEYS: usize = 10_000;
/// What an approximate trim removes at most, unless it has a `LIMIT`.
const TRIM_LIMIT: u64 = 10_000;
const MAX_PATTERN_BYTES: usize = 1_024;
/// The limits of [`Request::absorb`], which keep an operation far below the size of a command.
const MERGED_ENTRIES: usize = 128;
const MERGED_ENTRY_BYTES: usize = 4 << 10;

/// A command as operations, which are atomic together.
pub(crate) struct Request {
    pub ops: Vec<Op>,
    pub shape: Shape,
}

impl Request {
    /// Takes over the entry of `next`, if both only add to the same stream. A pipeline then costs every replica one operation.
    pub(crate) fn absorb(&mut self, next: &mut Self) -> bool {
        let (Some((key, add)), Some((next_key, next))) = (self.plain_add(), next.plain_add()) else {
            return false;
        };
        let fits = key == next_key && add.more.len() < MERGED_ENTRIES;
        if fits {
            add.more.push(mem::take(&mut next.fields));
        }
        fits
    }

    /// The key and the operation of a small `XADD` that has no options, and leaves the id to the stream.
    fn plain_add(&mut self) -> Option<(&Bytes, &mut Add)> {
        let [Op { key, action: Some(Action::Add(add)), .. }] = &mut self.ops[..] else { return None };
        let has_options = add.ms.is_some() || add.must_exist || add.trim.is_some();
        (!has_options && add.fields.len() <= MERGED_ENTRY_BYTES).then_some((key, add))
    }
}

/// How the outcomes of a request make its reply.
pub(crate) enum Shape {
    Added,
    /// The sum of the counts, of which a missing stream or group has 0.
    Count,
    Exists,
    Type,
    Keys(Option<Regex>),
    Range {
        is_empty: bool,
    },
    /// The first operations only check the groups. `block` is the longest wait for an entry. `$` asks for the last id, after which `count` entries are read.
    Read {
        checks: usize,
        block: Option<Duration>,
        count: u64,
    },
    GroupDone,
    GroupCount,
    GroupDeleted,
    PendingSummary,
    Pending,
    Claimed {
        just_id: bool,
    },
    AutoClaimed {
        just_id: bool,
    },
    Stream,
    WholeStream,
    Groups,
    Consumers,
}

fn one(op: Op, action: Action, shape: Shape) -> Result<Request> {
    Ok(Request { ops: vec![Op { action: Some(action), ..op }], shape })
}

fn joined(mut ops: Vec<Op>, shape: Shape) -> Result<Request> {
    ops.iter_mut().skip(1).for_each(|op| op.is_joined = true);
    Ok(Request { ops, shape })
}

fn on_stream(arguments: &mut Arguments<'_>) -> Result<Op> {
    Ok(Op { key: arguments.word()?, ..Op::default() })
}

fn on_group(arguments: &mut Arguments<'_>) -> Result<Op> {
    Ok(Op { key: arguments.word()?, group: Some(arguments.word()?), ..Op::default() })
}

fn on_consumer(arguments: &mut Arguments<'_>) -> Result<Op> {
    let op = on_group(arguments)?;
    Ok(Op { consumer: Some(arguments.word()?), ..op })
}

fn keys(arguments: &mut Arguments<'_>, count: usize) -> Result<Vec<Bytes>> {
    if count > MAX_KEYS {
        return Err(format!("ERR a command has at most {MAX_KEYS} keys; split it").into());
    }
    (0..count).map(|_| arguments.word()).collect()
}

fn on_each_key(arguments: &mut Arguments<'_>, action: &Action, shape: Shape) -> Result<Request> {
    let keys = keys(arguments, arguments.len())?;
    joined(keys.into_iter().map(|key| Op::new(key, action.clone())).collect(), shape)
}

fn ids(arguments: &mut Arguments<'_>) -> Result<Ids> {
    Ok(Ids { ids: arguments.rest().iter().map(|word| id(word, 0)).collect::<Result<_>>()? })
}

/// 0 means all.
fn unlimited(count: u64) -> u64 {
    if count == 0 { u64::MAX } else { count }
}

pub(crate) fn del(arguments: &mut Arguments<'_>) -> Result<Request> {
    on_each_key(arguments, &Action::Delete(()), Shape::Count)
}

pub(crate) fn exists(arguments: &mut Arguments<'_>) -> Result<Request> {
    on_each_key(arguments, &Action::Length(()), Shape::Exists)
}

pub(crate) fn key_type(arguments: &mut Arguments<'_>) -> Result<Request> {
    on_each_key(arguments, &Action::Length(()), Shape::Type)
}

pub(crate) fn xlen(arguments: &mut Arguments<'_>) -> Result<Request> {
    on_each_key(arguments, &Action::Length(()), Shape::Count)
}

pub(crate) fn scan(arguments: &mut Arguments<'_>) -> Result<Request> {
    let cursor = str::from_utf8(arguments.next()?).ok().and_then(|text| text.parse().ok());
    let mut scan = Scan { cursor: cursor.ok_or("ERR invalid cursor")?, count: 10 };
    let mut pattern = None;
    while arguments.len() > 0 {
        if arguments.option("count") {
            scan.count = Some(arguments.count(NOT_A_NUMBER)?).filter(|count| *count > 0).ok_or(SYNTAX)?;
        } else if arguments.option("match") {
            pattern = Some(glob(arguments.next()?)?);
        } else if !arguments.option("type") {
            return Err(SYNTAX);
        } else if !arguments.next()?.eq_ignore_ascii_case(b"stream") {
            // Nothing has another type, and no key is behind this cursor.
            scan.cursor = u64::MAX;
        }
    }
    one(Op::default(), Action::Scan(scan), Shape::Keys(pattern))
}

/// A pattern of `MATCH`, with `*`, `?`, classes and `\`.
fn glob(pattern: &[u8]) -> Result<Regex> {
    const INVALID: &str = "ERR the pattern is invalid, or has more than 1024 bytes";
    let (mut regex, mut is_in_class) = (String::from("(?s-u)^"), false);
    let mut bytes = Some(pattern).filter(|it| it.len() <= MAX_PATTERN_BYTES).ok_or(INVALID)?.iter();
    while let Some(&byte) = bytes.next() {
        match (byte, is_in_class) {
            (b'*', false) => regex.push_str(".*"),
            (b'?', false) => regex.push('.'),
            (b'[', false) | (b']', true) => {
                regex.push(byte.into());
                is_in_class = !is_in_class;
            }
            (b'^', true) if regex.ends_with('[') => regex.push('^'),
            (b'-', true) => regex.push('-'),
            (b'\\', _) => regex += &format!("\\x{:02x}", bytes.next().unwrap_or(&byte)),
            _ => regex += &format!("\\x{byte:02x}"),
        }
    }
    Ok(RegexBuilder::new(&(regex + "$")).build().map_err(|_| INVALID)?)
}

/// The options that `XADD` and `XTRIM` share.
#[derive(Default)]
struct Trimming {
    trim: Option<Trim>,
    limit: Option<u64>,
}

impl Trimming {
    /// Returns whether one of them was next.
    fn read(&mut self, arguments: &mut Arguments<'_>) -> Result<bool> {
        if arguments.option("limit") {
            let limit = arguments.integer(NOT_A_NUMBER)?.try_into();
            self.limit = Some(limit.map_err(|_| "ERR The LIMIT argument must be >= 0.")?);
            return Ok(true);
        }
        let by_length = arguments.option("maxlen");
        if !by_length && !arguments.option("minid") {
            return Ok(false);
        }
        if self.trim.is_some() {
            return Err(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible".into()
            );
        }

        let trim = self.trim.insert(Trim { is_approximate: arguments.option("~"), ..Trim::default() });
        if !trim.is_approximate {
            arguments.option("=");
        }
        if by_length {
            let length = arguments.integer(NOT_A_NUMBER)?.try_into();
            trim.max_length = length.map_err(|_| "ERR The MAXLEN argument must be >= 0.")?;
        } else {
            trim.min_id = Some(arguments.id()?);
        }
        Ok(true)
    }

    fn finish(self) -> Result<Option<Trim>> {
        match (self.trim, self.limit) {
            (Some(trim), limit) if trim.is_approximate => {
                Ok(Some(Trim { limit: Some(unlimited(limit.unwrap_or(TRIM_LIMIT))), ..trim }))
            }
            (trim, None) | (trim @ None, Some(0)) => Ok(trim),
            (None, Some(_)) => {
                Err("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy".into())
            }
            (Some(_), Some(_)) => {
                Err("ERR syntax error, LIMIT cannot be used without the special ~ option".into())
            }
        }
    }
}

pub(crate) fn xadd(arguments: &mut Arguments<'_>) -> Result<Request> {
    let (op, mut add, mut trimming) = (on_stream(arguments)?, Add::default(), Trimming::default());
    while arguments.len() > 0 && !arguments.flag("*") {
        if arguments.flag("nomkstream") {
            add.must_exist = true;
        } else if !trimming.read(arguments)? {
            let word = arguments.next()?;
            let ms = word.strip_suffix(b"-*").filter(|ms| !ms.contains(&b'-'));
            let given = id(ms.unwrap_or(word), 0)?;
            (add.ms, add.sequence) = (Some(given.ms), ms.is_none().then_some(given.sequence));
            break;
        }
    }
    add.trim = trimming.finish()?.map(Box::new);

    let parts = arguments.rest();
    if parts.is_empty() || !parts.len().is_multiple_of(2) {
        return Err(wrong_count("xadd"));
    }
    if (add.ms, add.sequence) == (Some(0), Some(0)) {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    add.fields = encode_fields(parts);
    one(op, Action::Add(add), Shape::Added)
}

pub(crate) fn xtrim(arguments: &mut Arguments<'_>) -> Result<Request> {
    let (op, mut trimming) = (on_stream(arguments)?, Trimming::default());
    while trimming.read(arguments)? {}
    arguments.end()?;
    let trim = trimming.finish()?.ok_or("ERR syntax error, XTRIM must be called with a trimming strategy")?;
    one(op, Action::Trim(trim), Shape::Count)
}

pub(crate) fn xdel(arguments: &mut Arguments<'_>) -> Result<Request> {
    one(on_stream(arguments)?, Action::Remove(ids(arguments)?), Shape::Count)
}

pub(crate) fn xack(arguments: &mut Arguments<'_>) -> Result<Request> {
    one(on_group(arguments)?, Action::Acknowledge(ids(arguments)?), Shape::Count)
}

pub(crate) fn xrange<const IS_REVERSE: bool>(arguments: &mut Arguments<'_>) -> Result<Request> {
    let op = on_stream(arguments)?;
    let mut range = Range { is_reverse: IS_REVERSE, ..Range::first(u64::MAX) };
    if IS_REVERSE {
        (range.high, range.low) = (arguments.high()?, arguments.low()?);
    } else {
        (range.low, range.high) = (arguments.low()?, arguments.high()?);
    }
    while arguments.option("count") {
        range.count = arguments.count(NOT_A_NUMBER)?;
    }
    arguments.end()?;
    one(op, Action::Range(range), Shape::Range { is_empty: range.count == 0 })
}

pub(crate) fn xread<const OF_GROUP: bool>(arguments: &mut Arguments<'_>) -> Result<Request> {
    let only_in_group = |option| {
        format!("ERR The {option} option is only supported by XREADGROUP. You called XREAD instead.")
    };
    let (mut deliver, mut block, mut reader) = (Deliver { count: u64::MAX, no_ack: false }, None, None);
    while !arguments.option("streams") {
        if arguments.option("block") {
            let ms = arguments.integer("ERR timeout is not an integer or out of range")?.try_into();
            block = Some(Duration::from_millis(unlimited(ms.map_err(|_| "ERR timeout is negative")?)));
        } else if arguments.option("count") {
            deliver.count = unlimited(arguments.count(NOT_A_NUMBER)?);
        } else if arguments.len() > 2 && arguments.flag("group") {
            reader = Some(Op {
                group: Some(arguments.word()?),
                consumer: Some(arguments.word()?),
                ..Op::default()
            });
            OF_GROUP.then_some(()).ok_or_else(|| only_in_group("GROUP"))?;
        } else if arguments.flag("noack") {
            deliver.no_ack = true;
            OF_GROUP.then_some(()).ok_or_else(|| only_in_group("NOACK"))?;
        } else {
            return Err(SYNTAX);
        }
    }
    if !arguments.len().is_multiple_of(2) {
        return Err(
            "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified."
                .into(),
        );
    }
    if OF_GROUP && reader.is_none() {
        return Err("ERR Missing GROUP option for XREADGROUP".into());
    }

    let keys = keys(arguments, arguments.len() / 2)?;
    let on = |key: &Bytes, action| Op {
        key: key.clone(),
        action: Some(action),
        ..reader.clone().unwrap_or_default()
    };
    let mut ops = Vec::new();
    // No stream may deliver if a later one lacks the group.
    let checks = if OF_GROUP { keys.len() } else { 0 };
    for (key, at) in keys[..checks].iter().zip(1..) {
        ops.push(Op { guards: 2 * checks as u32 - at, ..on(key, Action::CheckGroup(())) });
    }
    for (key, word) in keys.iter().zip(arguments.rest()) {
        let action = match (&word[..], OF_GROUP) {
            (b">", true) => Action::Deliver(deliver),
            (b">", false) => return Err(ONLY_IN_GROUP.into()),
            (b"$", true) => return Err(NOT_IN_GROUP.into()),
            (b"$", false) => Action::Length(()),
            (_, true) => Action::Redeliver(Range::after(id(word, 0)?, deliver.count)),
            (_, false) => Action::Range(Range::after(id(word, 0)?, deliver.count)),
        };
        ops.push(on(key, action));
    }
    joined(ops, Shape::Read { checks, block, count: deliver.count })
}

const ONLY_IN_GROUP: &str =
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";
const NOT_IN_GROUP: &str = "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this \
    consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.";

pub(crate) fn xgroup_position<const CREATES: bool>(arguments: &mut Arguments<'_>) -> Result<Request> {
    let (op, mut position) = (on_group(arguments)?, Position::default());
    if !arguments.flag("$") {
        position.after = Some(if CREATES { arguments.id()? } else { arguments.place(0)? });
    }
    while arguments.len() > 0 {
        if CREATES && arguments.flag("mkstream") {
            position.creates_stream = true;
        } else if arguments.option("entriesread") {
            position.entries_read = match arguments.integer(NOT_A_NUMBER)? {
                ..-1 => return Err("ERR value for ENTRIESREAD must be positive or -1".into()),
                count => count.try_into().ok(),
            };
        } else {
            let name = if CREATES { "CREATE" } else { "SETID" };
            return Err(format!(
                "ERR unknown subcommand or wrong number of arguments for '{name}'. Try XGROUP HELP."
            )
            .into());
        }
    }
    one(
        op,
        if CREATES { Action::CreateGroup(position) } else { Action::MoveGroup(position) },
        Shape::GroupDone,
    )
}

pub(crate) fn xgroup_destroy(arguments: &mut Arguments<'_>) -> Result<Request> {
    one(on_group(arguments)?, Action::DeleteGroup(()), Shape::GroupDeleted)
}

pub(crate) fn xgroup_createconsumer(arguments: &mut Arguments<'_>) -> Result<Request> {
    one(on_consumer(arguments)?, Action::CreateConsumer(()), Shape::GroupCount)
}

pub(crate) fn xgroup_delconsumer(arguments: &mut Arguments<'_>) -> Result<Request> {
    one(on_consumer(arguments)?, Action::DeleteConsumer(()), Shape::GroupCount)
}

pub(crate) fn xpending(arguments: &mut Arguments<'_>) -> Result<Request> {
    let (mut op, mut list) = (on_group(arguments)?, ListPending::default());
    match arguments.len() {
        0 => return one(op, Action::DescribeGroup(()), Shape::PendingSummary),
        3..=6 => {}
        _ => return Err(SYNTAX),
    }
    if arguments.flag("idle") {
        list.min_idle_ms = arguments.count(NOT_A_NUMBER)?;
    }
    list.range = Range {
        low: arguments.low()?,
        high: arguments.high()?,
        count: arguments.count(NOT_A_NUMBER)?,
        is_reverse: false,
    };
    list.of_consumer = arguments.len() > 0;
    if list.of_consumer {
        op.consumer = Some(arguments.word()?);
    }
    one(op, Action::ListPending(list), Shape::Pending)
}

pub(crate) fn xclaim(arguments: &mut Arguments<'_>) -> Result<Request> {
    let op = on_consumer(arguments)?;
    let min_idle_ms = arguments.count("ERR Invalid min-idle-time argument for XCLAIM")?;
    let mut claim = Claim {
        min_idle_ms,
        ids: arguments.0.iter().map_while(|word| id(word, 0).ok()).collect(),
        ..Claim::default()
    };
    arguments.0 = &arguments.0[claim.ids.len()..];
    while arguments.len() > 0 {
        if arguments.flag("force") {
            claim.force = true;
        } else if arguments.flag("justid") {
            claim.just_id = true;
        } else if arguments.option("idle") {
            (claim.idle_ms, claim.time_ms) =
                (arguments.count("ERR Invalid IDLE option argument for XCLAIM")?, None);
        } else if arguments.option("time") {
            let time_ms = arguments.integer("ERR Invalid TIME option argument for XCLAIM")?;
            (claim.idle_ms, claim.time_ms) = (0, time_ms.try_into().ok());
        } else if arguments.option("retrycount") {
            claim.deliveries =
                arguments.integer("ERR Invalid RETRYCOUNT option argument for XCLAIM")?.try_into().ok();
        } else if arguments.option("lastid") {
            claim.last_id = arguments.id()?;
        } else {
            return Err(format!("ERR Unrecognized XCLAIM option '{}'", quote(arguments.next()?)).into());
        }
    }
    let shape = Shape::Claimed { just_id: claim.just_id };
    one(op, Action::Claim(Box::new(claim)), shape)
}

pub(crate) fn xautoclaim(arguments: &mut Arguments<'_>) -> Result<Request> {
    const BAD_COUNT: &str = "ERR COUNT must be > 0";
    let op = on_consumer(arguments)?;
    let min_idle_ms = arguments.count("ERR Invalid min-idle-time argument for XAUTOCLAIM")?;
    let mut claim = AutoClaim { min_idle_ms, start: arguments.low()?, count: 100, just_id: false };
    while arguments.len() > 0 {
        if arguments.option("count") {
            claim.count = Some(arguments.count(BAD_COUNT)?).filter(|count| *count > 0).ok_or(BAD_COUNT)?;
        } else if arguments.flag("justid") {
            claim.just_id = true;
        } else {
            return Err(SYNTAX);
        }
    }
    one(op, Action::AutoClaim(claim), Shape::AutoClaimed { just_id: claim.just_id })
}

pub(crate) fn xinfo_stream(arguments: &mut Arguments<'_>) -> Result<Request> {
    const UNKNOWN: &str = "ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.";
    let op = on_stream(arguments)?;
    if arguments.len() == 0 {
        return one(op, Action::Describe(()), Shape::Stream);
    }
    let mut count = 10;
    let is_full = arguments.flag("full");
    if is_full && arguments.option("count") {
        count = arguments.integer(NOT_A_NUMBER)?.try_into().map_or(count, unlimited);
    }
    if !is_full || arguments.len() > 0 {
        return Err(UNKNOWN.into());
    }
    one(op, Action::DescribeFully(count), Shape::WholeStream)
}

pub(crate) fn xinfo_groups(arguments: &mut Arguments<'_>) -> Result<Request> {
    one(on_stream(arguments)?, Action::ListGroups(()), Shape::Groups)
}

pub(crate) fn xinfo_consumers(arguments: &mut Arguments<'_>) -> Result<Request> {
    one(on_group(arguments)?, Action::DescribeGroup(()), Shape::Consumers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_keys() {
        for (pattern, matches, others) in [
            ("job:*", "job: job:a.b", "job xjob:a"),
            ("a?c", "abc a.c", "ac abbc"),
            ("[a-c^]x", "bx ^x", "dx"),
            ("[^a]", "b", "a"),
            (r"a\*.", "a*.", "ab. a*b"),
        ] {
            let regex = glob(pattern.as_bytes()).unwrap();
            assert!(matches.split(' ').all(|key| regex.is_match(key.as_bytes())), "{pattern}");
            assert!(!others.split(' ').any(|key| regex.is_match(key.as_bytes())), "{pattern}");
        }
        assert!(glob(b"[a").is_err());
    }
}
