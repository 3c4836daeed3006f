"""Many or slow clients keep out neither members, nor operators, nor each other."""

from crowds.clients import PREFIX, Watchers, stalled_reader, submit_table
from kit import HTTP, Cluster, Node, contains, dolomedes, equal, wait_for

# With this limit on open files, a node holds 128 clients.
FILES, SEATS = 1024, 128


def run(*command):
    return dolomedes(*command).finish()


class SmallNode(Node):
    def command_line(self):
        return ["prlimit", f"--nofile={FILES}", *super().command_line()]


def test_a_full_node_refuses_clients_and_has_room_for_members_and_operators():
    cluster = Cluster(3, HTTP, node_type=SmallNode)
    first, _, third = cluster.nodes
    watchers = Watchers(first.address, SEATS + 20)
    wait_for("the watchers", lambda: watchers.watching() == SEATS)

    refused = first.call("GET", "/v1/jobs")
    equal(refused.status, 503)
    contains(refused.text, f"limit of {SEATS} client connections")
    wait_for("the metric", lambda: f"crawler_client_connections {SEATS}" in first.call("GET", "/metrics").text)
    contains(cluster("cluster", "health").stdout, "healthy", f"node {first.id} has reached its limit of {SEATS} client connections")

    third.restart(HTTP)
    only_third = ["--insecure", "--to", third.address]
    wait_for("the watchers", lambda: watchers.watching() == SEATS)
    run("registry", "set", f"{PREFIX}a", "news", *only_third)
    wait_for("the change", lambda: watchers.have_seen("news") == SEATS)
    for command in ["cluster", "status"], ["job", "list"]:
        run(*command, "--insecure", "--to", first.address)
    run("registry", "set", f"{PREFIX}a", "elsewhere", "--insecure", "--to", first.address)

    watchers.close()
    wait_for("a free seat", lambda: first.call("GET", "/v1/jobs").status == 200)


def test_watchers_on_a_follower_do_not_hold_up_the_calls_that_it_passes_on():
    cluster = Cluster(2)
    leader = cluster.json("cluster", "status")["groups"][0]["leader"]
    follower = next(node for node in cluster.nodes if node.id != leader)
    watchers = Watchers(follower.address, 4, each=200, reads=False)
    wait_for("the watchers", lambda: watchers.watching() == 800)
    for number in range(12):
        run("registry", "set", f"{PREFIX}{number}", "x" * 60_000, "--insecure", "--to", follower.address)


def test_stalled_readers_leave_the_api_to_others():
    cluster = Cluster(1, HTTP)
    node = cluster.nodes[0]
    submit_table(cluster, 2)
    paths = [f"/v1/jobs/shop/{path}" for path in ("items", "changes", "current", "download?kind=items")]
    for path in paths[:1] * 100 + paths * 5:
        stalled_reader(node, path)

    equal(node.call("GET", "/v1/jobs").status, 200)
    equal([node.call("GET", path).text.count("x" * 10_000) for path in paths], [200] * 4)
