"""A node whose network fails loses its hosts to another, but a site's own refusal binds them all."""

import itertools
from collections import Counter

import pytest

from complete.notices import article, front, prose
from kit import NOT_FOUND, Cluster, Response, Site, html, links, redirect, wait_for
from render.harness import LOCAL, json_lines, rule_file


class Web:
    """Sites of five articles. The first node that comes gets `lie(request)` in their place."""

    def __init__(self, count, lie, *options):
        self.cluster, self.lie, self.victim = Cluster(2), lie, None
        self.site = Site(default=self.answer)
        seeds = [self.site.url(host=f"site{number}.test") for number in range(count)]
        self.cluster("job", "submit", "--name", "a", "--seed", *seeds, *LOCAL, "--delay", "300ms", "--retry-delay", "50ms", *options)

    def answer(self, request):
        node = next(node for node in self.cluster.nodes if node.has_sent(request))
        self.victim = self.victim or node
        return self.lie(request) if self.lie and node is self.victim else truth(request)


def truth(request):
    return {"/": front(5), "/robots.txt": NOT_FOUND}.get(request.path) or article(request)


TITLES = {"name": "page", "match": {"url": "/a/"}, "key": ["url"], "fields": {"url": {"template": "{{ url }}"}, "title": {"css": "title"}}}


@pytest.mark.parametrize("lie", [None, Response(status=403), Response(status=511), Response(status=407), html("Accept the terms"), redirect("http://portal.example/")])
def test_another_node_gets_the_pages_and_health_names_the_first(lie):
    web = Web(24, lambda _: lie, "--rules", rule_file(TITLES))
    web.cluster("job", "wait", "a", "--strict")
    assert len(json_lines(web.cluster("job", "items", "a").stdout)) == 120
    problems = web.cluster.json("cluster", "health")["problems"]
    assert [(it["kind"], it["nodes"]) for it in problems] == [("fetch", [web.victim.id])]


class Portal(Web):
    """The victim knows the real robots.txt of one site, as it does after taking that host over from a sound node."""

    def __init__(self):
        self.arrivals = itertools.count()
        super().__init__(12, self.portal, "--rules", rule_file(TITLES))

    def portal(self, _):
        if next(self.arrivals):
            return redirect("http://portal.example/")
        wait_for("three other sites to fail", lambda: sum(n > 1 for n in Counter(it.url for it in self.site.requests("/robots.txt")).values()) >= 3)
        return NOT_FOUND


def test_a_portal_that_robots_txt_has_shown_is_recognised_in_pages():
    web = Portal()
    web.cluster("job", "wait", "a", "--strict")
    assert len(json_lines(web.cluster("job", "items", "a").stdout)) == 60


@pytest.mark.parametrize(("count", "sound_pages", "options"), [(1, 2, []), (2, 3, []), (1, 1, ["--per-host", 3, "--delay", "1ms"]), (1, 5, [])])
def test_a_node_with_few_sites_that_falls_behind_a_portal_loses_no_page(count, sound_pages, options):
    cluster, served, victims = Cluster(2), Counter(), []

    def answer(request):
        node = next(node for node in cluster.nodes if node.has_sent(request))
        if not victims and served[node] >= sound_pages:
            victims.append(node)
        if node in victims:
            return redirect(f"http://portal.example/?to={request.path}")
        served[node] += request.path != "/robots.txt"
        return truth(request)

    site = Site(default=answer)
    seeds = [site.url(host=f"site{number}.test") for number in range(count)]
    cluster("job", "submit", "--name", "a", "--seed", *seeds, *LOCAL, "--rules", rule_file(TITLES), *(options or ["--delay", "100ms"]))
    cluster("job", "wait", "a", "--strict")
    assert victims and len(json_lines(cluster("job", "items", "a").stdout)) == 5 * count


