"""Crawls of Debian's MediaWiki, DokuWiki and cgit. Part of `tests/run --long`; `.ci/setup wiki` installs them."""

import json
import os
import random
import re
import shutil
import subprocess
from urllib.parse import unquote

import pytest

from kit import Child, Response, Site, temporary_directory
from render.harness import Crawl

ARTICLES = 60
# A crawl that is still going after this many pages has to name the cause.
BUDGET = 4_000


def run(*command, **options):
    return subprocess.run(command, check=True, capture_output=True, **options).stdout


def prose(seed):
    generator = random.Random(seed)
    return " ".join("".join(generator.choices("aeioubdklmnrst", k=6)) for _ in range(120)) + "."


def children(number):
    """The articles are a tree, which is five levels deep."""
    return [child for child in (2 * number + 1, 2 * number + 2) if child < ARTICLES]


def serve_php(root, *environment):
    server = Child("env", "PHP_CLI_SERVER_WORKERS=2", *environment, "php", "-d", "opcache.enable_cli=1", "-S", "127.0.0.1:0", "-t", root)
    return server.wait_for("PHP", lambda: re.search(r"http://127\.0\.0\.1:\d+", server.stderr))[0]


def mediawiki():
    root, data = "/usr/share/mediawiki", temporary_directory()
    config = data / "LocalSettings.php"
    home = serve_php(root, f"MW_CONFIG_FILE={config}")
    flags = ["--dbtype=sqlite", f"--dbpath={data}", f"--confpath={data}", f"--server={home}", "--scriptpath="]
    run("php", f"{root}/maintenance/install.php", *flags, "--pass=a long secret", "Wiki", "admin")
    with config.open("a") as file:
        file.write(f"$wgCacheDirectory = '{data}/cache'; $wgJobRunRate = 0; $wgPingback = false;\n")
    pages = temporary_directory()
    for revision in range(2):
        (pages / "Main Page").write_text("[[Topic 0]]")
        for number in range(ARTICLES):
            links = " ".join(f"[[Topic {child}]]" for child in children(number))
            (pages / f"Topic {number}").write_text(f"{prose(number)} {links} Revision {revision}. [[Category:Topics {number % 4}]]")
        run("php", f"{root}/maintenance/importTextFiles.php", f"--conf={config}", "--overwrite", *pages.iterdir())
    return f"{home}/index.php/Main_Page", {f"{home}/index.php/Topic_{number}" for number in range(ARTICLES)}


def dokuwiki():
    root = shutil.copytree("/usr/share/dokuwiki", temporary_directory() / "www", ignore=shutil.ignore_patterns("preload.php"))
    shutil.copytree("/etc/dokuwiki", root / "conf", ignore=shutil.ignore_patterns("local.php", "*.auth.php"))
    for name in "pages/topics attic media media_attic media_meta meta cache index locks tmp log".split():
        (root / "data" / name).mkdir(parents=True)
    (root / "conf/local.php").write_text("<?php $conf['savedir'] = './data'; $conf['updatecheck'] = 0; $conf['indexdelay'] = 0;")
    (root / "data/pages/start.txt").write_text("[[topics:topic0]]")
    for number in range(ARTICLES):
        links = " ".join(f"[[topics:topic{child}]]" for child in children(number))
        (root / f"data/pages/topics/topic{number}.txt").write_text(f"====== Topic {number} ======\n{prose(number)} {links}")
    home = serve_php(root)
    return f"{home}/doku.php?id=start", {f"{home}/doku.php?id=topics:topic{number}" for number in range(ARTICLES)}


def cgit():
    repository = temporary_directory()
    git = ["git", "-C", repository, "-c", "user.name=Test", "-c", "user.email=test@example.com"]
    run(*git, "init")
    names = [f"part{number % 4}/file{number}.txt" for number in range(20)]
    for commit in range(40):
        path = repository / names[commit % len(names)]
        path.parent.mkdir(exist_ok=True)
        path.write_text(prose(commit).replace(" ", "\n"))
        run(*git, "add", ".")
        run(*git, "commit", "--message", f"Change {commit}")
    config = repository / ".git/cgitrc"
    config.write_text(f"virtual-root=/\nrepo.url=project\nrepo.path={repository}/.git\n")

    def answer(request):
        variables = {"CGIT_CONFIG": str(config), "PATH_INFO": unquote(request.path), "QUERY_STRING": request.query}
        output = subprocess.run("/usr/lib/cgit/cgit.cgi", env=os.environ | variables, capture_output=True).stdout
        head, _, body = output.partition(b"\n\n")
        headers = dict(line.split(": ", 1) for line in head.decode().splitlines())
        headers.pop("Content-Length", None)
        status = int(headers.pop("Status", "200")[:3])
        return Response(body, headers.pop("Content-Type", "text/plain"), status=status, headers=headers)

    site = Site(default=answer)
    return site.url("/project/"), {site.url(f"/project/tree/{name}") for name in names}


def crawl(seed, budget, *flags):
    job = Crawl(seed, "--max-pages", budget, "--per-host", "2", "--json", *flags)
    crawler = job.start()
    crawler.process.wait()
    fetched = {record["url"] for record in job.records() if record["status"] == 200}
    return fetched, json.loads(crawler.finish().stdout), crawler.stderr


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("start", [mediawiki, dokuwiki, cgit])
def test_a_crawl_has_everything_and_ends_or_says_why_not(start):
    seed, wanted = start()
    if start is not cgit:
        assert wanted - crawl(seed, 3 * ARTICLES)[0] == set()
    # cgit marks all of its links `nofollow`.
    fetched, summary, said = crawl(seed, BUDGET, *["--ignore-robots"] * (start is cgit))
    print(json.dumps(summary), said)
    assert wanted - fetched == set()
    assert summary["pages"] < BUDGET or summary["low_yield"] or summary["largest_pattern"]
