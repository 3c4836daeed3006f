"""Several nodes, and an operator's commands for them."""

import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from .checks import TIMEOUT, wait_for
from .child import Child, dolomedes
from .node import Node


class Cluster:
    """The constructor returns when all groups are placed. `timeout` limits each command, in seconds.

    Each node is `node_type(*flags, **options)`. Only the first one gets `data` and the `bootstrap` flags.
    """

    def __init__(
        self,
        size: int,
        *flags: object,
        bootstrap: Sequence[object] = (),
        data: Path | None = None,
        timeout: float = TIMEOUT,
        node_type: Callable[..., Node] = Node,
        **options: Any,
    ) -> None:
        self.timeout = timeout
        first = node_type(*flags, *bootstrap, data=data, **options)
        self.nodes = [first]

        join = ["--join", first.address]
        if first.tls:
            join += ["--token", self("cluster", "token", "create", "--join").stdout.strip()]
        for _ in range(size - 1):
            self.nodes.append(node_type(*flags, *join, **options))
        self("cluster", "placement", "--wait")

    def up(self) -> list[Node]:
        return [node for node in self.nodes if node.is_running()]

    def addresses(self) -> str:
        return ",".join(node.address for node in self.up())

    def start(self, *command: object) -> Child:
        target = self.up()[0].target() if self.nodes[0].tls else ["--insecure", "--to", self.addresses()]
        # What follows `--` belongs to another program.
        end = command.index("--") if "--" in command else len(command)
        return dolomedes(*command[:end], *target, *command[end:])

    def __call__(self, *command: object, code: int | None = 0) -> Child:
        return self.start(*command).finish(code, self.timeout)

    def json(self, *command: object, code: int | None = 0) -> Any:
        done = self(*command, "--json", code=code)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def wait_until_all_vote(self) -> None:
        """Waits until each node is a voter of each group. Fails if a node has exited."""

        def all_vote() -> bool:
            for node in self.nodes:
                assert node.is_running(), f"node {node.id} has exited:\n{node.stderr}"
            groups = self.json("cluster", "status")["groups"]
            return {sum(member["votes"] for member in group["members"]) for group in groups} == {len(self.nodes)}

        wait_for("all nodes to vote", all_vote)
