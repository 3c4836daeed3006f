"""`--notify` tells the user about each round, once or with the same id."""

import json

import pytest

from kit import Cluster, Gate, Response, Site, contains, dolomedes, json_response, wait_for, write_file
from render.harness import LOCAL, QUICK
from tables.harness import FIELDS, HITS, Postgres, Spider

SECRET = "/hooks/s3cr3t"
NAMED = {**HITS, "fields": {**FIELDS, "name": {"json": "$.name"}}}


def stock(*prices):
    return json_response({"hits": [{"id": at, "price": it, "name": f"Desk {at} @everyone www.evil.example"} for at, it in enumerate(prices)]})


class Chat(Site):
    def __init__(self):
        super().__init__({SECRET: Response(status=204)})

    def messages(self):
        return [json.loads(request.body) for request in self.log]


def setting(*options):
    site, chat = Site({"/": stock(5, 6)}), Chat()
    return site, chat, Spider(site.url(), NAMED, options=["--notify", chat.url(SECRET), "--header", "X-Site: 1", *options])


def test_each_round_gets_one_message_whose_text_is_inert():
    site, chat, spider = setting()
    spider.round()
    site.routes["/"] = stock(4)
    spider.round()
    spider.run()

    first, second = chat.messages()
    assert first["complete"] and not first["changes"] and first["id"] != second["id"]
    assert second["counts"] == {"changed": 1, "gone": 1} and second["changes"][0]["fields"] == {"price": {"old": 5, "new": 4}}
    contains(second["text"], "complete; items: 1 changed, 1 gone", "price 5 → 4")
    assert second["content"] == second["text"] and "@" not in second["text"] and "evil.example" not in second["text"]
    assert "X-Site" not in chat.log[0].headers and chat.log[0].headers["Content-Type"] == "application/json"
    spider.round(how="--fresh")
    assert len(chat.messages()) == 3


@pytest.mark.parametrize(("rounds", "verdicts"), [("both", [True, False]), ("changes", [True]), ("incomplete", [False])])
def test_the_user_chooses_the_rounds(rounds, verdicts):
    site, chat, spider = setting("--notify-on", rounds)
    for answer in stock(5, 6), stock(5, 6), stock(5, 7), Response(status=500):
        site.routes["/"] = answer
        spider.round()
    assert [it["complete"] for it in chat.messages()] == verdicts


def test_neither_an_outage_nor_a_crash_loses_a_message():
    site, chat, spider = setting()
    spider.arguments += ["--seeds", write_file("seeds.txt", site.url()), "--sink", Postgres().url]
    chat.routes[SECRET] = Response(status=503)
    assert not spider.round()
    contains(spider.stderr, "--notify could not deliver", "503")
    assert "s3cr3t" not in spider.stderr and not any(b"s3cr3t" in it.read_bytes() for it in spider.out.parent.rglob("*") if it.is_file())

    gate = chat.routes[SECRET] = Gate(Response(status=204))
    child = spider.start("--refresh")
    gate.wait()
    child.kill()
    gate.opened.set()
    spider.round()
    assert len(dict.fromkeys(it["id"] for it in chat.messages())) == 3

    # The run dies between the end of its round and its message.
    outbox = next(spider.out.parent.rglob("NOTICES"))
    outbox.write_text(json.dumps({"is_owed": True}))
    spider.round()
    assert len({it["id"] for it in chat.messages()[-3:]}) == 2


@pytest.mark.parametrize(("status", "requests", "waiting"), [(400, 1, 0), (413, 1, 0), (403, 1, 1), (404, 1, 1), (410, 1, 1), (500, 3, 1)])
def test_a_refusal_is_told_and_holds_up_no_later_message(status, requests, waiting):
    _, chat, spider = setting()
    chat.routes[SECRET] = Response("no_service\x1b[0m", "text/plain", status)
    spider.round()
    contains(spider.stderr, str(status), "no_service", but_not=["\x1b"])
    assert len(chat.log) == requests

    chat.routes[SECRET] = Response(status=204)
    spider.round()
    assert len(chat.log) == requests + waiting + 1


def test_a_pause_that_the_service_asks_for_outlasts_the_run():
    _, chat, spider = setting()
    chat.routes[SECRET] = Response(status=429, headers={"Retry-After": "3600"})
    for _ in range(2):
        spider.round()
        contains(spider.stderr, "429", "tried again")
    assert len(chat.log) == 1


def test_a_job_tries_a_new_address_at_once():
    _, chat, spider = setting()
    cluster = Cluster(1)
    cluster("job", "submit", "--name", "a", "--rules", spider.file, "--notify", chat.url("/deleted"), *LOCAL, *QUICK, "--wait")
    wait_for("the refusal", lambda: chat.log)
    cluster("job", "update", "a", "--notify", chat.url(SECRET))
    wait_for("the message", lambda: len(chat.log) > 1)
    assert [request.path for request in chat.log] == ["/deleted", SECRET]


def test_a_job_reports_each_round_although_a_node_is_lost():
    site, chat, spider = setting()
    cluster = Cluster(3)
    cluster("job", "submit", "--name", "a", "--rules", spider.file, "--notify", chat.url(SECRET), *LOCAL, *QUICK, "--wait")
    assert "s3cr3t" not in cluster("job", "show", "a", "--json").stdout
    for price in 4, 3:
        site.routes["/"] = stock(price, 6)
        cluster("job", "refresh", "a", "--wait")
    cluster.nodes[0].restart()

    messages = wait_for("three messages", lambda: len(found := {it["id"]: it for it in chat.messages()}) == 3 and found)
    assert [[change["fields"]["price"]["new"] for change in it["changes"]] for it in messages.values()] == [[], [4], [3]]


def test_a_job_gets_rounds_and_messages_whichever_node_leads_its_group():
    site, chat, spider = setting()
    cluster = Cluster(3)

    def leaders():
        return {group["group"]: group["leader"] for group in cluster.json("cluster", "status")["groups"]}

    wait_for("every node to lead a group", lambda: len(set(leaders().values()) - {None}) == 3)
    for name in "abcdefgh":
        cluster("job", "submit", "--name", name, "--rules", spider.file, *LOCAL, *QUICK, "--copies", "1", "--wait")
        if leaders()[cluster.json("job", "show", name)["group"]] != leaders()[0]:
            break
    else:
        pytest.fail("the leader of group 0 leads the groups of all jobs")

    cluster("job", "update", name, "--notify", chat.url(SECRET))
    for price in 4, 3:
        site.routes["/"] = stock(price, 6)
        cluster("job", "refresh", name, "--wait")
    messages = wait_for("three messages", lambda: len(found := {it["id"]: it for it in chat.messages()}) == 3 and found)
    assert [[change["fields"]["price"]["new"] for change in it["changes"]] for it in messages.values()] == [[], [4], [3]]


@pytest.mark.parametrize(
    ("options", "cause"),
    [(["--notify", "s3cr3t"], "https://"), (["--notify-on", "both"], "add --notify"), (["--notify", "http://a.test/", "--every", "1h"], "--refresh")],
)
def test_mistakes(options, cause):
    stderr = dolomedes("crawl", "http://a.test/", *options).finish(2).stderr
    assert cause in stderr and "s3cr3t" not in stderr, stderr
