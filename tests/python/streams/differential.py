"""Random commands get the same replies from Redis and from a node. STREAMS_SEEDS sets the number of seeds."""

import os
import random

import pytest

from streams.harness import Wire, lone_node, port_of, real_redis

SEEDS, BATCHES = int(os.environ.get("STREAMS_SEEDS", 4)), 400
# Fields that depend on the clock, or on how a stream is stored.
UNEQUAL = {"radix-tree-keys", "radix-tree-nodes", "idle", "seen-time"}
HOUR = 3_600_000


class Commands:
    """Ids are chosen by the client, and idle times are none or hours, so that no reply depends on the clock."""

    def __init__(self, seed):
        self.random, self.ms = random.Random(seed), 1
        self.pick = self.random.choice

    def maybe(self, *words, chance=0.3):
        return list(words) if self.random.random() < chance else []

    def id(self):
        ms = max(0, self.ms - int(self.random.expovariate(0.15)))
        return self.pick([ms, f"{ms}-0", f"{ms}-0", f"{ms}-1", f"{ms}-2"])

    def ids(self):
        return [self.id() for _ in range(self.pick([1, 2, 8]))]

    def bound(self, end):
        return self.pick([end, end, self.id(), f"({self.id()}"])

    def trim(self):
        return self.pick([["MAXLEN", *self.maybe("="), self.pick([0, 3, 20, 60, 60])], ["MINID", self.id()]])

    def add(self, key):
        self.ms += self.pick([0, 1, 1])
        fields = [word for n in range(self.pick([1, 1, 3])) for word in (f"f{n}", self.pick(["", "a\r\nb", "v" * 3000, self.ms]))]
        options = self.maybe("NOMKSTREAM", chance=0.1) + self.maybe(*self.trim(), chance=0.04)
        return ["XADD", key, *options, self.pick([f"{self.ms}-*"] * 6 + [self.id()]), *fields]

    def next(self):
        key, group, consumer = self.pick("aaab"), self.pick("gggh"), self.pick(["ann", "bob", ""])
        keys, count = self.pick([[key], [key], ["a", "b"]]), self.maybe("COUNT", self.pick([0, 1, 2, 5]), chance=0.6)
        idle, position = self.pick([0, 0, HOUR]), self.pick([0, "$", self.id()])
        entries_read = self.maybe("ENTRIESREAD", self.pick([-1, 0, 1]), chance=0.1)
        claim = self.maybe("FORCE") + self.maybe("JUSTID") + self.maybe("IDLE", 2 * HOUR) + self.maybe("RETRYCOUNT", 7)
        read = ["XREADGROUP", "GROUP", group, consumer, *count, *self.maybe("NOACK", chance=0.1), "STREAMS", *keys]
        choices = [
            (30, self.add(key)),
            (8, [*read, *[">"] * len(keys)]),
            (2, [*read, *(self.pick([0, ">", self.id()]) for _ in keys)]),
            (2, ["XREAD", *count, "STREAMS", *keys, *(self.pick([0, "$", self.id()]) for _ in keys)]),
            (3, ["XRANGE", key, self.bound("-"), self.bound("+"), *count]),
            (3, ["XREVRANGE", key, self.bound("+"), self.bound("-"), *count]),
            (3, ["XDEL", key, *self.ids()]),
            (0.5, ["XTRIM", key, *self.trim()]),
            (4, ["XACK", key, group, *self.ids()]),
            (2, ["XPENDING", key, group]),
            (3, ["XPENDING", key, group, *self.maybe("IDLE", idle), self.bound("-"), self.bound("+"), self.pick([0, 2, 99]), *self.maybe(consumer)]),
            (3, ["XCLAIM", key, group, consumer, idle, *self.ids(), *claim, *self.maybe("LASTID", self.id(), chance=0.1)]),
            (3, ["XAUTOCLAIM", key, group, consumer, idle, self.bound("-"), *count, *self.maybe("JUSTID")]),
            (2, ["XGROUP", "CREATE", key, group, position, *self.maybe("MKSTREAM"), *entries_read]),
            (1, ["XGROUP", "SETID", key, group, position, *entries_read]),
            (0.2, ["XGROUP", "DESTROY", key, group]),
            (1, ["XGROUP", self.pick(["CREATECONSUMER", "DELCONSUMER"]), key, group, consumer]),
            (3, ["XINFO", "STREAM", key, *self.maybe("FULL", *count, chance=0.5)]),
            (4, ["XINFO", *self.pick([["GROUPS", key], ["CONSUMERS", key, group]])]),
            (2, [self.pick(["XLEN", "TYPE"]), key]),
            (1, ["EXISTS", *keys, key]),
            (0.2, ["DEL", *keys]),
            (1, self.pick([["PING"], ["ECHO", key], ["SELECT", 0], ["CLIENT", "GETNAME"], ["CLIENT", "SETNAME", consumer]])),
        ]
        return self.random.choices([words for _, words in choices], [weight for weight, _ in choices])[0]

    def batch(self):
        commands = [self.next() for _ in range(self.pick([1, 1, 4, 20]))]
        return commands if self.random.random() < 0.8 else [["MULTI"], *commands, [self.pick(["EXEC"] * 5 + ["DISCARD"])]]


