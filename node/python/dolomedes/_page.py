"""What a callback gets, and the requests that it can yield."""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass, field
from email.message import Message
from functools import cached_property
from typing import TYPE_CHECKING, Any
from urllib.parse import urljoin

from ._carried import pack
from ._forms import button_of, fields_of
from ._json import plain

if TYPE_CHECKING:
    from parsel import Selector, SelectorList

BASE_TAG = re.compile("<[bB][aA][sS][eE]")

Callback = Callable[..., Any]
Form = Mapping[str, Any] | Iterable[tuple[str, Any]]


@dataclass
class Request:
    """A page to fetch. With `form`, `json` or `body`, the method defaults to POST."""

    url: str
    callback: Callback | str | None = None
    _: KW_ONLY
    method: str | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    form: Form | None = None
    json: Any = None
    body: str | bytes | None = None
    carried: Mapping[str, Any] = field(default_factory=dict)
    """JSON values, dates and Decimals for the callback, as `page.carried` and as its keyword arguments."""
    priority: int | None = None
    is_link: bool = field(default=False, repr=False)
    """Whether the URL was found on a page. A crawl with a login skips such a URL if it looks like an action."""
    errback: Callback | str | None = None
    """Gets the page in place of `callback` if the request fails, or has an error status."""
    repeat: bool = False
    """Makes the request although the same has been made, up to 100 times in a row."""
    form_page: str | None = field(default=None, repr=False)
    """The URL of the page whose form it submits, for the Referer and Origin headers."""

    @classmethod
    def from_response(
        cls,
        page: "Page",
        callback: Callback | str | None = None,
        *,
        formdata: Form = (),
        formcss: str = "form",
        formxpath: str | None = None,
        formname: str | None = None,
        formid: str | None = None,
        formnumber: int = 0,
        clickdata: Mapping[str, str] | None = None,
        dont_click: bool = False,
        **request: Any,
    ) -> "Request":
        """Submits a form with the values that it has, and `formdata` in place of some. None leaves a field out."""
        forms = (page.xpath(formxpath) if formxpath else page.css(formcss)).xpath("ancestor-or-self::form[1]")
        chosen = [it.root for it in forms if formname in (None, it.attrib.get("name")) and formid in (None, it.attrib.get("id"))]
        if formnumber >= len(chosen):
            raise ValueError("the page has no such form; check formcss, formname or formid")
        form = chosen[formnumber]
        button = None if dont_click else button_of(form, clickdata or {})
        overrides = {} if button is None else button.attrib

        given = list(formdata.items() if isinstance(formdata, Mapping) else formdata)
        replaced = {name for name, _ in given}
        fields = [pair for pair in fields_of(form, button) if pair[0] not in replaced] + given
        action = overrides.get("formaction") or form.get("action")
        url = page.urljoin(action) if action else page.url
        is_post = overrides.get("formmethod", form.get("method", "")).upper() == "POST"
        if request.setdefault("method", "POST" if is_post else "GET").upper() == "GET":
            url = url.partition("?")[0]
        return cls(request.pop("url", url), callback, form=fields, form_page=page.url, **request)

    def is_crawlable(self) -> bool:
        return self.url.lower().startswith(("http://", "https://"))

    def describe(self, name_of: Callable[[Callback | str], str], repeats: int = 0) -> dict[str, Any]:
        """Its form in the handler protocol. `repeats` are those of the page that makes it."""
        if sum(part is not None for part in (self.form, self.json, self.body)) > 1:
            raise ValueError("a request can have only one of form, json and body")
        headers = {name.lower(): str(value) for name, value in self.headers.items()}
        try:
            body = self.body.decode() if isinstance(self.body, bytes) else self.body
        except UnicodeDecodeError:
            raise ValueError("a request's body must be text in UTF-8") from None
        if self.json is not None:
            body = json.dumps(plain(self.json), separators=(",", ":"))
            headers.setdefault("content-type", "application/json")
        described = {
            "url": self.url,
            "method": self.method,
            "headers": headers or None,
            "body": body,
            "form": None if self.form is None else form_fields(self.form),
            "callback": None if self.callback is None else name_of(self.callback),
            "carried": pack(self.carried) or None,
            "errback": None if self.errback is None else name_of(self.errback),
            "repeat": repeats + 1 if self.repeat else None,
            "form_page": self.form_page,
            "priority": self.priority,
            "link": self.is_link or None,
        }
        return {key: value for key, value in described.items() if value is not None}


