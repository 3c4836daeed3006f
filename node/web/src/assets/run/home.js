// The URL box of the home page: one page as Markdown, with the same request for curl and Python.

import { h } from "../dom.js";
import { card } from "../widgets.js";
import { TOKEN, request } from "./api.js";
import { attempt, button, field, input, notice } from "./controls.js";
import { createLink } from "./route.js";

const forShell = (text) => `'${text.replaceAll("'", "'\\''")}'`;

function commands(url) {
  const server = new URL(".", location.href).href.replace(/\/$/, "");
  const hasToken = !!sessionStorage.getItem(TOKEN);
  const curl = [
    `curl ${forShell(`${server}/v2/scrape`)}`,
    hasToken && '-H "Authorization: Bearer $DOLOMEDES_TOKEN"',
    `--json ${forShell(JSON.stringify({ url }))}`,
  ];
  const key = hasToken ? 'os.environ["DOLOMEDES_TOKEN"]' : '"unused"';
  const python = [
    hasToken && "import os",
    "from firecrawl import Firecrawl  # pip install firecrawl-py",
    `client = Firecrawl(api_url=${JSON.stringify(server)}, api_key=${key})`,
    `print(client.scrape(${JSON.stringify(url)}).markdown)`,
  ];
  return { curl: curl.filter(Boolean).join(" \\\n  "), Python: python.filter(Boolean).join("\n") };
}

function snippet([name, text]) {
  const code = h("pre", text);
  async function copy(control) {
    getSelection().selectAllChildren(code);
    // Without the permission, the text is at least selected.
    const isCopied = await navigator.clipboard?.writeText(text).then(() => true, () => false);
    control.textContent = isCopied ? "Copied" : "Selected";
  }
  return card(name, h("div.body", code), button(`copy-${name}`, "Copy", { style: "link", onClick: copy }));
}

function result(url, { markdown, metadata, warning }) {
  return [
    metadata.error && notice("warn", `the page answered with ${metadata.error}`),
    warning && notice("warn", warning),
    card("Markdown", h("div.body", h("pre", markdown ?? "")), h("a", { href: createLink({ seed: url }) }, "Crawl this site")),
    h("div.grid.two", Object.entries(commands(url)).map(snippet)),
  ];
}

export function homeView({ locked, filters }) {
  const url = input("url", { required: true, autofocus: true, inputmode: "url", value: filters.url, placeholder: "https://example.com/" });
  const start = button("scrape", "Get Markdown", { style: "primary", locked });
  const output = h("div.stack");
  const form = h("form.stack", h("div.row", field("URL of a page, PDF or Office file", url), start), output);
  form.addEventListener("submit", () =>
    attempt(start, output, async () => {
      const wanted = url.value.trim();
      return result(wanted, (await request("POST", "v2/scrape", { url: wanted })).data);
    }),
  );
  return form;
}