def comparable(reply):
    """Idle times become hours. Dates, which only `XINFO STREAM FULL` has, are dropped."""
    if isinstance(reply, dict):
        return {name: None if name in UNEQUAL else comparable(value) for name, value in reply.items()}
    if not isinstance(reply, list):
        return reply
    shape = [type(item) for item in reply]
    if shape in ([str, str, int, int], [str, int, int]) and reply[0][:1].isdigit():
        return [*reply[:-2], reply[-2] // HOUR if reply[-2] < 1000 * HOUR else None, reply[-1]]
    return [None if isinstance(before, str) and before in UNEQUAL else comparable(item) for before, item in zip([None, *reply], reply)]


def compare(servers, commands):
    for server in servers:
        server.send(*commands)
    for words in commands:
        expected, actual = (comparable(server.read()) for server in servers)
        assert actual == expected, f"{words} in {commands}".replace("v" * 3000, "v…")


def both(protocol=2):
    servers = Wire(real_redis()), Wire(port_of(lone_node()))
    for server in servers:
        server("HELLO", protocol)
    return servers


@pytest.mark.parametrize("seed", range(SEEDS))
def test_the_replies_agree(seed):
    servers, commands = both(2 + seed % 2), Commands(seed)
    for _ in range(BATCHES):
        compare(servers, commands.batch())


def test_mistakes_get_the_same_errors():
    servers, top = both(), f"{2**64 - 1}-{2**64 - 1}"
    lines = f"""
        XADD a 1 f v | XGROUP CREATE a g 0 | XADD a 0 f v | XADD a 1 f v | XADD a 2 f | XADD a 2 f v w | XADD a - f v | XADD a 2-x f v
        XADD a MAXLEN -1 2 f v | XADD a MAXLEN 01 2 f v | XADD a MAXLEN 1 MINID 1 2 f v | XADD a LIMIT 1 2 f v | XADD a MINID + 2 f v
        XADD a MAXLEN 1 LIMIT 1 2 f v | XADD a MAXLEN ~ 1 LIMIT -1 2 f v | XADD a NOMKSTREAM NOMKSTREAM NOMKSTREAM | XADD a 0-* f v
        XADD z 0-* f v | XADD z {top} f v | XADD z * f v | XREAD STREAMS z {top} | XRANGE z ({top} + | XRANGE z - (0-0 | XRANGE z (- +
        XRANGE a - + COUNT | XRANGE a - + COUNT x | XRANGE a - + COUNT -1 | XRANGE a + - | XRANGE none - + COUNT 0 | XLEN | XLEN a a
        XTRIM a x y | XTRIM a LIMIT 0 | XTRIM a MAXLEN ~ 1 | XTRIM z MAXLEN ~ 0 | XDEL a x | XACK a g x | XREAD COUNT 1 a 0
        XREAD STREAMS a z 0 | XREAD STREAMS a > | XREAD BLOCK -1 STREAMS a 0 | XREAD BLOCK x STREAMS a 0 | XREAD NOACK STREAMS a 0
        XREAD GROUP g c STREAMS a 0 | XREAD BLOCK 1 STREAMS a $ | XREADGROUP COUNT 1 NOACK STREAMS a > | XREADGROUP GROUP g c STREAMS a $
        XREADGROUP GROUP g c BLOCK 1 STREAMS a none > > | XREADGROUP GROUP g c BLOCK 0 STREAMS a 0 | XGROUP | XGROUP x | XGROUP CREATE a
        XGROUP CREATE a h x | XGROUP CREATE a h + | XGROUP CREATE a h 0 x | XGROUP CREATE a h 0 ENTRIESREAD -2 | XGROUP SETID a g - MKSTREAM
        XPENDING a g - | XPENDING a g - + x | XPENDING a g IDLE x - + 1 | XPENDING a g IDLE 1 - + | XCLAIM a g c x 1 | XCLAIM a g c 0 1 x
        XCLAIM a g c 0 1 IDLE x | XCLAIM a g c 0 1 FORCE TIME 99999999999999 | XAUTOCLAIM a g c x 0 | XAUTOCLAIM a g c 0 0 x | XINFO x a
        XINFO STREAM a x | XINFO STREAM a FULL x | SCAN x | SCAN 0 COUNT 0 | SCAN 0 MATCH [z] COUNT 99 | SCAN 0 TYPE list COUNT 99 | SELECT x
        SELECT 99 | PING a b | HELLO 4 | HELLO x | HELLO 2 x | EXEC | DISCARD | MULTI | MULTI | XLEN | XLEN a | EXEC | MULTI | XADD a x f v
        XREAD BLOCK 0 STREAMS a $ | EXEC
    """
    for command in lines.replace("\n", "|").split("|"):
        if command.strip():
            compare(servers, [command.split()])


@pytest.mark.parametrize("last", ["9000000000000-5", f"9000000000000-{2**64 - 3}", f"{2**64 - 1}-{2**64 - 40}", f"{2**64 - 1}-{2**64 - 1}"])
def test_a_pipeline_of_additions_gets_the_same_ids(last):
    """The last id is in the future, so the following ones do not depend on the clock."""
    servers, chance = both(), random.Random(last)
    compare(servers, [["XADD", key, last, "f", "v"] for key in "ab"])
    others = [["XADD", "b", "*", "f", "v"], ["XADD", "a", "*", "f", "v" * 5000], ["XADD", "a", "MAXLEN", 500, "*", "f", "v"], ["XADD", "a", "*", "f"],
              ["XADD", "none", "NOMKSTREAM", "*", "f", "v"], ["XADD", "a", 1, "f", "v"], ["XLEN", "a"], ["PING"]]

    for other in others * 2:
        additions = [["XADD", "a", "*", "n", n] for n in range(chance.choice([1, 2, 129, 130, 300]))]
        compare(servers, [*additions, other, other, *additions])
    compare(servers, [["XRANGE", "a", "-", "+"], ["XINFO", "STREAM", "a"], ["XRANGE", "b", "-", "+"]])
