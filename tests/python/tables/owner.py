"""It is the owner's database: the owner's data is unchanged, and our rows are right or reported."""

import os
import random
import subprocess
from contextlib import contextmanager

import pytest

from kit import Response, Site, contains, json_response, wait_for
from tables.harness import FIELDS, HITS, Postgres, Spider, hits
from tables.healing import started

TABLE = "items_product"
NOTED = {**HITS, "fields": {**FIELDS, "note": {"json": "$.id"}}}
RIGHTS = "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO guest"


def trigger(body, event="INSERT OR UPDATE", table=TABLE):
    return (
        f"CREATE OR REPLACE FUNCTION hook() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN coalesce(NEW, OLD); END $$;"
        f"CREATE TRIGGER hook BEFORE {event} ON {table} FOR EACH ROW EXECUTE FUNCTION hook()"
    )


def as_guest(database, spider):
    """Makes the crawl log in as a role that owns nothing."""
    database.sql(f"CREATE ROLE guest LOGIN PASSWORD '{database.PASSWORD}'; {RIGHTS}")
    spider.arguments = [it.replace("crawler:", "guest:") if isinstance(it, str) else it for it in spider.arguments]


@pytest.mark.parametrize("column", ["text DEFAULT 'mine'", "integer DEFAULT 77", "text"])
def test_a_new_field_passes_over_the_owners_column(column):
    database, site, spider = started()
    database.sql(f"ALTER TABLE {TABLE} ADD note {column}")
    before = database.sql(f"SELECT note FROM {TABLE}")
    spider.set_rules(site.url(), NOTED)
    for _ in range(2):
        assert not spider.round()
        contains(spider.stderr, "`note`", "`note__string`")
    assert database.sql(f"SELECT note FROM {TABLE}") == before
    assert sorted(database.sql(f"SELECT note__string FROM {TABLE}").split()) == list("1234")


@pytest.mark.parametrize(
    "change",
    [
        f"ALTER TABLE {TABLE} ALTER price TYPE numeric(8, 1); COMMENT ON COLUMN {TABLE}.price IS 'In euros'",
        f"ALTER TABLE {TABLE} RENAME TO old; CREATE TABLE {TABLE} (LIKE old) PARTITION BY RANGE (price);"
        f"CREATE TABLE cheap PARTITION OF {TABLE} FOR VALUES FROM (0) TO (6); CREATE TABLE dear PARTITION OF {TABLE} DEFAULT;"
        f"INSERT INTO {TABLE} TABLE old",
        f"ALTER TABLE {TABLE} RENAME TO prices; CREATE VIEW {TABLE} AS TABLE prices; ALTER TABLE pages RENAME TO log; CREATE VIEW pages AS TABLE log",
        ";".join(f"ALTER TABLE {it} ENABLE ROW LEVEL SECURITY; CREATE POLICY open ON {it} USING (true)" for it in [TABLE, "pages"]),
    ],
    ids=["comment", "partitions", "views", "policies"],
)
def test_the_owners_changes_do_not_stop_a_night(change):
    database, site, spider = started()
    database.sql(change)
    as_guest(database, spider)
    site.routes["/"] = hits([1, 2, 3, 9], 6)
    assert not spider.round() and database.table() == dict.fromkeys([1, 2, 3, 9], 6)
    contains(spider.stderr, but_not=["repaired", "warning"])
    assert int(database.sql("SELECT count(*) FROM pages")) == 2


@pytest.mark.parametrize(
    "obstacle",
    [
        trigger("IF NEW.id = 9 THEN RETURN NULL; END IF"),
        trigger("IF NEW.id = 9 THEN NEW.price = 1; END IF"),
        trigger("IF NEW.id = 9 THEN RAISE 'full' USING ERRCODE = '53100'; END IF"),
        trigger("IF NEW.id = 9 THEN PERFORM pg_sleep(60); END IF") + "; ALTER DATABASE postgres SET statement_timeout = '1s'",
        trigger("RETURN NULL", "DELETE"),
        f"ALTER TABLE {TABLE} ENABLE ROW LEVEL SECURITY; CREATE POLICY sane ON {TABLE} USING (true) WITH CHECK (id < 9)",
    ],
    ids=["dropped", "changed", "refused", "slow", "undeleted", "policy"],
)
def test_one_wrong_row_is_reported_and_blocks_no_other(obstacle):
    database, site, spider = started()
    database.sql(obstacle)
    as_guest(database, spider)
    site.routes["/"] = hits([1, 9, 2, 3], 6)
    assert "table_differs" in spider.round()
    assert database.table().items() >= dict.fromkeys([1, 2, 3], 6).items()


def test_a_shared_table_that_is_moved_without_the_sinks_state_keeps_its_rows():
    database, _, first = started([1])
    Spider(Site({"/": hits([2])}).url(), HITS).round("--sink", database.url)
    database.sql("DROP TABLE dolomedes_offsets, dolomedes_gone")
    for _ in range(2):
        assert not first.round() and sorted(database.table()) == [1, 2]
        contains(first.stderr, "1 rows without a current item")