def form_fields(form: Form) -> list[tuple[str, str]]:
    fields = []
    for name, value in form.items() if isinstance(form, Mapping) else form:
        for single in value if isinstance(value, list | tuple) else [value]:
            if single is not None:
                fields.append((name, str(single)))
    return fields


class Page:
    """A response. For a rendered page, the body is its DOM."""

    def __init__(
        self,
        url: str,
        body: bytes | str,
        *,
        text: str | None = None,
        headers: Iterable[tuple[str, str]] = (),
        carried: Mapping[str, Any] | None = None,
        method: str = "GET",
        status: int | None = 200,
        error: str | None = None,
        repeats: int = 0,
    ) -> None:
        self.url = url
        self.body = body.encode() if isinstance(body, str) else body
        self.text = self.body.decode(errors="replace") if text is None else text
        """The body in its charset. It is empty for a binary file."""
        self.headers = Message()
        """Names ignore case. `get_all` gives every value of a repeated header."""
        for name, value in headers:
            self.headers.set_raw(name, value)
        self.carried = dict(carried or {})
        self.method = method
        self.status = status
        """None in an errback, if there was no response."""
        self.error = error
        """In an errback, the `error` of the page's record, such as `status_404` or `timeout`."""
        self.repeats = repeats
        """How many requests with `repeat` have led here in a row."""

    def __repr__(self) -> str:
        return f"<Page {self.url}>"

    @cached_property
    def selector(self) -> "Selector":
        from parsel import Selector

        media_type = self.headers.get_content_type()
        is_xml = media_type.endswith(("/xml", "+xml")) and media_type != "application/xhtml+xml"
        selector = Selector(text=self.text, type="xml" if is_xml else "html")
        # parsel refuses CSS on a text that is valid JSON.
        return Selector(text="", type="html") if selector.type == "json" else selector

    def css(self, query: str) -> "SelectorList[Selector]":
        return self.selector.css(query)

    def xpath(self, query: str, **variables: Any) -> "SelectorList[Selector]":
        return self.selector.xpath(query, **variables)

    def json(self) -> Any:
        return json.loads(self.text)

    @cached_property
    def _base(self) -> str:
        if not BASE_TAG.search(self.text):
            return self.url
        return urljoin(self.url, self.xpath("//base/@href").get("").strip())

    def urljoin(self, link: str) -> str:
        return urljoin(self._base, link.strip())

    def follow(self, link: "str | Selector", callback: Callback | str | None = None, **request: Any) -> Request:
        """A request for a link, which is a URL or a selected element or attribute. It takes the keywords of `Request`."""
        target = target_of(link)
        if target is None:
            raise ValueError("there is no link to follow; check that the selector has matched")
        return Request(self.urljoin(target), callback, is_link=True, **request)

    def follow_all(
        self,
        links: "Iterable[str | Selector]" = (),
        callback: Callback | str | None = None,
        *,
        css: str | None = None,
        xpath: str | None = None,
        **request: Any,
    ) -> Iterator[Request]:
        """The same for several links. It leaves out elements without a link, and schemes such as `mailto`."""
        if isinstance(links, str):
            raise TypeError("follow_all takes a list of links; for a selector, write css=...")
        for link in [*links, *(self.css(css) if css else ()), *(self.xpath(xpath) if xpath else ())]:
            target = target_of(link)
            if target is None:
                continue
            try:
                followed = self.follow(target, callback, **request)
            except ValueError:  # The link is not a URL.
                continue
            if followed.is_crawlable():
                yield followed


def target_of(link: "str | Selector | None") -> str | None:
    if link is None or isinstance(link, str):
        return link
    if isinstance(link, list):
        raise TypeError("follow takes one link; call .get() on the selection, or use follow_all")
    return link.root if isinstance(link.root, str) else link.attrib.get("href")
