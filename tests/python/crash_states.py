"""A quick share of the drill `crash-states`."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

DRILL = Path(__file__).parents[2] / "chaos/power_cuts/cuts.py"


@pytest.mark.parametrize("workload", ["crawl", "node", "commands"])
def test_a_power_cut_loses_nothing(workload):
    command = [sys.executable, DRILL, os.environ["DOLOMEDES_BIN"], "--only", workload, "--cuts", "15", "--json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout)["verdict"] == "kept"
