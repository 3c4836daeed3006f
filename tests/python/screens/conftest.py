import pytest

from kit import Node
from screens.harness import User


@pytest.fixture
def server():
    return Node("--allow-net", "127.0.0.1/32", "--delay", "1ms", "--browser", "none", command="serve")


@pytest.fixture
def user():
    with User() as user:
        yield user
        problems = [entry for entry in user.get_log("browser") if entry["source"] != "network"]
        assert not problems, f"script errors or CSP violations: {problems}"
