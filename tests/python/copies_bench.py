"""What a second copy of the results costs three nodes. It is not part of the suite: `tests/run --python copies_bench.py -n 0 -s`."""

import random
import statistics

import pytest

from kit import Request, Response, cleanup, cpu_seconds, html
from results.harness import ShopCluster, Shop

pytestmark = pytest.mark.timeout(0)
HOSTS, PAGES, PAIRS = 30, 300, 3
WORDS = [random.Random(number).randbytes(3).hex() for number in range(2_000)]
PARAGRAPHS = [f"<p>{' '.join(random.Random(number).choices(WORDS, k=70))}" for number in range(500)]


class Articles(Shop):
    """Pages of 20 kB with 20 links."""

    def page(self, request: Request) -> Response:
        links = [f"<a href=/{(int(request.path[1:]) + step) % PAGES}>more</a>" for step in range(20)]
        return html("".join(links + random.choices(PARAGRAPHS, k=40)))


def job_cpu_seconds(copies: int, options: list[str]) -> float:
    with cleanup:
        cluster = ShopCluster(3)

        def used() -> float:
            return sum(cpu_seconds(node.process.pid) for node in cluster.nodes)

        before = used()
        job = cluster.submit(Articles(HOSTS, PAGES), "--copies", copies, "--traps", "off", "--wait", *options)
        assert (job["pages"], job["missing_copies"]) == (HOSTS * PAGES, [])
        return used() - before


@pytest.mark.parametrize("options", [[], ["--warc"]])
def test_cpu_of_two_copies(options):
    ratios = []
    for _ in range(PAIRS):
        one, two = job_cpu_seconds(1, options), job_cpu_seconds(2, options)
        print(f"one copy: {one:.2f} CPU-seconds, two: {two:.2f}", flush=True)
        ratios.append(two / one)
    print(f"{options}: median ratio: {statistics.median(ratios):.2f}")