def test_a_renamed_column_keeps_its_values():
    database, site, spider = started()
    database.sql(f"ALTER TABLE {TABLE} RENAME price TO price_2026; ALTER TABLE {TABLE} ALTER _data TYPE jsonb")
    site.routes["/"] = hits([1, 2, 3, 4], 6)
    assert not spider.round() and not spider.round()
    assert database.rows(f"SELECT DISTINCT price, price_2026 FROM {TABLE}") == [{"price": 6, "price_2026": 5}]


def test_a_restored_crawler_deletes_nothing_while_the_site_is_down():
    database, site, spider = started([1])
    restore = spider.backup()
    site.routes["/"] = hits([1, 2])
    spider.round()
    restore()
    site.routes["/"] = Response(status=500)
    assert spider.round() and sorted(database.table()) == [1, 2]


def test_the_loss_of_all_page_records_is_reported():
    database, _, spider = started()
    database.sql(f"TRUNCATE pages, {TABLE}, dolomedes_offsets")
    assert spider.round() == {"sink_rejected"} and len(database.table()) == 4


def test_certificates_as_in_postgresqls_manual():
    database, site = Postgres(), Site({"/": hits([1])})
    new = "openssl req -new -nodes -newkey rsa:2048".split()
    for root in "root", "other":
        database.run(*new, "-x509", "-subj", "/CN=root", "-keyout", f"{root}.key", "-out", f"{root}.crt")
    for name, subject in ("data/server", "127.0.0.1"), ("client", "crawler"):
        database.run(*new, "-subj", f"/CN={subject}", "-keyout", f"{name}.key", "-out", "request")
        database.run(*"openssl x509 -req -in request -CA root.crt -CAkey root.key -CAcreateserial -out".split(), f"{name}.crt")

    def connects(parameters, host="127.0.0.1"):
        url = database.url.replace("127.0.0.1", host) + "?" + parameters.replace("@", f"{database.directory}/")
        return Spider(site.url(), HITS).start("--sink", url).finish(None).process.returncode == 0

    def restart(access, *settings):
        database.stop()
        (database.directory / "data/pg_hba.conf").write_text(access)
        database.settings = ["--fsync=off", "--ssl=on", "--ssl_ca_file=../root.crt", *settings]
        database.start()

    client = "&sslcert=@client.crt&sslkey=@client.key"
    for version in "TLSv1.2", "TLSv1.3":
        restart("hostssl all all all cert", f"--ssl_max_protocol_version={version}")
        assert connects("sslmode=verify-full&sslrootcert=@root.crt" + client) and connects("sslmode=prefer" + client)
    assert not connects("sslmode=verify-full&sslrootcert=@other.crt" + client)
    assert not connects("sslmode=verify-full&sslrootcert=@root.crt" + client, "localhost")
    restart("hostnossl all all all trust")
    assert connects("sslmode=prefer") and not connects("sslmode=require&sslrootcert=@root.crt")


