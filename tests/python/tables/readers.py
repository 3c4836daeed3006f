"""Every reader of results agrees with the site, and so with the others, after random nights."""

import json
import random

import pytest

from kit import Node, Response, Site, dolomedes, html, links, temporary_directory
from render.harness import LOCAL, QUICK, Crawl, json_lines
from tables.harness import Postgres

PATHS = [f"/{it}" for it in range(24)]
ANSWERS = ["same", "same", "confirm", "edit", "edit", 301, 302, 404, 410, 500]
OPTIONS = ["--content", "text", "--max-attempts", "1"]


class Nights(Site):
    """`texts` has the content that each page had when it last answered with any, and `statuses` its latest status."""

    def __init__(self, seed):
        super().__init__({"/": html(links(*PATHS))})
        self.random, self.texts, self.statuses = random.Random(seed), {}, {}

    def change(self, night):
        for path in PATHS:
            answer = self.random.choice(ANSWERS)
            self.statuses[path] = answer if isinstance(answer, int) else 200
            if isinstance(answer, int):
                self.routes[path] = Response(status=answer, headers={"Location": "/"})
                if answer in (301, 404, 410):
                    self.texts.pop(path, None)
                continue
            if answer == "edit" or path not in self.texts:
                self.texts[path] = f"page {path} of night {night}"
            self.routes[path] = tagged(self.texts[path], answer == "confirm")

    def by_path(self, lines, key):
        return {path: line[key] for line in lines if (path := "/" + line["url"].rsplit("/", 1)[1]) in PATHS}


def tagged(text, heeds_tags):
    tag = json.dumps(text.replace(" ", "-"))
    page = html(text, headers={"ETag": tag})
    return lambda request: Response(status=304) if heeds_tags and request.headers["If-None-Match"] == tag else page


def check_output(site, out, before):
    report = json.loads(dolomedes("report", out, "--json").finish().stdout)
    assert site.by_path(report["broken"]["rows"], "status") == {path: it for path, it in site.statuses.items() if it >= 400}
    if before is not None:
        changes = site.by_path(json_lines(dolomedes("changes", out, "--json").finish().stdout), "change")
        assert changes.keys() == {it for it in PATHS if before.get(it) != site.texts.get(it)}
        assert {path for path, change in changes.items() if change == "gone"} == before.keys() - site.texts.keys()


@pytest.mark.parametrize("seed", range(2))
def test_all_readers_agree(seed):
    site, database, root = Nights(seed), Postgres(), temporary_directory()
    node = Node(*LOCAL, command="serve")
    whole = Crawl(site.url(), "--refresh", *OPTIONS, "--save", root / "table.json")
    pruned = Crawl(site.url(), "--refresh", *OPTIONS, "--keep", "1", "--sink", database.url)
    for night in range(5):
        before = dict(site.texts) if night else None
        site.change(night)

        summary = json.loads(whole.start("--json").finish().stdout)["this_run"]
        assert summary["changes"].get("gone", 0) == sum(site.statuses[it] in (404, 410) for it in before or [])
        saved = json.loads((root / "table.json").read_text())
        assert site.by_path(saved, "status") == site.statuses
        assert all(text == site.texts[path] for path, text in site.by_path(saved, "content").items() if site.statuses[path] == 200)
        check_output(site, whole.out, before)

        check_output(site, pruned.run().out, before)
        rows = database.rows("SELECT url, status FROM pages")
        assert sorted((it["url"], it["status"]) for it in rows) == sorted((it["url"], it["status"]) for it in pruned.records())

        command = ["refresh", "a"] if night else ["submit", "--name", "a", "--seed", site.url(), *OPTIONS, *LOCAL, *QUICK]
        dolomedes("job", *command, "--wait", *node.target()).finish()
        assert site.by_path(json_lines(node.call("GET", "/v1/jobs/a/current?kind=pages").text), "content") == site.texts
        dolomedes("job", "export", "a", "--replace", "--out", root / "export", *node.target()).finish()
        check_output(site, root / "export", before)
