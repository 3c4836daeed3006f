"""Jobs take their seeds from a stream, and deliver their changes to one."""

import json

import pytest

from kit import Cluster, contains, dolomedes, equal, wait_for
from streams.harness import REDIS, client
from tables.market import InCluster, Market, Reader, Shop


def market_and_user(*flags, nodes=1):
    market = Market(Shop("oak", 4), Shop("elm", 6))
    return market, InCluster(market, *flags, cluster=Cluster(nodes, REDIS, timeout=120))


def table_in(streams, user, key="changes"):
    """The reader fails on a change that is missing, repeated or out of order."""
    reader = Reader()
    for id, fields in streams.xrange(key):
        change = json.loads(fields["json"])
        if change["change"] == "reset":
            reader = Reader()
        else:
            reader.apply(change | {"cursor": id})
    return reader.tables(user)


@pytest.mark.parametrize("flags", [[], ["--shards", 2]])
def test_seeds_come_from_a_stream(flags):
    market, user = market_and_user(*flags)
    streams, (oak, elm) = client(user.cluster.nodes[0]), market.seeds()
    submit = ["job", "submit", "--name", "shops", "--rules", user.rules, "--seeds-from", "seeds", "--changes-to", "changes", *user.flags]
    streams.xadd("seeds", {"url": oak})
    user.cluster(*submit)
    wait_for("the first shop", lambda: table_in(streams, user)["oak"] == user.truth()["oak"])

    bad = [streams.xadd("seeds", fields) for fields in ({"url": "ftp://a.test/"}, {"link": elm})]
    streams.xadd("seeds", {"by": "test", "url": elm})
    wait_for("both shops", lambda: table_in(streams, user) == user.truth())
    contains(user("wait", "--strict", "--json", code=3).stdout, "2 entries", bad[0])
    equal(streams.xack("seeds", "job/shops", *bad), 2)
    wait_for("a complete job", lambda: user("wait", "--strict", code=None).process.returncode == 0)

    del market.shops["oak"].prices["S1"]
    user("refresh", "--wait", "--strict")
    wait_for("the gone item", lambda: table_in(streams, user) == user.truth())

    # A new job of that name reads all seeds again, and tells the reader to start again.
    user("delete", "--yes")
    market.shops["elm"].prices["S1"] = 1
    user.cluster(*submit)
    wait_for("the new job's table", lambda: table_in(streams, user) == user.truth())


def test_a_site_whose_seed_is_added_by_command_loses_its_withdrawn_items_too():
    market, user = market_and_user()
    oak, elm = market.seeds()
    user.cluster("job", "submit", "--name", "shops", "--seed", oak, "--rules", user.rules, *user.flags, "--wait")
    user("add-seeds", elm)
    user("wait", "--strict")

    del market.shops["elm"].prices["S1"]
    user("refresh", "--wait", "--strict")
    equal(user.tables(), user.truth())


def test_each_change_is_delivered_once_through_failovers():
    market, user = market_and_user("--changes-to", "changes", nodes=3)
    user.night()
    for night in range(2):
        leader = user.cluster.json("cluster", "status")["groups"][0]["leader"]
        node = next(node for node in user.cluster.nodes if node.id == leader)
        node.restart(REDIS)
        market.shops["oak"].prices["S1"] = 50 + night
        user.night()

    streams = client(user.cluster.nodes[0])
    wait_for("all changes", lambda: table_in(streams, user) == user.truth())
    expected = [{name: value for name, value in change.items() if name != "cursor"} for change in user.changes("--all")]
    equal([json.loads(fields["json"]) for _, fields in streams.xrange("changes")], expected)

    user("update", "--changes-to", "other")
    wait_for("the other stream", lambda: table_in(streams, user, "other") == user.truth())


def test_options_that_cannot_work_are_refused():
    submit = ["job", "submit", "--insecure", "--to=127.0.0.1:1", "--name=a", "--seeds-from=a"]
    for command, says in [
        (["crawl", "http://127.0.0.1:1/", "--seeds-from=a"], "needs a cluster"),
        ([*submit, "--changes-to=b"], "add --rules"),
        ([*submit, "--changes-to=a", "--extract=product"], "different streams"),
        ([*submit, "--changes-to=redis://a/b", "--extract=product"], "not a URL"),
        ([*submit, "--expire-after=1d"], "--expire-after"),
    ]:
        contains(dolomedes(*command).finish(2).stderr, says)