@contextmanager
def blocked_by(database, statement):
    """A transaction of the owner that has run the statement, and stays open."""
    with subprocess.Popen([database.programs / "psql", "-XAtq", database.url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as owner:
        print(f"BEGIN; {statement};", file=owner.stdin, flush=True)
        owner.stdout.readline()
        yield


def test_a_row_that_the_owner_has_locked_blocks_no_other():
    database, site, spider = started()
    database.sql("ALTER DATABASE postgres SET lock_timeout = '200ms'")
    site.routes["/"] = hits([1, 2, 3, 4], 6)
    with blocked_by(database, f"SELECT 1 FROM {TABLE} WHERE id = 2 FOR UPDATE"):
        assert "table_differs" in spider.round() and database.table() == {1: 6, 2: 5, 3: 6, 4: 6}
    assert not spider.round() and database.table()[2] == 6


def test_a_new_column_does_not_keep_readers_waiting():
    database, site, spider = started()
    spider.set_rules(site.url(), NOTED)
    with blocked_by(database, f"SELECT count(*) FROM {TABLE}"):
        child = spider.start("--refresh")
        wait_for("the change", lambda: database.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        assert len(database.table()) == 4
    child.finish()


class Owner:
    """Does one thing to the database each day. The values in `note` and the rows with ids from 1000 on are the owner's."""

    def __init__(self, database, chance):
        self.sql, self.rows, self.chance = database.sql, database.rows, chance
        self.table, self.has_notes, self.has_obstacle, self.next_id = TABLE, False, False, 1000

    def data(self):
        note = "note" if self.has_notes else "NULL AS note"
        return {row["id"]: (row["price"] if row["id"] >= 1000 else None, row["note"]) for row in self.rows(f"SELECT id, price, {note} FROM {self.table}")}

    def act(self):
        self.sql(f"DROP FUNCTION IF EXISTS hook CASCADE; ALTER TABLE {self.table} DISABLE ROW LEVEL SECURITY; DROP POLICY IF EXISTS sane ON {self.table}")
        actions = [self.annotate, self.comment, self.insert, self.edit, self.copy, self.hide, self.move, self.obstruct]
        self.has_obstacle = False
        for action in sorted(self.chance.sample(actions, 2), key=actions.index):
            print(action.__name__)
            action()
        self.sql(RIGHTS)

    def annotate(self):
        if self.has_notes or "note" not in self.rows(f"SELECT * FROM {self.table} LIMIT 1")[0]:
            self.sql(f"ALTER TABLE {self.table} ADD IF NOT EXISTS note text; UPDATE {self.table} SET note = 'mine' WHERE id::int % 2 = 0")
            self.has_notes = True

    def comment(self):
        kind = self.chance.choice(["numeric(8, 2)", "integer", "real"])
        if self.table == TABLE:
            self.sql(f"ALTER TABLE {TABLE} ALTER price TYPE {kind}")
        self.sql(f"COMMENT ON COLUMN {self.table}.price IS 'In euros'")

    def insert(self):
        """As when the table of another crawl is merged into this one."""
        self.next_id += 1
        values = f"{self.next_id}, 7, md5('{self.next_id}'), _job, now(), json_build_object('id', {self.next_id}, 'price', 7)"
        self.sql(f"INSERT INTO {self.table} (id, price, _id, _job, _fetched_at, _data) SELECT {values} FROM {self.table} LIMIT 1")

    def edit(self):
        self.sql(f"UPDATE {self.table} SET price = 99 WHERE id = 1; DELETE FROM {self.table} WHERE id = 3")

    def copy(self):
        if self.table != TABLE:
            return
        name = f"part{self.chance.getrandbits(32)}"
        self.sql(
            f"ALTER TABLE {TABLE} RENAME TO old; CREATE TABLE {TABLE} (LIKE old) PARTITION BY HASH (id);"
            + "".join(f"CREATE TABLE {name}_{it} PARTITION OF {TABLE} FOR VALUES WITH (MODULUS 2, REMAINDER {it});" for it in (0, 1))
            + f"INSERT INTO {TABLE} TABLE old; DROP TABLE old"
        )

    def hide(self):
        if self.table == TABLE:
            self.sql(f"ALTER TABLE {TABLE} RENAME TO prices; CREATE VIEW {TABLE} AS TABLE prices")
            self.table = "prices"

    def move(self):
        self.sql("TRUNCATE dolomedes_offsets, dolomedes_gone")

    def obstruct(self):
        victim = self.chance.randrange(8)
        policy = f"ALTER TABLE {self.table} ENABLE ROW LEVEL SECURITY; CREATE POLICY sane ON {self.table} USING (true) WITH CHECK (id <> {victim})"
        effect = self.chance.choice(["RETURN NULL", "NEW.price = 98", "RAISE 'no' USING ERRCODE = '40001'"])
        hook = trigger(f"IF coalesce(NEW.id, OLD.id) = {victim} THEN {effect}; END IF", "INSERT OR UPDATE OR DELETE", self.table)
        self.sql(self.chance.choice([policy, hook, hook]))
        self.has_obstacle = True


@pytest.mark.parametrize("seed", range(int(os.environ.get("OWNER_SEEDS", "3"))))
def test_an_owner_who_does_such_things_at_random(seed):
    chance, database, prices = random.Random(seed), Postgres(), dict.fromkeys(range(8), 5)
    site = Site({"/": lambda _: json_response({"hits": [{"id": key, "price": price} for key, price in prices.items()]})})
    spider = Spider(site.url(), HITS, options=["--only-changes", "--sink", database.url])
    spider.round()
    as_guest(database, spider)
    # The role may add columns, and policies apply to it.
    database.sql("CREATE ROLE keeper; GRANT keeper TO guest")
    owner, is_noted = Owner(database, chance), False
    for night in range(6):
        owner.act()
        if owner.table == TABLE:
            for table in database.sql(f"SELECT relid FROM pg_partition_tree('{TABLE}') UNION SELECT '{TABLE}'").split():
                database.sql(f"ALTER TABLE {table} OWNER TO keeper, FORCE ROW LEVEL SECURITY")
            if chance.random() < 0.3:
                spider.set_rules(site.url(), NOTED)
                is_noted = True
        prices.update({key: chance.randrange(10, 50) for key in chance.sample(sorted(prices), 4)} | {10 + night: 5})
        del prices[chance.choice(sorted(prices))]

        before = owner.data()
        kinds = spider.round()
        after = owner.data()
        for key, values in before.items():
            assert after.get(key, values) == values and (key in after or key < 1000 and key not in prices), key
        rows = database.rows(f"SELECT id, price, _data FROM {owner.table} WHERE id < 1000")
        is_right = {row["id"]: row["price"] for row in rows} == prices and all(("note" in row["_data"]) == is_noted for row in rows)
        assert is_right != ("table_differs" in kinds), spider.shortfalls
        assert kinds <= ({"table_differs", "sink_rejected"} if owner.has_obstacle else set()), spider.shortfalls
