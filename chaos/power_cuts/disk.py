"""A model of a file system that promises no more than POSIX: only a sync makes anything durable.

A cut keeps the oldest of a directory's unsynced changes. A file keeps any of its unsynced sizes, and each sector any of its
unsynced contents, which are zeros if it was never written. Syncing a file does not make its name durable.
"""

import os
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from recorder import Call, unquote

# Contents by relative path; None for a directory.
Image = dict[str, bytes | None]


@dataclass
class File:
    # Each is an offset and the bytes written there, or a new size and None.
    changes: list[tuple[int, bytes | None]] = field(default_factory=list)
    synced: int = 0
    size: int = 0

    def change(self, offset: int, data: bytes | None) -> None:
        self.changes.append((offset, data))
        self.size = offset if data is None else max(self.size, offset + len(data))

    def after(self, count: int) -> bytearray:
        content = bytearray()
        for offset, data in self.changes[:count]:
            content.extend(bytes(max(0, offset - len(content))))
            if data is None:
                del content[offset:]
            else:
                content[offset : offset + len(data)] = data
        return content

    def torn(self, count: int, rng: Random) -> bytearray:
        """The content after `count` changes, with some sectors in an older state."""
        content = self.after(count)
        sector = rng.choice([512, 4096])
        older = self.after(rng.randint(self.synced, count))
        size = len(content)
        if size > len(older) and rng.random() < 0.2:
            size = max(len(older), rng.randint(len(older), size) // sector * sector)
        loss = rng.choice([0.1, 0.5, 1])
        for start in range(0, size, sector):
            if rng.random() < loss:
                content[start : start + sector] = older[start : start + sector].ljust(sector, b"\0")
        return content[:size]


@dataclass
class Directory:
    # Each sets or removes names atomically.
    changes: list[dict[str, "File | Directory | None"]] = field(default_factory=list)
    synced: int = 0

    def after(self, count: int | None = None) -> dict[str, "File | Directory"]:
        entries = {name: node for change in self.changes[:count] for name, node in change.items()}
        return {name: node for name, node in entries.items() if node}


@dataclass
class Handle:
    node: File | Directory
    path: Path
    appends: bool
    offset: int = 0


class Disk:
    """Follows the calls that touch the directory `root`, which starts empty."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.top = Directory()
        self.handles: dict[tuple[int, str], Handle] = {}
        # For each thread in a sync, how many changes that sync covers.
        self.syncing: dict[int, int] = {}

    def apply(self, call: Call) -> bool:
        """Returns whether the call has changed what a cut can leave."""
        descriptor = (call.process, call.arguments[0])
        handle = self.handles.get(descriptor)
        if call.result is None:
            if call.name == "close":
                self.handles.pop(descriptor, None)
            elif handle and call.name in ("fsync", "fdatasync"):
                self.syncing[call.thread] = len(handle.node.changes)
            return False
        if call.name.startswith(("open", "mkdir", "rename", "link", "unlink", "rmdir")):
            return self.apply_to_paths(call)
        return handle is not None and self.apply_to_handle(call, call.result, handle)

    def apply_to_handle(self, call: Call, result: int, handle: Handle) -> bool:
        node = handle.node
        match call.name, node:
            case "fsync" | "fdatasync", _:
                node.synced = max(node.synced, self.syncing.pop(call.thread))
            case "write", File() as file:
                offset = file.size if handle.appends else handle.offset
                file.change(offset, unquote(call.arguments[1])[:result])
                handle.offset = offset + result
            case "pwrite64", File() as file:
                file.change(int(call.arguments[3]), unquote(call.arguments[1])[:result])
            case "ftruncate", File() as file:
                file.change(int(call.arguments[1]), None)
            case "lseek", _:
                handle.offset = result
            case "fcntl", _ if call.arguments[1].startswith("F_DUPFD"):
                self.handles[call.process, str(result)] = handle
        return call.name not in ("lseek", "fcntl", "close")

    def apply_to_paths(self, call: Call) -> bool:
        paths = []
        for before, argument in zip(["", *call.arguments], call.arguments):
            if argument.startswith('"'):
                base = self.handles.get((call.process, before))
                paths.append(Path(os.path.normpath(Path(base.path if base else "", os.fsdecode(unquote(argument))))))
        if not all(path.is_relative_to(self.root) for path in paths):
            return False
        path = paths[0]
        node = self.find(path)
        if call.name.startswith("open"):
            flags = next(argument for argument in call.arguments if argument.startswith("O_"))
            if not node and "O_CREAT" in flags:
                node = File()
                self.change(path.parent, {path.name: node})
            elif isinstance(node, File) and "O_TRUNC" in flags:
                node.change(0, None)
            if node:
                self.handles[call.process, str(call.result)] = Handle(node, path, "O_APPEND" in flags)
            return "O_CREAT" in flags
        if call.name.startswith("mkdir"):
            self.change(path.parent, {path.name: Directory()})
        elif call.name.startswith("rename") and path.parent == paths[1].parent:
            self.change(path.parent, {path.name: None, paths[1].name: node})
        else:
            for target in paths[1:]:
                self.change(target.parent, {target.name: node})
            if not call.name.startswith("link"):
                self.change(path.parent, {path.name: None})
        return True

    def find(self, path: Path) -> File | Directory | None:
        node: File | Directory | None = self.top
        for name in path.relative_to(self.root).parts:
            node = node.after().get(name) if isinstance(node, Directory) else None
        return node

    def change(self, path: Path, entries: dict[str, File | Directory | None]) -> None:
        directory = self.find(path)
        if not isinstance(directory, Directory):
            raise RuntimeError(f"the recording lacks the creation of {path}")
        directory.changes.append(entries)

    def image(self, keep: Random | bool) -> Image:
        """What a cut leaves now. It keeps a random part of the unsynced changes, all of them, or none."""
        image: Image = {}
        pending: list[tuple[Path, File | Directory]] = [(Path(), self.top)]
        while pending:
            path, node = pending.pop()
            count = len(node.changes) if keep else node.synced
            if isinstance(keep, Random):
                count = keep.choice([count, keep.randint(node.synced, count)])
            if isinstance(node, Directory):
                image[str(path)] = None
                pending.extend((path / name, child) for name, child in node.after(count).items())
            elif isinstance(keep, Random) and count > node.synced:
                image[str(path)] = bytes(node.torn(count, keep))
            else:
                image[str(path)] = bytes(node.after(count))
        return image


def read_image(root: Path) -> Image:
    return {str(path.relative_to(root)): None if path.is_dir() else path.read_bytes() for path in [root, *root.rglob("*")]}


def write_image(image: Image, root: Path) -> None:
    for name, content in image.items():
        if content is None:
            (root / name).mkdir()
        else:
            (root / name).write_bytes(content)
