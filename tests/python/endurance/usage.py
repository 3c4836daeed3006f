"""Samples a node's memory, threads and open files, and checks that they stay flat."""

import os
from pathlib import Path
from statistics import quantiles

from kit import Node

# From the second quarter of the run to the last, a resting level may grow by this share plus its allowance.
GROWTH = 0.1
ALLOWANCES = {"MiB outside RocksDB": 16, "threads": 4, "open files": 16}
# The block cache of the soak's nodes and the memtables, with room for the ones that are being flushed.
CACHE_MIB, MEMTABLES_MIB = 32, 2 * 64


class Usage:
    def __init__(self, node: Node):
        self.node = node
        self.process = Path(f"/proc/{node.process.pid}")
        self.samples: list[dict[str, float]] = []
        self.sample()

    def sample(self) -> None:
        status = dict(line.split(":", 1) for line in (self.process / "status").read_text().splitlines())
        memory = int(status["RssAnon"].split()[0]) / 1024
        # At this load, these fill slowly towards their bounds, which would look like a leak.
        rocksdb = sum(sum(self.node.metric(f"crawler_rocksdb_{it}_bytes")) for it in ("memtable", "block_cache")) / 2**20
        self.samples.append(
            {
                "MiB outside RocksDB": memory - rocksdb,
                "MiB in RocksDB": rocksdb,
                "threads": int(status["Threads"]),
                "open files": len(os.listdir(self.process / "fd")),
            }
        )

    def __str__(self) -> str:
        return f"node {self.node.id}: " + ", ".join(f"{value:.0f} {name}" for name, value in self.samples[-1].items())

    def quarters(self, name: str) -> list[int]:
        """The resting level in each quarter: the fifth percentile, which falls in a pause between the shops' rounds."""
        values = [sample[name] for sample in self.samples]
        parts = [values[len(values) * it // 4 : len(values) * (it + 1) // 4] for it in range(4)]
        return [round(quantiles(part, n=20, method="inclusive")[0]) for part in parts]

    def check(self) -> None:
        limits = {name: self.quarters(name)[1] * (1 + GROWTH) + more for name, more in ALLOWANCES.items()}
        limits["MiB in RocksDB"] = CACHE_MIB + MEMTABLES_MIB
        for name, limit in limits.items():
            print(f"node {self.node.id}: {name} by quarter: {self.quarters(name)}, limit {limit:.0f}")
        grown = [name for name, limit in limits.items() if self.quarters(name)[-1] > limit]
        assert not grown, f"node {self.node.id} is not flat in {grown}"
