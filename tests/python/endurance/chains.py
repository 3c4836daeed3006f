"""A broad site whose crawl has a constant backlog for as long as a test likes.

It consists of chains, in which each page links to one more on the next host. So a crawl has one URL queued for each chain.
"""

from endurance.arrivals import TimedServer
from kit import Request, Response, each_once, html, links, write_file
from render.harness import LOCAL
from tables.harness import Postgres


class Chains:
    def __init__(self, hosts: int, chains: int, delay: float):
        self.hosts = hosts
        self.growing = chains  # Lower it to end the chains from this number on.
        self.has_next: dict[tuple[int, int], bool] = {}
        self.site = TimedServer("broad crawl", delay, self.answer)
        self.seeds = [self.url(chain, 0) for chain in range(chains)]

    def url(self, chain: int, step: int) -> str:
        return self.site.url(f"/{chain}/{step}", f"broad{(chain + step) % self.hosts}.test")

    def answer(self, request: Request) -> Response:
        chain, step = map(int, request.path.split("/")[1:])
        # A request that is repeated after a crash gets the same page.
        has_next = self.has_next.setdefault((chain, step), chain < self.growing)
        return html(links(self.seeds[chain], self.url(chain, step + 1)) if has_next else "The end", title=request.path)

    def job_flags(self) -> list[object]:
        seeds = write_file("seeds.txt", "\n".join(self.seeds))
        return ["--seeds", seeds, "--delay", f"{self.site.delay}s", "--traps", "off", *LOCAL]

    def urls(self) -> list[str]:
        return self.seeds + [self.url(chain, step + 1) for (chain, step), has_next in self.has_next.items() if has_next]

    def check_table(self, database: Postgres, table: str) -> None:
        rows = database.rows(f"SELECT url, status FROM {table}")
        print(f"broad crawl: {len(rows)} rows for {len(self.urls())} pages")
        each_once([(row["url"], row["status"]) for row in rows], [(url, 200) for url in self.urls()])
