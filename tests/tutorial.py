#!/usr/bin/env python3
"""Runs the examples of README.md and docs/tutorial.md, and checks that they print what the pages show.

Each page runs in one Bash process in a temporary directory that holds only docs/shop.py.

- In a `console` block, a line that starts with `$ ` is a command. It continues after a trailing `\\` or `|`. It must succeed
  and print exactly the lines below it, on standard output and standard error together.
- In that output, `…` matches any text within a line. On a line of its own, it matches any number of lines.
- A `yaml` block is written to the file that the text before it names, as in "Save this as `shop.yaml`:".
- Each port of 127.0.0.1 that a page mentions is replaced with a free one.
"""

import argparse
import os
import re
import select
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent / "python"))

from kit import free_port, start_watchdog

ROOT = Path(__file__).resolve().parent.parent
PAGES = [ROOT / "README.md", ROOT / "docs/tutorial.md"]
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^\$ ((?:.*[\\|]\n)*.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
SAVE_AS = re.compile(r"[Ss]ave [^`]* as\s`([\w.-]+)`:\s*\Z")
# Bash reports a killed background job at a time of its own choosing.
JOB_NOTICE = re.compile(r"^bash: line \d+: +\d+ Killed .*\n", re.MULTILINE)


class Failure(Exception):
    """The page is malformed, or does not work as written."""


@dataclass(frozen=True)
class File:
    name: str
    text: str


@dataclass(frozen=True)
class Command:
    line: int
    text: str
    output: str


def parse(markdown: str) -> list[File | Command]:
    steps: list[File | Command] = []
    for block in BLOCK.finditer(markdown):
        language, body = block.groups()
        line = markdown.count("\n", 0, block.start()) + 1
        if language == "yaml":
            name = SAVE_AS.search(markdown, 0, block.start())
            if not name:
                raise Failure(f"line {line}: the text before this block does not say where to save it")
            steps.append(File(name[1], body))
        elif language == "console":
            if not body.startswith("$ "):
                raise Failure(f"line {line}: a console block must start with a command")
            for command in COMMAND.finditer(body):
                steps.append(Command(line + 1 + body.count("\n", 0, command.start()), command[1], command[2]))
    if not any(isinstance(step, Command) for step in steps):
        raise Failure("the page has no commands")
    return steps


def matches(shown: str, printed: str) -> bool:
    lines = (
        r"(?:.*\n)*" if line.strip() == "…" else ".*".join(map(re.escape, line.split("…"))) + r"\n"
        for line in shown.splitlines()
    )
    return re.fullmatch("".join(lines), printed) is not None


def with_free_ports(markdown: str) -> str:
    ports = {shown: str(free_port()) for shown in set(re.findall(r"127\.0\.0\.1:(\d+)", markdown))}
    return re.sub(r"\b\d+\b", lambda number: ports.get(number[0], number[0]), markdown)


@contextmanager
def bash(directory: Path, tools: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Starts Bash in a new process group, and kills that group at the end."""
    with start_watchdog() as watchdog, subprocess.Popen(
        ["bash", "-u", "-o", "pipefail"],
        cwd=directory,
        env={"PATH": f"{tools}:{os.environ['PATH']}", "HOME": str(directory), "LC_ALL": "C"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        bufsize=0,
        process_group=watchdog.pid,
    ) as shell:
        try:
            yield shell
        finally:
            os.killpg(watchdog.pid, signal.SIGKILL)


def check(shell: subprocess.Popen[bytes], command: Command, capture: Path, deadline: float) -> None:
    assert shell.stdin and shell.stdout
    capture.touch()
    shell.stdin.write(f"{{ {command.text}\n}} < /dev/null >> '{capture}' 2>&1; echo $?\n".encode())
    ended = select.select([shell.stdout], [], [], max(0, deadline - time.monotonic()))[0]
    code = shell.stdout.readline().decode().strip() if ended else None
    # A terminal shows neither the byte order mark nor the carriage returns of a CSV file.
    printed = JOB_NOTICE.sub("", capture.read_text(encoding="utf-8-sig", errors="replace"))
    if code is None:
        problem = "timed out"
    elif code != "0":
        problem = f"exited with code {code}" if code else "ended the shell"
    elif not matches(command.output, printed):
        problem = "printed something else"
    else:
        return
    raise Failure(
        f"line {command.line}: the command {problem}\n$ {command.text}\n"
        f"--- the page shows\n{command.output}--- the command printed\n{printed}"
    )


def run(page: Path, binary: Path, deadline: float) -> int:
    """Runs one page and returns the number of its commands."""
    with ExitStack() as stack:
        steps = parse(with_free_ports(page.read_text(encoding="utf-8")))
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dolomedes-test-")))
        work, tools = scratch / "work", scratch / "bin"
        work.mkdir()
        tools.mkdir()
        (tools / "dolomedes").symlink_to(binary)
        (work / "shop.py").symlink_to(ROOT / "docs/shop.py")
        shell = stack.enter_context(bash(work, tools))
        try:
            for step in steps:
                if isinstance(step, File):
                    (work / step.name).write_text(step.text, encoding="utf-8")
                else:
                    check(shell, step, scratch / f"line-{step.line}", deadline)
        except Failure as failure:
            tails = (
                f"--- the end of {log.name}\n{log.read_text(errors='replace')[-1500:]}"
                for log in sorted(work.glob("*.log"))
            )
            raise Failure(f"{failure}{''.join(tails)}") from None
    return sum(isinstance(step, Command) for step in steps)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="the dolomedes binary")
    parser.add_argument("pages", type=Path, nargs="*", default=PAGES, help="default: the README and the tutorial")
    parser.add_argument("--timeout", type=float, default=200, help="seconds for all pages; only catches hangs")
    args = parser.parse_args()
    if not args.binary.is_file():
        parser.error(f"{args.binary} is not a file")
    # Unwinds, so that the shell and its children are killed too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    deadline = time.monotonic() + args.timeout
    for page in args.pages:
        try:
            print(f"{page}: {run(page, args.binary.resolve(), deadline)} commands passed", flush=True)
        except Failure as failure:
            sys.exit(f"{page}: {failure}")


if __name__ == "__main__":
    main()
