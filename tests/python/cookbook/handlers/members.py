"""A members' area behind a login form, with login cookies that expire."""

from dataclasses import replace
from hashlib import sha256
from html import escape

from web import NOT_FOUND, PEOPLE, Request, Response, json_response, number, page, price, product_name, redirect

CREDENTIALS = ("reader", "correct horse&battery")
PAGES_PER_LOGIN = 40
PAGES = 10
PAGE_SIZE = 10
ORDERS = {f"/members/order/{n}": n for n in range(1, PAGES * PAGE_SIZE + 1)}
HEADER = '<nav><a href="/members/">Orders</a> <a class="logout" href="/members/logout">Log out</a></nav>'


def digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:24]


def csrf_token(visitor: str) -> str:
    return f"{digest(visitor)}+/="


def with_cookie(response: Response, cookie: str) -> Response:
    return replace(response, headers={**response.headers, "Set-Cookie": f"{cookie}; Path=/members; HttpOnly"})


def login_form(visitor: str, message: str = "") -> Response:
    return page(
        "Log in",
        f"""<form id="search" action="/members/" method="get"><input name="q"></form>
{message}
<form id="login" action="/members/login" method="post">
  <input type="hidden" name="csrf_token" value="{csrf_token(visitor)}">
  <label>Name <input type="text" name="username"></label>
  <label>Password <input type="password" name="password"></label>
  <button type="submit">Log in</button>
</form>""",
    )


def listing(current: int) -> Response:
    if not 1 <= current <= PAGES:
        return NOT_FOUND
    orders = range((current - 1) * PAGE_SIZE + 1, current * PAGE_SIZE + 1)
    links = "".join(f'<li><a class="order" href="order/{n}">Order {n}</a></li>\n' for n in orders)
    following = f'<a class="next" rel="next" href="?page={current + 1}">Next</a>' if current < PAGES else ""
    return page("Orders", f'{HEADER}<main><ul class="orders">\n{links}</ul>{following}</main>')


def order(n: int) -> Response:
    note = f'<p class="note">Leave with {escape(PEOPLE[n % len(PEOPLE)])}</p>' if n % 3 else ""
    return page(
        "Order",
        f'{HEADER}<main id="order"><h1>{escape(product_name(n))}</h1><p class="number">2024/{n:04}</p>'
        f'<p class="total">€{price(n):.2f}</p>{note}</main>',
    )


class Members:
    def __init__(self) -> None:
        self.visitors = 0
        self.logins = 0
        self.logouts = 0
        self.pages_left: dict[str, int] = {}

    def handle(self, request: Request) -> Response:
        if request.path == "/members/stats":
            return json_response({"logins": self.logins, "logouts": self.logouts})
        if request.path == "/members/login":
            return self.log_in(request) if request.method == "POST" else self.show_form(request)
        key = request.cookie("sid")
        if not self.pages_left.get(key):
            return redirect("/members/login")
        if request.path == "/members/logout":
            del self.pages_left[key]
            self.logouts += 1
            return with_cookie(redirect("/members/login"), "sid=; Max-Age=0")
        self.pages_left[key] -= 1
        if request.path == "/members/":
            return listing(number(request.query.get("page", "1")))
        return order(ORDERS[request.path]) if request.path in ORDERS else NOT_FOUND

    def show_form(self, request: Request) -> Response:
        if visitor := request.cookie("csrf"):
            return login_form(visitor)
        self.visitors += 1
        visitor = digest(f"visitor {self.visitors}")
        return with_cookie(login_form(visitor), f"csrf={visitor}")

    def log_in(self, request: Request) -> Response:
        visitor, form = request.cookie("csrf"), request.form
        if not visitor or form.get("csrf_token") != csrf_token(visitor):
            return Response(403, b"CSRF check failed\n")
        if (form.get("username"), form.get("password")) != CREDENTIALS:
            return login_form(visitor, '<p class="error">Wrong name or password.</p>')
        self.logins += 1
        key = digest(f"login {self.logins}")
        self.pages_left[key] = PAGES_PER_LOGIN
        return with_cookie(redirect("/members/"), f"sid={key}")
