"""Crawls of Debian's WordPress. Part of `tests/run --long`; `.ci/setup blog` installs it."""

import getpass
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from kit import Child, dolomedes, temporary_directory
from render.harness import Crawl, json_lines
from tables.harness import HITS, Spider

CONFIG = """<?php
foreach (json_decode('%s') as $name => $value) define($name, $value);
$table_prefix = 'wp_';
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
"""
INSTALL = """
define('WP_INSTALLING', true);
function wp_mail() {}
require 'wp-load.php';
require 'wp-admin/includes/upgrade.php';
wp_install('Blog', 'admin', 'admin@blog.test', true, '', 'secret');
update_option('permalink_structure', '');
wp_create_user('author', 'secret', 'author@blog.test');
activate_plugin('on.php');
foreach (['publish', 'private', 'trash'] as $status) foreach ([1, 2, 3] as $n) {
    $post = wp_insert_post(['post_title' => "Post $status $n", 'post_status' => $status, 'post_author' => 1]);
    wp_set_object_terms($post, "Category $n", 'category');
    wp_set_object_terms($post, "Tag $n", 'post_tag');
    wp_insert_comment(['comment_post_ID' => $post, 'comment_content' => 'Fine', 'comment_approved' => $n % 2]);
}
"""
POSTS = """
$wp_rewrite->set_permalink_structure('/%postname%/');
flush_rewrite_rules(false);
foreach (range(101, 217) as $n) wp_insert_post([
    'import_id' => $n, 'post_title' => ($n % 5 ? 'Notes' : 'Новости') . " $n", 'post_content' => "Text $n", 'post_status' => 'publish',
    'post_date' => date('Y-m-d H:i:s', 1700000000 + 86400 * $n),
]);
"""
CHANGES = """
wp_update_post(['ID' => 105, 'post_title' => 'Renamed']);
foreach ([150, 217] as $n) wp_update_post(['ID' => $n, 'post_content' => 'Edited']);
foreach ([301, 302] as $n) wp_insert_post(['import_id' => $n, 'post_title' => "New $n", 'post_status' => 'publish']);
wp_delete_post(160, true);
wp_insert_comment(['comment_post_ID' => 170, 'comment_content' => 'A comment is no edit.']);
"""
PUBLISHED = """
select ID, post_title, regexp_replace(post_content, '<[^>]*>|\\n', '') from blog.wp_posts
where post_status = 'publish' and post_type = 'post'
"""
STATE = """
use blog;
select ID, post_title, post_status, md5(post_content) from wp_posts where post_status != 'auto-draft';
select * from wp_comments;
select * from wp_terms;
select * from wp_users;
select option_name, option_value from wp_options where option_name in ('template', 'stylesheet', 'active_plugins');
"""


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def install():
    """Returns the blog's URL, and functions that run SQL and PHP in it."""
    root = temporary_directory()
    blog, socket = root / "www/blog", root / "socket"
    options = ["--no-defaults", f"--datadir={root}/db", f"--user={getpass.getuser()}"]
    run("mariadb-install-db", *options)
    database = Child("mariadbd", *options, f"--socket={socket}", "--skip-networking", "--skip-grant-tables")
    database.wait_for("the database", lambda: "ready for connections" in database.stderr)

    def sql(text):
        return run("mariadb", "--no-defaults", "--default-character-set=utf8mb4", "-N", f"--socket={socket}", "-e", text)

    sql("create database blog")
    shutil.copytree("/usr/share/wordpress", blog, ignore=shutil.ignore_patterns(".htaccess"))
    for name in ("on", "off"):
        (blog / f"wp-content/plugins/{name}.php").write_text(f"<?php /* Plugin Name: {name} */")
    shutil.copytree(blog / "wp-content/themes/twentytwentyone", blog / "wp-content/themes/other")
    # WordPress calls itself, so it needs several workers.
    server = Child("env", "PHP_CLI_SERVER_WORKERS=3", "php", "-d", "opcache.enable_cli=1", "-S", "127.0.0.1:0", "-t", blog.parent)
    home = server.wait_for("PHP", lambda: re.search(r"http://127\.0\.0\.1:\d+", server.stderr))[0] + "/blog"
    constants = {"DB_NAME": "blog", "DB_USER": "root", "DB_PASSWORD": "", "DB_HOST": f"localhost:{socket}"}
    constants |= {"WP_HOME": home, "WP_SITEURL": home, "WP_DEFAULT_THEME": "twentytwentyone"}
    constants |= {"DB_CHARSET": "utf8mb4", "WP_HTTP_BLOCK_EXTERNAL": True, "DISABLE_WP_CRON": True}
    (blog / "wp-config.php").write_text(CONFIG % json.dumps(constants))
    run("php", "-r", INSTALL, cwd=blog)
    return home, sql, lambda code: run("php", "-r", f"require 'wp-load.php'; {code}", cwd=blog)


@pytest.mark.timeout(1200)
def test_an_administrator_gets_the_private_posts_and_changes_nothing():
    home, sql, _ = install()
    before = sql(STATE)
    assert "on.php" in before and "Tag 3" in before

    login = {"url": "/blog/wp-login.php", "fields": {"log": "admin"}, "password": "secret", "success": {"css": "#wpadminbar"}}
    job = Crawl(f"{home}/", "--middleware", json.dumps({"hosts": "127.0.0.1", "login": login}), "--max-depth", "3", "--json")
    # Every page links to a customizer of its own, and the editors have a page for each source file.
    crawler = job.start("--exclude", r"/(customize|theme-editor|plugin-editor)\.php\?")
    crawler.process.wait()
    print(crawler.finish().stdout, crawler.stderr)
    assert sql(STATE) == before
    titles = " ".join(record["title"] or "" for record in job.records())
    assert all(f"Post private {number}" in titles for number in (1, 2, 3))
    skipped = " ".join(json.loads(crawler.stdout)["actions"])
    assert all(f"action={verb}" in skipped for verb in ("trash", "delete", "spamcomment", "activate", "deactivate"))


@pytest.mark.timeout(1200)
def test_the_recipes_keep_tables_equal_to_the_database():
    home, sql, php = install()
    php(POSTS)
    cookbook = (Path(__file__).parents[2] / "docs/cookbook.md").read_text()
    spiders = []
    for name in ("posts-api", "posts-html"):
        spiders.append(Spider(home, HITS))
        spiders[-1].file.write_text(cookbook.split(f"# {name}.yaml\n")[1].split("```")[0].replace("https://blog.example", home))

    def refresh(spider):
        assert not spider.round() and "warning" not in spider.stderr
        posts = [it["data"] for it in json_lines(dolomedes("items", spider.out).finish().stdout)]
        assert sorted(f"{it['id']}\t{it['title']}\t{it['body'] or ''}" for it in posts) == sorted(sql(PUBLISHED).splitlines())
        return spider.changes()

    for spider in spiders:
        assert len(refresh(spider)) == 121
        assert not any(record["error"] for record in spider.records())
    php(CHANGES)
    for spider in spiders:
        assert refresh(spider) == [("changed", 105), ("changed", 150), ("changed", 217), ("gone", 160), ("new", 301), ("new", 302)]
        assert refresh(spider) == []
