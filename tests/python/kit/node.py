"""A `dolomedes node` or `dolomedes serve` process on ports that the kernel chooses."""

import os
import re
import shutil
import signal
from contextlib import suppress
from pathlib import Path

from .child import Child, binary
from .http_api import HttpApi
from .resources import temporary_directory
from .routes import Request
from .sockets import Address, inode_of

HTTP = "--http-listen=127.0.0.1:0"  # The flag that gives a node the HTTP API and metrics.


class Node(Child, HttpApi):
    """The constructor returns when the node is ready. `logs` is a directory that keeps the log of each incarnation."""

    def __init__(
        self,
        *flags: object,
        command: str = "node",
        data: Path | None = None,
        tls: bool = False,
        host: str = "127.0.0.1",
        port: int = 0,
        logs: Path | None = None,
        environment: dict[str, str] | None = None,
        cwd: Path | None = None,
    ) -> None:
        self.flags, self.command, self.host, self.logs = flags, command, host, logs
        self.listen = f"{host}:{port}"
        self.data = data or temporary_directory() / "data"
        self.tls = tls or command == "serve"
        self.id = 0
        super().__init__(*self.command_line(), environment=environment, cwd=cwd)
        self.wait_until_ready()

    def command_line(self) -> list[object]:
        security = [] if self.tls else ["--insecure"]
        return [binary(), self.command, "--listen", self.listen, "--data-dir", self.data, *security, *self.flags]

    def wait_until_ready(self) -> None:
        up = self.announced(r"node (\d+) of cluster \S+ is up.* (\S+)\n")
        self.id, self.address = int(up[1]), up[2]

        if self.command == "serve" or HTTP in self.flags:
            self.http_address = self.announced(r"http://(127\.0\.0\.1:\d+)")[1]
            self.wait_for("readiness", lambda: self.call("GET", "/readyz").status == 200)

    def announced(self, pattern: str) -> re.Match[str]:
        return self.wait_for(f"the log line `{pattern}`", lambda: re.search(pattern, self.stderr))

    def start(self) -> None:
        """Starts it again with the same flags, new ports and an empty log."""
        assert not self.is_running(), f"node {self.id} is still running"
        self.spawn(*self.command_line())
        self.wait_until_ready()

    def restart(self, *flags: object) -> None:
        """Kills it, and starts it with only these flags."""
        self.kill()
        self.flags = flags
        self.start()

    def kill(self) -> None:
        super().kill()
        if self.logs:
            shutil.copy(self.directory / "stderr", self.logs / f"node-{self.id}-process-{self.process.pid}.log")

    def target(self) -> list[str]:
        """The flags that connect a command to this node."""
        return ["--data-dir", str(self.data)] if self.tls else ["--insecure", "--to", self.address]

    def files(self, pattern: str = "*/out/pages.jsonl") -> list[Path]:
        """The files of its jobs that are not empty."""
        return [path for path in (self.data / "jobs").glob(pattern) if path.is_file() and path.stat().st_size]

    def has_sent(self, request: Request) -> bool:
        """Whether a request that awaits its response is this node's, so that a site can treat the nodes differently."""
        return self.has_connection(*request.ends)

    def has_connection(self, client: Address, server: Address) -> bool:
        """Whether it has opened the connection between these ends."""
        inode = inode_of(client, server)
        with suppress(OSError):
            for descriptor in Path(f"/proc/{self.process.pid}/fd").iterdir():
                with suppress(OSError):
                    if os.readlink(descriptor) == f"socket:[{inode}]":
                        return True
        return False

    def image(self) -> Path:
        """A copy of its disk at one instant."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)
        copy = shutil.copytree(self.data, temporary_directory() / "data")
        self.process.send_signal(signal.SIGCONT)
        return copy