def test_a_site_s_own_redirects_to_other_sites_blame_no_node():
    def answer(request):
        return redirect(f"http://partner.example{request.path}") if request.path in ("/a/1", "/a/3") else truth(request)

    cluster, site = Cluster(2), Site(default=answer)
    cluster("job", "submit", "--name", "a", "--seed", *(site.url(host=f"site{number}.test") for number in range(2)), *LOCAL, "--rules", rule_file(TITLES))
    cluster("job", "wait", "a", "--strict")
    assert len(json_lines(cluster("job", "items", "a").stdout)) == 6
    assert not cluster.json("cluster", "health")["problems"] and "unlike another node" not in cluster("job", "logs", "a").stdout


@pytest.mark.parametrize("count", [2, 12])
def test_a_node_that_joins_behind_a_portal_loses_no_page_of_the_hosts_that_it_takes_over(count):
    cluster, is_resumed, lies = Cluster(2), False, []
    late = cluster.nodes[1]

    def answer(request):
        if is_resumed and late.has_sent(request):
            lies.append(request)
            return redirect(f"http://portal.example/?to={request.path}")
        if not request.path.startswith("/a/"):
            return NOT_FOUND
        # The sites have no end until the late node has come.
        more = [] if lies else [f"/a/{int(request.path.removeprefix('/a/')) + 1}"]
        return html(prose(request.path, 30) + links(*more), title=request.path)

    cluster("cluster", "drain", late.id)
    site = Site(default=answer)
    seeds = [site.url("/a/0", host=f"site{number}.test") for number in range(count)]
    cluster("job", "submit", "--name", "a", "--seed", *seeds, *LOCAL, "--delay", "500ms", "--rules", rule_file(TITLES))
    wait_for("the sites", lambda: len(site.requests("/a/1")) >= count)
    is_resumed = True
    cluster("cluster", "drain", late.id, "--undo")
    cluster("job", "wait", "a", "--strict")
    requested = {it.url for it in site.log if it.path != "/robots.txt"}
    assert lies
    assert len(json_lines(cluster("job", "items", "a").stdout)) == len(requested)


def test_one_sites_ban_is_not_tried_from_another_node():
    web = Web(1, lambda _: Response(status=403))
    assert [it["kind"] for it in web.cluster.json("job", "wait", "a", code=None)["shortfalls"]] == ["status_403"]
    assert len(web.site.log) == 2


@pytest.mark.parametrize("status", [502, 511])
def test_a_gateway_is_passed_for_a_single_site_too(status):
    web = Web(1, lambda _: Response(status=status), "--rules", rule_file(TITLES))
    web.cluster("job", "wait", "a", "--strict")
    assert len(json_lines(web.cluster("job", "items", "a").stdout)) == 5


def test_what_only_one_node_misses_is_not_deleted():
    web = Web(4, None, "--rules", rule_file(TITLES))
    web.cluster("job", "wait", "a", "--strict")
    web.lie = lambda it: {"/": front(4), "/a/4": NOT_FOUND}.get(it.path) or truth(it)
    web.cluster("job", "refresh", "a", "--wait", "--strict")
    assert len(json_lines(web.cluster("job", "items", "a").stdout)) == 20


def test_an_item_is_not_deleted_if_it_moves_to_a_page_that_one_node_misses():
    cluster, first, place = Cluster(2), [], ["/a/4"]

    def answer(request):
        if request.path == "/":
            return html("".join(f"<a href={path}>Article</a>" for path in ["/a/0", "/a/1", "/a/2", "/a/3", *place]))
        if request.path == "/a/moved":
            first.append(next(node for node in cluster.nodes if node.has_sent(request)))
        if request.path in place and (not first or first[-1] is not first[0]):
            return html("It moves", "Wanderer")
        return NOT_FOUND if request.path in ("/a/4", "/a/moved") else truth(request)

    cluster("job", "submit", "--name", "a", "--seed", Site(default=answer).url(), *LOCAL, "--delay", "0", "--rules", rule_file({**TITLES, "key": ["title"]}))
    cluster("job", "wait", "a", "--strict")
    place[0] = "/a/moved"
    cluster("job", "refresh", "a", "--wait")
    assert "Wanderer" in cluster("job", "items", "a").stdout
