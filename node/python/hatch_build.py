"""Adds the `dolomedes` binary to the wheel. It is built from this checkout, unless DOLOMEDES_BIN names one."""

import os
import subprocess
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


def build_binary(checkout: Path) -> Path:
    subprocess.run([checkout / "node/cargo", "build", "--release", "--workspace", "--bin", "dolomedes"], cwd=checkout, check=True)
    return checkout / os.environ.get("CARGO_TARGET_DIR", "target") / "release/dolomedes"


class BinaryHook(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        binary = os.environ.get("DOLOMEDES_BIN") or build_binary(Path(self.root).parent.parent)
        self.scratch = tempfile.TemporaryDirectory()
        stripped = Path(self.scratch.name, "dolomedes")
        subprocess.run(["strip", "-o", stripped, binary], check=True)
        build_data["shared_scripts"] = {str(stripped): "dolomedes"}
        build_data["pure_python"] = False
        build_data["tag"] = "py3-none-" + sysconfig.get_platform().replace("-", "_")

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self.scratch.cleanup()
