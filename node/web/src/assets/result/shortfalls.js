// A table of a job's shortfalls, or of its omissions, which have the same form.

import { h } from "../dom.js";
import { remedy } from "../run/remedies.js";
import { clipped, count, sentence, table } from "../widgets.js";

/** The entries of one site or page have no count. See `remedy` for `page`. */
export function shortfallTable(entries, page) {
  const example = (entry) => [h("div", sentence(entry.cause)), clipped(entry.url, "sub"), remedy(entry, page)];
  return table(entries, [
    ...(entries[0]?.count ? [["Count", (entry) => count(entry.count), "num"]] : []),
    ["Kind", (entry) => entry.kind, "wide"],
    ["Example and remedy", example, "grow.wrap"],
  ], null, (entry) => entry.kind);
}
