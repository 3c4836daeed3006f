"""Programs for etcd run unchanged."""

import asyncio
import json

import aetcd

from etcd.harness import ETCD, Client, etcdctl, lone_cluster, lone_port, port_of
from kit import TIMEOUT, Child, Cluster, contains, equal, wait_for


def test_etcdctl_shares_the_registry():
    cluster = lone_cluster()
    port = port_of(cluster.nodes[0])

    def run(*arguments):
        return etcdctl(port, *arguments).finish().stdout

    cluster("registry", "set", "site/old", "1")
    equal(run("put", "site/new", "2"), "OK\n")
    equal(cluster("registry", "get", "site/new").stdout, "2\n")
    cluster("registry", "set", "site/new", "3")
    equal(run("get", "--prefix", "site/"), "site/new\n3\nsite/old\n1\n")

    found = json.loads(run("get", "site/new", "-w", "json"))["kvs"][0]
    equal((found["version"], found["mod_revision"]), (2, cluster.json("registry", "get", "site/new")["revision"]))
    watch = etcdctl(port, "watch", "site/new", "--prev-kv", f"--rev={found['mod_revision']}")
    watch.wait_for("the change", lambda: watch.stdout == "PUT\nsite/new\n2\nsite/new\n3\n")

    Client(port).put(b"\xff", b"\0\xfe")
    equal((cluster("registry", "list").directory / "stdout").read_bytes().splitlines()[-1], b"\xff\t\0\xfe")
    contains(cluster("registry", "list", "--json").stdout, '"key_base64":"/w=="', '"value_base64":"AP4="')

    lease = run("lease", "grant", "2").split()[1]
    run("put", "site/brief", "4", f"--lease={lease}")
    wait_for("the lease to end", lambda: "already expired" in run("lease", "timetolive", lease))
    equal(run("del", "--prefix", "site/"), "2\n")


def test_etcdctl_locks_elects_and_finds_the_members():
    cluster = Cluster(2, ETCD, bootstrap=["--groups", 1, "--voters", 1])
    first, second = map(port_of, cluster.nodes)
    contains(etcdctl(second, "member", "list").finish().stdout, f"http://127.0.0.1:{first}", f"http://127.0.0.1:{second}")
    equal(etcdctl(second, "endpoint", "health", "--cluster").finish().stderr.count("unhealthy"), 0)
    equal(Child("etcdctl", f"--endpoints=127.0.0.1:{first},127.0.0.1:{second}", "endpoint", "status").finish().stdout.count(", true, "), 1)

    for command, holds in (["lock", "job"], "job/"), (["elect", "boss", "me"], "boss/"):
        holder = etcdctl(first, *command)
        holder.wait_for("the first holder", lambda holder=holder: holder.stdout)
        waiter, client = etcdctl(second, *command), Client(first)
        wait_for("a line", lambda client=client, holds=holds: client.get(holds.encode(), range_end=holds[:-1].encode() + b"0").count == 2)
        equal(waiter.stdout, "")
        holder.process.terminate()
        waiter.wait_for("the next holder", lambda waiter=waiter, holds=holds: waiter.stdout.startswith(holds))


def test_aetcd():
    async def run(port):
        async with aetcd.Client("127.0.0.1", port) as etcd:
            watch, lease = await etcd.watch_prefix(b"k"), await etcd.lease(60)
            await etcd.put(b"k", b"1", lease=lease)
            equal([await etcd.replace(b"k", b"1", b"2"), await etcd.replace(b"k", b"1", b"3")], [True, False])
            equal(((await lease.refresh()).TTL, (await etcd.get(b"k")).value), (60, b"2"))
            async with etcd.lock(b"job") as lock:
                assert await lock.is_acquired()
            equal((await etcd.status()).leader.name, "node-1")
            events = aiter(watch)
            return [(await anext(events)).kv.value for _ in range(2)]

    equal(asyncio.run(asyncio.wait_for(run(lone_port()), TIMEOUT)), [b"1", b"2"])
