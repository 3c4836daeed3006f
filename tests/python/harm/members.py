"""A site with a login, for the tests of what a crawl must not harm."""

import json
from urllib.parse import parse_qs

from kit import NOT_FOUND, Response, Site, html, links, redirect

FORM = "<form method=post><input name=user><input name=password type=password></form>"
GREETING = "<p id=greeting>Hello</p>"


class Members(Site):
    """The front page is public. Visitors get 404 for /private/*, and /admin/* sends everybody to the login."""

    def __init__(self, *paths, password="right"):
        super().__init__({"/login": self.log_in, "/robots.txt": NOT_FOUND}, default=self.show)
        self.paths = paths
        self.password = password
        self.sessions = set()
        self.refusal = html(FORM)

    def log_in(self, request):
        if request.method != "POST":
            return html(FORM)
        if parse_qs(request.body.decode())["password"] != [self.password]:
            return self.refusal
        session = f"session={self.password}-{len(self.log)}"
        self.sessions.add(session)
        return Response(status=302, headers={"Location": "/", "Set-Cookie": f"{session}; Path=/"})

    def show(self, request):
        if request.path.startswith("/admin/"):
            return redirect("/login")
        session = request.headers["Cookie"]
        if session in self.sessions and (request.path == "/" or request.path.startswith("/private/")):
            return html(GREETING + links(*self.paths), "Member", {"Set-Cookie": f"{session}; Path=/"})
        return html("Public", "Visitor") if request.path == "/" else NOT_FOUND

    @property
    def logins(self):
        return sum(request.method == "POST" for request in self.requests("/login"))


def login(password="right", **more):
    settings = {"url": "/login", "fields": {"user": "reader"}, "password": password, "success": {"css": "#greeting"}}
    return "--middleware", json.dumps({"hosts": ["127.0.0.1", "*.test"], "login": settings | more})


def numbered(folder, count):
    return [f"/{folder}/{number}" for number in range(count)]
