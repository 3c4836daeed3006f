// The items of each rule, and the share that has each field, round by round.

import { chart } from "../chart.js";
import { h } from "../dom.js";
import { card, count, dateTime, empty, percent, plural } from "../widgets.js";
import { jobPath, request } from "./api.js";

const MAX_FIELDS = 40;

function ruleCharts(name, rounds) {
  const own = rounds.filter(({ rules }) => Object.hasOwn(rules, name));
  const draw = (settings, read) => {
    const series = own.map(({ at_ms, rules }) => ({ at_ms, value: read(rules[name]) }));
    return chart({ key: "value", period: "latest round", time: dateTime, ...settings }, series, series.at(-1), null);
  };
  const charts = [draw({ title: `Items of ${name}`, tone: "violet", format: count }, ({ items }) => items)];
  for (const field of Object.keys(own.at(-1).rules[name].filled).slice(0, MAX_FIELDS)) {
    const share = ({ items, filled }) => (items > 0 && Object.hasOwn(filled, field) ? filled[field] / items : null);
    charts.push(draw({ title: `With ${field}`, tone: "good", format: percent, max: 1 }, share));
  }
  return h("div.rounds", charts);
}

export async function roundsView({ job }) {
  const { rounds } = await request("GET", jobPath(job.name, "/rounds"));
  const names = new Set(rounds.flatMap(({ rules }) => Object.keys(rules)));
  if (names.size === 0) return card("Rounds", empty("A job with rules gets a point here at the end of each round"));
  return card("Rounds", [...names].map((name) => ruleCharts(name, rounds)), plural(rounds.length, "round"));
}
