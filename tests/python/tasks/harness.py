"""Runs the commands for common tasks in a directory of their own."""

from kit import Child, binary, temporary_directory
from render.harness import LOCAL, QUICK


class Folder:
    def __init__(self):
        self.path, self.temporary = temporary_directory(), temporary_directory()

    def start(self, *arguments):
        return Child(binary(), *arguments, cwd=self.path, environment={"TMPDIR": str(self.temporary)})

    def run(self, *arguments, code=0):
        return self.start(*arguments).finish(code)

    def fetch(self, *arguments, code=0):
        return self.run(*arguments, *LOCAL, *QUICK, code=code)

    def files(self, below=""):
        found = (path for path in (self.path / below).rglob("*") if path.is_file() and ".dolomedes" not in path.parts)
        return {str(path.relative_to(self.path / below)): path.read_bytes() for path in found}

    def is_clean(self):
        return not [*self.path.iterdir(), *self.temporary.iterdir()]
