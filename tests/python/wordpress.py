"""An administrator's crawl of Debian's WordPress changes nothing. Part of `tests/run --long`; `.ci/setup blog` installs it."""

import getpass
import json
import re
import shutil
import subprocess

import pytest

from render.harness import Child, Crawl, temporary_directory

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


@pytest.mark.timeout(1200)
def test_an_administrator_gets_the_private_posts_and_changes_nothing():
    root = temporary_directory()
    blog, socket = root / "www/blog", root / "socket"
    options = ["--no-defaults", f"--datadir={root}/db", f"--user={getpass.getuser()}"]
    run("mariadb-install-db", *options)
    database = Child("mariadbd", *options, f"--socket={socket}", "--skip-networking", "--skip-grant-tables")
    database.wait_for("the database", lambda: "ready for connections" in database.stderr)

    def sql(text):
        return run("mariadb", "--no-defaults", f"--socket={socket}", "-e", text)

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
    constants |= {"WP_HTTP_BLOCK_EXTERNAL": True, "DISABLE_WP_CRON": True}
    (blog / "wp-config.php").write_text(CONFIG % json.dumps(constants))
    run("php", "-r", INSTALL, cwd=blog)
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
