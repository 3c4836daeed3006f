"""Shops whose products change, each with a scheduled job that keeps its rows in PostgreSQL."""

import json
import math
import random
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import datetime

from endurance.arrivals import TimedServer, host_of
from kit import Cluster, Request, Response, equal, json_response, wait_for
from render.harness import LOCAL, json_lines
from tables.harness import PAGED, Postgres, page_number, prices

PRODUCTS, PAGE_SIZE = 24, 10
# A command waits seconds for distant nodes, so the final checks run for this many shops at once.
CHECKS_AT_ONCE = 16
# Rounds start only in this share of each period. In the remainder, the nodes' resources can be measured at rest.
BUSY_SHARE = 0.8
# Seconds from a round's time to its first request. That leaves room for an election, and for a dead node's leases to end.
MAX_LATENESS = 60


class Shops:
    def __init__(self, cluster: Cluster, database: Postgres, count: int, period_minutes: int):
        self.cluster, self.database, self.period_minutes = cluster, database, period_minutes
        self.chance = random.Random(0)
        self.prices = {f"shop{number}": dict.fromkeys(range(PRODUCTS), number) for number in range(count)}
        self.changed_at = dict.fromkeys(self.prices, 0.0)
        self.site = TimedServer("shops", 1, self.answer)

    def answer(self, request: Request) -> Response:
        products = sorted(self.prices[host_of(request).removesuffix(".test")].items())
        end = page_number(request) * PAGE_SIZE
        response = json_response({"hits": [{"id": it, "price": price} for it, price in products[end - PAGE_SIZE : end]]})
        tag = f'"{zlib.crc32(response.body.encode())}"'
        return Response(status=304) if request.headers["If-None-Match"] == tag else replace(response, headers={"ETag": tag})

    def change_one(self) -> None:
        """Replaces a product, perhaps with one that was gone, and changes a price."""
        name = self.chance.choice(list(self.prices))
        products = dict(self.prices[name])
        gone, repriced = self.chance.sample(list(products), 2)
        new = self.chance.choice([it for it in range(2 * PRODUCTS) if it not in products])
        del products[gone]
        self.prices[name] = products | {new: self.chance.randrange(1000), repriced: products[repriced] + 1}
        self.changed_at[name] = time.time()

    def submit(self) -> None:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(self.submit_one, range(len(self.prices)), self.prices))

    def first_minute(self, number: int) -> int:
        return number % max(1, int(BUSY_SHARE * self.period_minutes))

    def submit_one(self, number: int, name: str) -> None:
        rules = {"follow-only": True, "start": self.site.url("/", f"{name}.test"), "rules": [PAGED]}
        flags = ["--rules-text", json.dumps(rules), "--sink", self.database.url, "--copies", 2]
        flags += ["--schedule", f"{self.first_minute(number)}-59/{self.period_minutes} * * * *"]
        # With this flag, no later round makes up for a change that was lost.
        flags += ["--only-changes"] if number % 3 else []
        flags += ["--keep", 2] if number % 2 else []
        self.cluster("job", "submit", "--name", name, "--delay", f"{self.site.delay}s", *flags, *LOCAL)

    def finish(self) -> None:
        """Ends each schedule once it has started a round after the shop's last change."""

        def has_last_round(name: str) -> bool:
            started = self.cluster.nodes[0].get(f"/v1/jobs/{name}")["started_at"]
            # A job's times can be a little late.
            return bool(started) and datetime.fromisoformat(started).timestamp() > self.changed_at[name] + 10

        def end_schedule(name: str) -> None:
            wait_for(f"a round of {name}", lambda: has_last_round(name), timeout=120 * self.period_minutes + 90)
            self.cluster("job", "update", name, "--unset", "schedule")

        with ThreadPoolExecutor(CHECKS_AT_ONCE) as pool:
            list(pool.map(end_schedule, self.prices))
        print("shops: all schedules have ended")

    def check_tables(self) -> None:
        with ThreadPoolExecutor(CHECKS_AT_ONCE) as pool:
            list(pool.map(self.check_table, self.prices))
        print(f"shops: PostgreSQL and `job items` equal all {len(self.prices)} sites")

    def check_table(self, name: str) -> None:
        job, products = self.cluster.json("job", "wait", name), self.prices[name]
        equal((name, job["shortfalls"], job["missing_copies"]), (name, [], []))
        rows = self.database.rows(f"SELECT id, price FROM items_product WHERE _job = '{name}' ORDER BY id")
        equal((name, [(row["id"], row["price"]) for row in rows]), (name, sorted(products.items())))
        equal((name, prices(json_lines(self.cluster("job", "items", name).stdout))), (name, products))

    def check_starts(self, since: float, until: float) -> None:
        """Each shop got a request soon after each of its scheduled times in this span."""
        starts = []
        for number, name in enumerate(self.prices):
            minutes = range(self.first_minute(number), 60, self.period_minutes)
            requests = [at for at, _ in self.site.arrivals[f"{name}.test"]]
            for due in range(math.ceil(since / 60) * 60, int(until), 60):
                if due // 60 % 60 in minutes:
                    lateness = min((at - due for at in requests if at >= due), default=math.inf)
                    starts.append((lateness, name, time.strftime("%T", time.gmtime(due))))
        starts.sort()
        print(f"shops: {len(starts)} rounds started after {starts[len(starts) // 2][0]:.0f} s in the median, and {starts[-1][0]:.0f} s at most")
        late = [start for start in starts if start[0] > MAX_LATENESS]
        assert not late, f"{len(late)} rounds were late or left out: {late[-10:]}"

    def check_rounds(self, minutes: int) -> None:
        """Each job ran at its submission and then on schedule. Its first round may have made it skip one."""
        rows = self.database.rows("SELECT url, count(*) FROM pages WHERE url LIKE '%/' GROUP BY url ORDER BY count")
        print(f"shops: each first page has {rows[0]['count']} to {rows[-1]['count']} records")
        equal(len(rows), len(self.prices))
        # Retention removes the records of every other job.
        rows = rows[len(rows) // 2 :]
        assert rows[0]["count"] >= minutes // self.period_minutes, f"rounds are missing: {rows[:5]}"
