// A table of a job's shortfalls, or of its omissions, which have the same form.

import { h } from "../dom.js";
import { clipped, count, sentence, table } from "../widgets.js";

export const shortfallTable = (entries) =>
  table(entries, [
    ["Count", (it) => count(it.count), "num"],
    ["Kind", (it) => it.kind, "wide"],
    ["Example and remedy", (it) => [h("div", sentence(`${it.cause}; ${it.remedy}`)), clipped(it.url, "sub")], "grow.wrap"],
  ]);
