// The download buttons. A plain link could not send the access token.

import { h } from "../dom.js";
import { jobPath, query, readBlob } from "./api.js";
import { attempt, button, select } from "./controls.js";

const FORMATS = { csv: "CSV", jsonl: "JSONL", parquet: "Parquet" };
const BLOB_TTL_MS = 60000;

/** Downloads all rows that match `filters()`. Errors go to `output`. */
export function downloadButtons(job, kind, filters, output) {
  const versions = select("versions", [["", "All versions"], ["current", "Current items"]], "");
  versions.ariaLabel = "Which items to download";
  async function download(format) {
    const path = versions.value ? `/current${query({ format, ...filters() })}` : `/download${query({ kind, format, ...filters() })}`;
    const href = URL.createObjectURL(await readBlob(jobPath(job, path)));
    h("a", { href, download: `${job}-${versions.value || kind}.${format}` }).click();
    setTimeout(() => URL.revokeObjectURL(href), BLOB_TTL_MS);
  }
  const buttons = Object.entries(FORMATS).map(([format, label]) =>
    button(format, `↓ ${label}`, { onClick: (control) => attempt(control, output, () => download(format)) }),
  );
  return h("div.inline", { role: "group", "aria-label": "Download" }, h("small.wide", "Download"), kind === "items" ? [versions] : [], buttons);
}
