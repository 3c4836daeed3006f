"""Generated forms are submitted as Chromium submits them."""

import json
import random
from urllib.parse import parse_qsl

from kit import Site, html

from .harness import ALWAYS, crawl, rule_file

FORMS = 150
TYPES = "text hidden checkbox radio submit image reset button password email url number range color date unknown".split()
VALUES = [None, "", "a b", " x@y ", "1", "7", "a&#10;b", "é&amp;"]
# Records what the browser would send for each form, in the document that it has parsed from the same text.
SCRIPT = """<iframe id=frame></iframe><script>
const entries = markup => {
  // DOMParser does not give controls to a form whose element has been closed.
  const page = frame.contentDocument;
  page.open();
  page.write(markup);
  page.close();
  const form = page.querySelector('form');
  const buttons = [...page.querySelectorAll('input, button')];
  const clicked = buttons.find(it => it.form === form && /submit|image/.test(it.type) && !it.matches(':disabled'));
  return [...new FormData(form, clicked)].map(pair => pair.map(text => text.replace(/\\r?\\n/g, '\\r\\n')));
};
document.body.textContent = JSON.stringify(PAGES.map(entries));
</script>"""


def control(choose):
    def flags(*names):
        return " ".join(name for name in names if choose.random() < 0.25)

    value = choose.choice(VALUES)
    common = f"name={choose.choice('abc')} {flags('disabled')} {choose.choice(['', '', '', 'form=f', 'form=other'])}"
    common += "" if value is None else f' value="{value}"'
    kind = choose.choice(["input"] * 5 + ["select", "select", "textarea", "button"])
    if kind == "input":
        return f"<input type={choose.choice(TYPES)} {common} {flags('checked')}>"
    if kind != "select":
        return f"<{kind} {common}>\nx\ny</{kind}>"
    options = [f"<option {flags('selected', 'disabled', 'value=v')}> o  {n} </option>" for n in range(3)]
    group = f"<optgroup {flags('disabled')}>{options[0]}</optgroup>"
    return f"<select {common} {flags('multiple', 'size=3')}>{group}{options[1]}{options[2]}</select>"


def form(seed):
    choose = random.Random(seed)
    frames = ["{}", "{}", "<fieldset disabled><legend>{}</legend>{}</fieldset>", "</div><div>{}", "<template>{}</template>"]
    inner = "".join(choose.choice(frames).format(control(choose), control(choose)) for _ in range(5))
    return f"<div><form id=f method=post action=/go/{seed}>{inner}</form></div>{control(choose)}"


def test_forms_equal_those_of_the_browser():
    pages = [html(form(seed)) for seed in range(FORMS)]
    script = SCRIPT.replace("PAGES", json.dumps([page.body for page in pages]))
    site = Site({"/oracle": html(script), **{f"/form/{n}": page for n, page in enumerate(pages)}}, default=html(""))
    expected = json.loads(crawl(site.url("/oracle"), *ALWAYS).record(site.url("/oracle"))["content"])
    rules = rule_file({"name": "form", "follow": {"submit": {"css": "form"}}})
    crawl(*(site.url(f"/form/{n}") for n in range(FORMS)), "--rules", rules)
    differences = []
    for seed, entries in enumerate(expected):
        [sent] = site.requests(f"/go/{seed}")
        own = [list(pair) for pair in parse_qsl(sent.body.decode(), keep_blank_values=True)]
        if own != entries:
            differences.append((own, entries, form(seed)))
    assert not differences, "\n".join(map(str, differences[:4]))
