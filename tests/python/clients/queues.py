"""A user's queue keeps the order of a key and sets aside what kills its consumers. Operators can look at queues and locks."""

import json
import sys
from pathlib import Path

import pytest

from kit import Child, Cluster, binary, contains, equal, temporary_directory, wait_for

ROOT = Path(__file__).parents[3]
CONSUMERS = """
import sys, grpc, dolomedes
from dolomedes.v1 import queue_pb2, queue_pb2_grpc

queues = queue_pb2_grpc.QueuesStub(grpc.insecure_channel(sys.argv[1]))
for consumer in [queues.Attach(queue_pb2.AttachRequest(queue="work")).consumer for _ in range(2)]:
    print(dolomedes.Crawl.__name__, len(queues.Claim(queue_pb2.ClaimRequest(queue="work", consumer=consumer)).grants))
"""


def work_queue(*rules):
    cluster = Cluster(1, bootstrap=["--groups", 1])
    cluster("queue", "create", "work", *rules)
    return cluster


def listed(cluster, *command):
    return [json.loads(line) for line in cluster(*command, "--json").stdout.splitlines()]


@pytest.mark.parametrize("key", [["--key", "account"], []])
def test_a_message_that_kills_its_consumers_becomes_a_dead_letter(key):
    cluster, done = work_queue("--max-attempts", 2), temporary_directory() / "done"
    cluster("queue", "put", "work", *key, "a", "fatal", "c")
    script = f"m=$(cat); [ $m = fatal ] && {{ echo stuck; sleep 600; }}; echo $m >> {done}"
    for _ in range(2):
        consumer = cluster.start("queue", "take", "work", "--follow", "--lease", "2s", "--", "sh", "-c", script)
        consumer.wait_for("the fatal message", lambda consumer=consumer: consumer.stdout)
        consumer.kill()

    consumer = cluster.start("queue", "take", "work", "--follow", "--", "sh", "-c", script)
    dead = wait_for("a dead letter", lambda: listed(cluster, "queue", "dead", "work"))
    equal([(it["payload"], it["reason"], it["attempts"]) for it in dead], [("fatal", "lost", 2)])
    consumer.wait_for("the others", lambda: set(done.read_text().split()) >= {"a", "c"})
    equal(set(done.read_text().split()), {"a", "c"})


def test_a_retry_keeps_the_order_of_its_key_and_holds_up_no_other():
    cluster = work_queue("--retry", "1h")
    cluster("queue", "put", "work", "--key", "ann", "first", "second")
    cluster("queue", "put", "work", "--key", "bob", "other")
    equal(cluster("queue", "take", "work", "--", "sh", "-c", "m=$(cat); echo $m; [ $m != first ]").stdout.split(), ["first", "other"])
    equal([(it["payload"], it["due_ms"] > 60_000) for it in listed(cluster, "queue", "peek", "work")], [("first", True), ("second", True)])


def test_printing_many_messages_keeps_the_limit_and_the_order_of_each_key():
    cluster = work_queue()
    sent = {key: [f"{key}n{number}" for number in range(count)] for key, count in [("ann", 3000), ("bob", 40), ("", 2000)]}
    for key, messages in sent.items():
        cluster("queue", "put", "work", *["--key", key] * bool(key), *messages)

    full = Child("sh", "-c", '"$@" > /dev/full', "-", binary(), "queue", "take", "work", "--insecure", "--to", cluster.addresses())
    contains(full.finish(1).stderr, "cannot write to standard output")
    first = cluster("queue", "take", "work", "--limit", 1234, "--wait", "10s").stdout.split()
    taken = first + cluster("queue", "take", "work", "--limit", 5040 - 1234, "--wait", "10s").stdout.split()
    equal((len(first), sorted(taken)), (1234, sorted(message for messages in sent.values() for message in messages)))
    for key in "ann", "bob":
        equal([message for message in taken if message.startswith(key)], sent[key])


def test_consumers_without_a_number_share_a_queue_and_their_stubs_live_beside_the_package():
    cluster, stubs, proto = work_queue(), temporary_directory(), ROOT / "netproto/proto"
    cluster("queue", "put", "work", "a", "b")
    Child(sys.executable, "-m", "grpc_tools.protoc", f"-I{proto}", f"--python_out={stubs}", f"--grpc_python_out={stubs}", "dolomedes/v1/queue.proto").finish()
    program = Child(sys.executable, "-c", CONSUMERS, cluster.addresses(), cwd=stubs, environment={"PYTHONPATH": str(ROOT / "node/python")})
    equal(program.finish().stdout, "Crawl 1\n" * 2)


def test_operators_peek_list_locks_and_let_keys_expire():
    cluster = work_queue()
    cluster("queue", "put", "work", "--delay", "1h", "later")
    cluster("queue", "put", "work", "--key", "k", "held", "a", "b")
    cluster("queue", "put", "work", "--key", "k", "--priority", 9, "urgent")
    equal([it["payload"] for it in listed(cluster, "queue", "peek", "work", "--limit", 2)], ["urgent", "held"])
    consumer = cluster.start("queue", "take", "work", "--", "sh", "-c", "echo begun; sleep 600")
    consumer.wait_for("a lease", lambda: consumer.stdout)
    equal([it["payload"] for it in listed(cluster, "queue", "peek", "work")], ["held", "a", "b", "later"])

    for name in "night/a", "night/b", "day":
        cluster.start("lock", "run", name, "--", "sleep", 600)
    wait_for("three locks", lambda: len(listed(cluster, "lock", "list")) == 3)
    equal([it["lock"] for it in listed(cluster, "lock", "list", "night/")], ["night/a", "night/b"])

    cluster("registry", "set", "kept", "1", "--ttl", "5s")
    cluster("registry", "set", "kept", "2")
    cluster("registry", "set", "brief", "3", "--ttl", "5s")
    wait_for("the key to expire", lambda: cluster("registry", "list").stdout == "kept\t2\n")
    contains(cluster("registry", "set", "k", "v", "--ttl", "48h", code=2).stderr, "--ttl", "24h")
