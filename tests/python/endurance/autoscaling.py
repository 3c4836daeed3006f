"""The HPA of deploy/kubernetes takes a crawl from 2 to 6 to 2 workers, and no record is lost. It needs root."""

import ctypes
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from endurance.adapter import Adapter
from endurance.chains import Chains
from endurance.control_plane import ControlPlane
from endurance.kubelet import Kubelet
from kit import HTTP, Child, Cluster, cleanup, each_once, equal, wait_for
from render.harness import json_lines
from tables.harness import Postgres

MANIFESTS = Path(__file__).parents[3] / "deploy/kubernetes"
HPA = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/dolomedes-worker"
CLONE_NEWNET = 0x40000000
# The HPA wants a worker for every 500 URLs.
HIGH_BACKLOG, LOW_BACKLOG = 2800, 400


def enter_network_namespace() -> None:
    """Gives this thread, and the threads and processes that it starts, a network with nothing but loopback."""
    libc = ctypes.CDLL(None, use_errno=True)
    original = cleanup.enter_context(open("/proc/thread-self/ns/net"))
    assert libc.unshare(CLONE_NEWNET) == 0, f"cannot make a network namespace: {os.strerror(ctypes.get_errno())}"
    cleanup.callback(lambda: equal(libc.setns(original.fileno(), CLONE_NEWNET), 0))
    Child("ip", "link", "set", "lo", "up").finish()


@pytest.mark.timeout(1200)
def test_workers_follow_the_backlog(tmp_path: Path) -> None:
    enter_network_namespace()
    print(f"\nThe logs will be in {tmp_path}")
    kubernetes, database = ControlPlane(), Postgres()
    cluster = Cluster(3, HTTP, "--browser=none", logs=tmp_path, timeout=300)
    Adapter(kubernetes, cluster.nodes).register()
    # The StatefulSet is only validated, since its controller does not run.
    kubernetes.kubectl("apply", "--filename", MANIFESTS)
    kubernetes.call("PATCH", HPA, {"spec": {"behavior": {"scaleDown": {"stabilizationWindowSeconds": 30}}}})
    cleanup.callback(lambda: print(kubernetes.kubectl("events", "--for", "hpa/dolomedes-worker")))
    kubelet = Kubelet(kubernetes, cluster.addresses(), tmp_path)
    workers = kubelet.workers.values()

    def run_until(what: str, condition: Callable[[], bool]) -> None:
        def step() -> bool:
            assert kubernetes.controllers.is_running(), kubernetes.controllers.stderr
            kubelet.reconcile()
            return condition()

        wait_for(what, step, timeout=300)

    run_until("two workers", lambda: len(workers) == 2)
    web = Chains(hosts=100, chains=HIGH_BACKLOG, delay=2)
    # With batches this long, a worker has undelivered records when it is told to stop.
    cluster("job", "submit", "--name", "broad", *web.job_flags(), "--sink", f"{database.url}?interval=30s")
    run_until("six workers", lambda: len(workers) == 6)
    run_until("pages from each worker", lambda: all(sum(it.metric("crawler_pages_total")) >= 20 for it in workers))
    web.growing = LOW_BACKLOG
    run_until("two workers again", lambda: len(workers) == 2)
    assert cluster.json("job", "show", "broad")["state"] == "running"
    web.growing = 0
    cluster("job", "wait", "broad", "--strict")

    kubelet.reconcile()
    assert kubelet.history == [1, 2, 3, 4, 5, 6, 5, 4, 3, 2]
    members = json_lines(cluster("cluster", "members", "--json").stdout)
    each_once([member["id"] for member in members], [node.id for node in [*cluster.nodes, *workers]])
    web.check_table(database, "pages")
    web.site.check_delays()
