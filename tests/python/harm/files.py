"""Commands leave the user's files as they are, however much they look like ours."""

import random
import shutil

import pytest

from api.harness import serve
from kit import Site, contains, dolomedes, html, links, temporary_directory
from render.harness import LOCAL, QUICK, Crawl, rule_file

SINKS = ["--warc", "--sink", "parquet", "--sink", "csv"]
RESERVED = "db/shop.sqlite db/000001.log snapshots/g1-1/a spool/1.spool sinks/owner tls/ca-key.pem LOCK NODE FLOOR.tmp operator.token"


class UserFiles(dict):
    def add(self, path, content=b"precious"):
        if not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            self[path] = content

    def add_lookalikes(self, root, chance):
        """Copies files below `root` under similar names."""
        for path in sorted(root.rglob("[!.]*")):
            if path.is_file() and path not in self and root / "db" not in path.parents:
                names = [f"{path.name}.{end}" for end in ("part", "sorted", "bak")] + [f"copy/{path.name}.1"]
                if root.name != "data":
                    names += [f"{path.name}.new", f"{path.stem}-2{path.suffix}", f"old-{path.name}", f"monday/{path.name}"]
                for name in chance.sample(names, len(names) // 2):
                    self.add(path.parent / name, chance.choice([path.read_bytes(), b"precious"]))

    def check(self):
        assert self
        assert [path for path, content in self.items() if not path.exists() or path.read_bytes() != content] == []


def small_site():
    site = Site(default=html(links("/1", "/2")))
    return site.url(), "--rules", rule_file({"name": "page", "fields": {"title": {"css": "title"}}})


@pytest.mark.parametrize("seed", range(3))
def test_a_crawl_keeps_lookalikes(seed):
    chance, own = random.Random(seed), UserFiles()
    job = Crawl(*small_site(), *SINKS).run("--max-pages", "1")
    own.add(job.out / "report.html")
    own.add(job.out.with_name("data") / "snapshots/20240301T020000Z/MANIFEST")
    for options in [*chance.sample([[], ["--refresh"], ["--fresh"]], 3), ["--fresh"]]:
        own.add_lookalikes(job.out, chance)
        own.add_lookalikes(job.out.with_name("data"), chance)
        job.run(*options)
        own.check()
    dolomedes("report", job.out).finish(1)
    own.check()
    assert len([path for path in job.out.rglob("*.parquet") if path not in own]) == 2


def test_the_commands_of_a_cluster_keep_lookalikes():
    chance, own, node = random.Random(1), UserFiles(), serve()
    out, backups, other = temporary_directory(), temporary_directory(), temporary_directory()

    def run(*arguments, code=0):
        return dolomedes(*arguments, "--data-dir", node.data).finish(code)

    own.add(backups / "20240301T020000Z/g0-0")
    own.add(node.data / "jobs/notes.1.99/todo.txt")
    own.add(other / "warc/index.cdxj")
    for _ in range(3):
        run("job", "submit", "--name", "shop", "--seed", *small_site(), *LOCAL, *QUICK, *SINKS, "--wait")
        run("job", "export", "shop", "--out", out, "--replace")
        contains(run("job", "export", "shop", "--out", other, code=1).stderr, "index.cdxj")
        run("job", "delete", "shop", "--yes")
        run("snapshot", "save", "--into", backups, "--keep", "1")
        own.check()
        own.add_lookalikes(out, chance)
        own.add_lookalikes(backups, chance)
    assert len(list(backups.glob("*/MANIFEST"))) == 1
    assert len([path for path in out.rglob("*.parquet") if path not in own]) == 2

    node.kill()
    crawl = ["crawl", *small_site(), *LOCAL, "--out", temporary_directory()]
    for more in ([], ["--fresh"]):
        contains(run(*crawl, *more, code=1).stderr, "belongs to a cluster's node")
    node.start()

    commands = [crawl, [*crawl, "--fresh"], ["node", "--listen", "127.0.0.1:0"], ["snapshot", "restore", "latest", "--from", backups]]
    for name in RESERVED.split():
        project = temporary_directory()
        own.add(project / name)
        for command in commands:
            contains(dolomedes(*command, "--data-dir", project).finish(1).stderr, name.partition("/")[0], "holds files")
    own.check()


@pytest.mark.parametrize("options", [[], ["--refresh"], ["--fresh"]])
def test_added_rows_are_saved_and_told(options):
    job = Crawl(*small_site(), *SINKS).run()
    names = ["items.jsonl", "csv/items/page.csv"]
    for name in names:
        with open(job.out / name, "a") as file:
            file.write("by hand\n")
    job.run(*options)
    for name in names:
        (saved,) = job.out.glob(f"{name}.added-*")
        assert saved.read_text() == "by hand\n" and saved.name in job.stderr
    assert "warning" not in job.run().stderr


def test_the_directories_of_a_release_have_no_records_of_ownership():
    job = Crawl(*small_site(), *SINKS).run()
    (job.out / ".dolomedes-files").unlink()
    (job.out.with_name("data") / ".dolomedes-data").unlink()
    written = list(job.out.rglob("*.parquet"))
    copy = shutil.copytree(job.out / "parquet/items/page", job.out / "parquet/items/monday")
    job.run("--fresh")
    assert [path.exists() for path in written] == [False, False] and list(copy.iterdir())
