// The download buttons. A plain link could not send the access token.

import { h } from "../dom.js";
import { plural } from "../widgets.js";
import { jobPath, query, readFile } from "./api.js";
import { attempt, button, notice } from "./controls.js";

const FORMATS = { csv: "CSV", jsonl: "JSONL", parquet: "Parquet" };
const BLOB_TTL_MS = 60000;

/** `path(format)` gives the request, and `name` is the file's name without its extension. */
function formatButtons(formats, name, path, output) {
  async function download(format) {
    const { blob, headers } = await readFile(path(format));
    const href = URL.createObjectURL(blob);
    h("a", { href, download: `${name}.${format}` }).click();
    setTimeout(() => URL.revokeObjectURL(href), BLOB_TTL_MS);
    const cut = Number(headers.get("Dolomedes-Cut-Cells"));
    return cut > 0 && notice("warn", `this format has cut the end off ${plural(cut, "long value")}; JSONL and Parquet keep them whole`);
  }
  const buttons = Object.entries(formats).map(([format, label]) =>
    button(format, `↓ ${label}`, { onClick: (control) => attempt(control, output, () => download(format)) }),
  );
  return h("div.inline", { role: "group", "aria-label": "Download" }, h("small.wide", "Download"), buttons);
}

/** Downloads the rows of all rounds that match `filters()`. Errors go to `output`. */
export const downloadButtons = (job, kind, filters, output) =>
  formatButtons(FORMATS, `${job}-${kind}`, (format) => jobPath(job, `/download${query({ kind, format, ...filters() })}`), output);

/** Downloads the current items that match `filters()`. Errors go to `output`. */
export const currentDownloads = (job, filters, output) =>
  formatButtons({ xlsx: "Excel", ...FORMATS }, `${job}-current`, (format) => jobPath(job, `/current${query({ format, ...filters() })}`), output);
