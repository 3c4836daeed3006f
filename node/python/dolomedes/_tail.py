"""Reads the output files of a crawl while they grow."""

import hashlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

# The bookmarks of where the last whole loop has ended, and where the latest recrawl has begun.
LOOP_END = ".dolomedes-python"
ROUND_START = ".dolomedes-python-round"
# The bytes before a bookmark that show whether the file is still the same.
WITNESS_BYTES = 4096


class Tail:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.offset = 0

    def read(self) -> Iterator[dict[str, Any]]:
        """The whole lines that are new."""
        if not self.path.exists():
            return
        with self.path.open("rb") as file:
            file.seek(self.offset)
            for line in file:
                if not line.endswith(b"\n"):
                    return
                self.offset += len(line)
                yield json.loads(line)

    def line_start(self, offset: int) -> int:
        """The first at or after an offset."""
        if offset <= 0:
            return 0
        with self.path.open("rb") as file:
            file.seek(offset - 1)
            return offset - 1 + len(file.readline())

    def _mark(self, offset: int) -> str:
        start = max(0, offset - WITNESS_BYTES)
        with self.path.open("rb") as file:
            file.seek(start)
            return f"{offset} {hashlib.sha256(file.read(offset - start)).hexdigest()}"

    def save_bookmark(self, name: str) -> None:
        if self.path.exists():
            self.path.with_name(name).write_text(self._mark(self.offset))

    def seek_bookmark(self, name: str) -> None:
        """Stays at the start if there is no valid one."""
        try:
            mark = self.path.with_name(name).read_text()
            offset = int(mark.partition(" ")[0])
            if mark == self._mark(offset):
                self.offset = offset
        except (OSError, ValueError):
            return
