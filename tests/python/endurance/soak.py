"""Five distant nodes and a worker run scheduled jobs, a sharded crawl and API calls, while one of them is killed every two minutes.

DOLOMEDES_SOAK_MINUTES sets the duration. Below 20 minutes, there are fewer jobs with more frequent rounds, for the same load.
"""

import os
import time
from itertools import cycle
from pathlib import Path

import pytest

from api.harness import api_flags
from endurance.callers import DELAY, Caller
from endurance.chains import Chains
from endurance.distance import DistantNode
from endurance.shops import MAX_LATENESS, Shops
from endurance.timeline import Timeline
from endurance.usage import CACHE_MIB, Usage
from kit import HTTP, Cluster, Node, cpu_seconds, descendants, each_once, free_port
from render.harness import Output
from tables.harness import Postgres

MINUTES = int(os.environ.get("DOLOMEDES_SOAK_MINUTES", 60))
PERIOD_MINUTES = min(10, MINUTES // 2)
JOBS = 20 * PERIOD_MINUTES
# Not quite two minutes, so that the kills meet every phase of the rounds, which start on the minute.
KILL_SECONDS = 118
# A dead node's leases last for 15 seconds. It comes back after or before their end.
OUTAGE_SECONDS = [20, 0]


def total_cpu_seconds() -> float:
    """Of this process and its descendants, also those that have ended."""
    return sum(os.times()[:4]) + sum(cpu_seconds(it.pid, with_reaped_children=True) for it in descendants())


def crash(node: Node, outage: float, timeline: Timeline) -> None:
    assert node.is_running(), f"node {node.id} has exited by itself"
    node.kill()
    timeline.say(f"killed node {node.id}")
    timeline.aborted.wait(outage)
    node.start()
    timeline.say(f"node {node.id} is ready")


def check_broad_crawl(cluster: Cluster, web: Chains, database: Postgres) -> None:
    job = cluster.json("job", "wait", "broad")
    assert (job["shortfalls"], job["missing_copies"]) == ([], [])
    web.check_table(database, "broad_pages")
    export = Output()
    cluster("job", "export", "broad", "--out", export.out)
    each_once(export.urls(), web.urls())


@pytest.mark.timeout(60 * MINUTES + 1800)
def test_tables_delays_and_resources_hold(tmp_path: Path) -> None:
    assert MINUTES >= 2, "DOLOMEDES_SOAK_MINUTES must be at least 2"
    # Each node has a connection for each job that it runs.
    database = Postgres("--fsync=off", "--max_connections=700")
    print(f"\nThe logs will be in {tmp_path}")
    cluster = Cluster(5, HTTP, *api_flags(f"{DELAY}s"), f"--cache-size={CACHE_MIB}MiB", logs=tmp_path, timeout=300, node_type=DistantNode)
    # As behind NAT, nobody can connect to it.
    worker = Node("--worker", "--join", cluster.addresses(), f"--advertise=127.0.0.1:{free_port()}", logs=tmp_path)
    cluster("cluster", "placement", "spread", "--wait")
    shops, web = Shops(cluster, database, JOBS, PERIOD_MINUTES), Chains(hosts=100, chains=300, delay=10)
    sink = f"{database.url}?prefix=broad_"
    cluster("job", "submit", "--name", "broad", "--shards", 4, "--copies", 2, "--sink", sink, *web.job_flags())
    shops.submit()

    # A restart would hide a leak, so one voter of group 0 and one other node are never killed.
    survivors = cluster.nodes[2:4]
    victims, outages = cycle(node for node in cluster.nodes if node not in survivors), cycle(OUTAGE_SECONDS)
    callers, usages = [Caller(node) for node in survivors], [Usage(node) for node in survivors]
    timeline, cpu_at_start, started_at = Timeline(60 * MINUTES), total_cpu_seconds(), time.time()

    def report() -> None:
        cores = (total_cpu_seconds() - cpu_at_start) / timeline.elapsed()
        load = f"{shops.site.count()} requests to shops, {web.site.count()} broad, {cores:.2f} cores on average"
        timeline.say("\n    ".join([f"{load}, {len(timeline.failures)} failures", *map(str, usages)]))

    timeline.say(f"{JOBS} jobs run every {PERIOD_MINUTES} minutes, for {MINUTES} minutes")
    # The shops rest during their last round, but the kills go on.
    timeline.every(1, shops.change_one, until=60 * (MINUTES - PERIOD_MINUTES) - 15)
    timeline.every(KILL_SECONDS, lambda: crash(next(victims), next(outages), timeline), first=KILL_SECONDS / 2)
    timeline.every(60, report, first=60)
    for caller, usage in zip(callers, usages):
        timeline.every(10, caller.scrape)
        timeline.every(45, caller.crawl)
        timeline.every(3, usage.sample)
    timeline.join()
    report()

    web.growing = 0
    for check in [
        *(usage.check for usage in usages),
        shops.finish,
        shops.check_tables,
        lambda: shops.check_rounds(MINUTES),
        lambda: shops.check_starts(started_at, started_at + 60 * MINUTES - MAX_LATENESS),
        lambda: check_broad_crawl(cluster, web, database),
        *(it.check_delays for it in [shops.site, web.site, *callers]),
        lambda: cluster("cluster", "health", "--strict"),
    ]:
        timeline.attempt(check)
    assert worker.is_running(), worker.stderr
    assert not timeline.failures, "\n".join(timeline.failures)
