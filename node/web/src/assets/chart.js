// A time series with its current value, or with the value under the pointer.

import { h } from "./dom.js";
import { UNKNOWN, clock } from "./widgets.js";

/** The time axis grows from this to the five minutes that nodes keep. */
const MIN_SPAN_MS = 30e3;
/** The pointer selects a point within this time. */
const REACH_MS = 1e3;

function roundUp(value) {
  if (value <= 0) return 1;
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * [1, 2, 3, 4, 6, 8, 10].find((step) => step * unit >= value);
}

/** Splits a series at its missing values. */
function runs(series, key) {
  const found = [[]];
  for (const point of series) {
    if (point[key] == null) found.push([]);
    else found.at(-1).push(point);
  }
  return found.filter((run) => run.length > 0);
}

/** `pointer` is a position from 0 to 1 on the time axis, or null. */
export function chart({ title, key, tone, format, max, period, time = clock }, series, current, pointer) {
  const end = series.at(-1)?.at_ms ?? Date.now();
  const start = Math.min(series[0]?.at_ms ?? end, end - (time === clock ? MIN_SPAN_MS : 1));
  const top = max ?? roundUp(Math.max(...series.map((point) => point[key] ?? 0)));
  const x = (point) => (100 * (point.at_ms - start)) / (end - start);
  const shapes = runs(series, key).map((run) => {
    const line = `M${run.map((point) => `${x(point)},${100 - (100 * point[key]) / top}`).join("L")}h0`;
    return [h("path.area", { d: `${line}V100H${x(run[0])}Z` }), h("path.line", { d: line })];
  });
  const selected =
    pointer != null && series.find((point) => Math.abs(start + pointer * (end - start) - point.at_ms) <= REACH_MS);
  const value = (selected || current)[key];
  const plot = h(
    `svg.plot.${tone}`,
    { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": `${title} over time` },
    h("path.rule", { d: "M0,0H100M0,50H100M0,100H100" }),
    shapes,
    selected && h("path.cursor", { d: `M${x(selected)},0V100` }),
  );
  return h(
    "section.card.metric",
    { "aria-label": title },
    h("h2", title),
    h("p", h("strong", value == null ? UNKNOWN : format(value)), h("small", selected ? clock(selected.at_ms) : period)),
    h(
      "div.chart",
      h("div.y-axis", [top, top / 2, 0].map((tick) => h("span", shapes.length > 0 && format(tick)))),
      plot,
      h("div.x-axis", h("span", time(start)), h("span", time(end))),
    ),
  );
}
