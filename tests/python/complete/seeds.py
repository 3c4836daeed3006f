"""Links between the sites of a long seed file."""

from kit import Gate, Response, Site, html, write_file
from render.harness import LOCAL, Crawl
from results.harness import ShopCluster


def sites():
    """Returns a server, a file whose last seeds are `a.test` and `b.test`, and the gate of the front page of `a.test`."""
    site = Site({"/report": html("Report"), "/robots.txt": Response("User-agent: *\nDisallow: /x", "text/plain")})
    gate = Gate(html("".join(f"<a href={site.url('/report', host)}>Report</a>" for host in ["b.test", "c.test"])))
    site.routes["/"] = lambda request: gate(request) if request.headers["Host"].startswith("a.") else html("Home")
    seeds = [site.url("/x", "first.test")] * 5_000 + [site.url("/", "a.test"), site.url("/", "b.test")]
    return site, write_file("seeds.txt", "\n".join(seeds)), gate


def reports(output):
    return [url for url in output.urls() if url.endswith("/report")]


def test_a_crawl_follows_them():
    site, seeds, gate = sites()
    gate.opened.set()
    assert reports(Crawl("--seeds", seeds).run()) == [site.url("/report", "b.test")]


def test_a_job_follows_them_once_they_have_arrived():
    site, seeds, gate = sites()
    cluster = ShopCluster(1)
    cluster("job", "submit", "--name", "shop", "--seeds", seeds, *LOCAL, "--delay", "0")
    # A node reads the sites when it starts a job, and later only now and then.
    cluster.nodes[0].kill()
    gate.opened.set()
    cluster.nodes[0].restart()
    cluster("job", "wait", "shop")
    assert reports(cluster.export()) == [site.url("/report", "b.test")]
