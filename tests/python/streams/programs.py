"""Programs for Redis run unchanged."""

import asyncio

import pytest
from faststream.redis import RedisBroker, StreamSub

from kit import TIMEOUT, Child, contains, equal
from streams.harness import client, lone_node, port_of


def test_redis_cli_and_redis_benchmark():
    node = lone_node()
    port = ["-p", port_of(node)]
    contains(Child("redis-benchmark", *port, "-q", "-n", 2000, "-P", 10, "XADD", "s", "*", "f", "v").finish().stdout, "requests per second")
    equal(Child("redis-cli", *port, "-3", "XLEN", "s").finish().stdout, "2000\n")
    equal(Child("redis-cli", *port, "--scan").finish().stdout, "s\n")
    contains(Child("sh", "-c", 'printf "XADD s * f v\r\n" | redis-cli "$@" --pipe', "-", *port).finish().stdout, "errors: 0, replies: 1")


@pytest.mark.parametrize("protocol", [3, 2])
def test_redis_py(protocol):
    streams = client(lone_node(), protocol=protocol, client_name="worker")
    streams.xgroup_create("orders", "billing", mkstream=True)
    first, second, length = streams.pipeline().xadd("orders", {"n": 1}).xadd("other", {"n": 2}).xlen("orders").execute()
    assert first in str(streams.xreadgroup("billing", "a", {"orders": ">"}, block=1000)) and length == 1
    equal(streams.xautoclaim("orders", "billing", "b", 0)[1], [(first, {"n": "1"})])
    equal((streams.xack("orders", "billing", first), streams.xinfo_stream("other")["last-generated-id"]), (1, second))
    equal((streams.client_getname(), streams.info()["redis_mode"], "xadd" in streams.command()), ("worker", "standalone", True))


def test_faststream():
    node = lone_node()
    broker, got = RedisBroker(f"redis://127.0.0.1:{port_of(node)}"), asyncio.Queue()
    for group in "billing", "mail":

        @broker.subscriber(stream=StreamSub("orders", group=group, consumer="one"))
        async def handle(order: int) -> None:
            await got.put(order)

    async def run():
        await broker.start()
        for order in range(10):
            await broker.publish(order, stream="orders", maxlen=1000)
        orders = [await got.get() for _ in range(20)]
        while any(group["pending"] for group in await asyncio.to_thread(client(node).xinfo_groups, "orders")):
            pass
        await broker.stop()
        return orders

    equal(sorted(asyncio.run(asyncio.wait_for(run(), TIMEOUT))), sorted([*range(10)] * 2))
