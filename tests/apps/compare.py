"""Checks that Dolomedes finds the same routes and words as Playwright in docsify, Vue Router and swagger-ui.

Start it with tests/apps/run, which installs the packages. The modes are `crawl --render always`, `crawl --render auto`,
and a job with `--render always` on three nodes.
"""

import argparse
import difflib
import json
import os
import shutil
import signal
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

import oracle
from app_server import application
from kit import Cluster, cleanup, dolomedes, temporary_directory, use_binary

MODES = ["always", "auto", "cluster"]
BROWSERS = "2"
TIMEOUT_SECONDS = 600
MAX_CHANGES_SHOWN = 4
OPTIONS = ["--allow-net", "127.0.0.0/8", "--delay", "0", "--per-host", BROWSERS, "--content", "text"]


@dataclass(frozen=True)
class App:
    ready: str
    # Guards against two crawlers that agree because the application is broken. Includes swagger-ui's JSON file.
    routes: int


APPS = {"docsify": App("#main h1", 9), "vue": App("main article", 8), "swagger": App(".opblock", 7)}


def run_job(cluster: Cluster, name: str, start: str, out: Path) -> None:
    cluster.wait_until_all_vote()
    cluster("job", "submit", "--name", name, "--seed", start, "--render", "always", *OPTIONS)
    cluster("job", "wait", name)
    cluster("job", "export", name, "--out", out)


def crawl(browser: str, mode: str, start: str, out: Path) -> None:
    flags = [*OPTIONS, "--render", mode, "--browser", browser, "--browsers", BROWSERS]
    dolomedes("crawl", start, *flags, "--out", out, "--data-dir", f"{out}-data").finish(timeout=TIMEOUT_SECONDS)


def text_differences(ours: str, theirs: oracle.Text) -> list[str]:
    our_words, their_words = ours.split(), theirs.unstyled.split()
    changes = [
        f"{' '.join(our_words[a:b])[:120]!r} instead of {' '.join(their_words[c:d])[:120]!r}"
        for kind, a, b, c, d in difflib.SequenceMatcher(None, our_words, their_words, autojunk=False).get_opcodes()
        if kind != "equal"
    ]
    if len(changes) > MAX_CHANGES_SHOWN:
        changes[MAX_CHANGES_SHOWN:] = [f"{len(changes) - MAX_CHANGES_SHOWN} more changes"]
    # CSS changes case and separates inline elements, so a visible word may be a part of one of our words.
    missing = [word for word in dict.fromkeys(theirs.visible.split()) if word.casefold() not in ours.casefold()]
    return changes + ([f"{len(missing)} visible words are missing, such as {missing[:8]}"] if missing else [])


def differences(out: Path, start: str, expected: dict[str, oracle.Text]) -> list[str]:
    with (out / "pages.jsonl").open("rb") as lines:
        records = [json.loads(line) for line in lines]
    counts = Counter(record["url"] for record in records)
    found = [(url, f"{counts[url]} records") for url in expected if counts[url] != 1]
    for record in records:
        url = record["url"]
        if url not in expected:
            found.append((url, f"not a route for Playwright; linked from {record['referrer']}"))
        elif expected[url].is_html and not record.get("render"):
            found.append((url, f"not rendered; error {record['error']}, notes {record['notes']}"))
        else:
            found += [(url, change) for change in text_differences(record["content"] or "", expected[url])]
    return [f"/{url.removeprefix(start)}: {difference}" for url, difference in found]


def ask_oracle(browser: str, name: str, start: str) -> dict[str, oracle.Text]:
    pages = {}
    for url, text in oracle.crawl(browser, start, APPS[name].ready):
        print(f"{name}: Playwright read /{url.removeprefix(start)}", file=sys.stderr)
        pages[url] = text
    if len(pages) != APPS[name].routes:
        sys.exit(f"Playwright found {len(pages)} routes in {name} instead of {APPS[name].routes}")
    return pages


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/apps/run", description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--browser", default="chromium-headless-shell", help="for both crawlers (default: %(default)s)")
    parser.add_argument("--apps", nargs="+", choices=APPS, default=list(APPS))
    parser.add_argument("--modes", nargs="+", choices=MODES, default=MODES)
    parser.add_argument("--json", action="store_true", help="print one JSON object per application and mode")
    args = parser.parse_args()
    use_binary(args.binary)
    browser = os.path.abspath(shutil.which(args.browser) or sys.exit(f"cannot run {args.browser}; install it"))
    signal.signal(signal.SIGTERM, lambda received, _: sys.exit(128 + received))

    failed = False
    with cleanup:
        scratch = temporary_directory()
        cluster = None
        for name in dict.fromkeys(args.apps):
            start = cleanup.enter_context(application(name))
            expected = ask_oracle(browser, name, start)
            words = sum(len(text.unstyled.split()) for text in expected.values())
            for mode in dict.fromkeys(args.modes):
                print(f"{name}: crawling in mode {mode}", file=sys.stderr)
                out = Path(scratch, f"{name}-{mode}")
                try:
                    if mode == "cluster":
                        cluster = cluster or Cluster(3, "--browser", browser, "--browsers", BROWSERS, tls=True, timeout=120)
                        run_job(cluster, name, start, out)
                    else:
                        crawl(browser, mode, start, out)
                    found = differences(out, start, expected)
                except AssertionError as error:
                    found = [str(error)]
                failed |= bool(found)
                result = {"app": name, "mode": mode, "routes": len(expected), "words": words, "differences": found}
                line = f"{name:8} {mode:8} {len(expected)} routes, {words} words, {len(found)} differences"
                print(json.dumps(result) if args.json else "\n  ".join([line, *found]), flush=True)
    sys.exit(failed)


if __name__ == "__main__":
    main()
