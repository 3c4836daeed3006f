// The inputs for a job's schedule, and their conversion from and to a cron expression.

import { h } from "../dom.js";
import { field, input, select } from "./controls.js";

const WEEKDAYS = { MON: "Monday", TUE: "Tuesday", WED: "Wednesday", THU: "Thursday", FRI: "Friday", SAT: "Saturday", SUN: "Sunday" };
const ALIASES = { "@hourly": "0 * * * *", "@daily": "0 0 * * *", "@weekly": "0 0 * * SUN", "@monthly": "0 0 1 * *" };
/** The last day that every month has. */
const MAX_DAY = 28;

/** Each choice with the inputs that it needs. */
const REPEATS = {
  once: { label: "Run once", inputs: [] },
  hourly: { label: "Every hour", inputs: ["timezone"] },
  daily: { label: "Every day", inputs: ["time", "timezone"] },
  workdays: { label: "Monday to Friday", inputs: ["time", "timezone"] },
  weekly: { label: "Every week", inputs: ["weekday", "time", "timezone"] },
  monthly: { label: "Every month", inputs: ["day", "time", "timezone"] },
  cron: { label: "Custom (cron)", inputs: ["schedule", "timezone"] },
};

/** Gives {repeat, time, weekday, day}, as far as they apply. */
function fromCron(schedule) {
  if (!schedule) return { repeat: "once" };
  const cron = ALIASES[schedule] ?? schedule.toUpperCase();
  if (cron === ALIASES["@hourly"]) return { repeat: "hourly" };
  const [, minute, hour, day, weekday] = cron.match(/^(\d\d?) (\d\d?) (\*|\d\d?) \* (\S+)$/) ?? [];
  if (!minute) return { repeat: "cron" };
  const time = `${hour.padStart(2, "0")}:${minute.padStart(2, "0")}`;
  if (day === "*" && weekday === "*") return { repeat: "daily", time };
  if (day === "*" && weekday === "MON-FRI") return { repeat: "workdays", time };
  if (day === "*" && weekday in WEEKDAYS) return { repeat: "weekly", time, weekday };
  if (Number(day) <= MAX_DAY && weekday === "*") return { repeat: "monthly", time, day };
  return { repeat: "cron" };
}

export function describeSchedule({ schedule, timezone }) {
  const { repeat, time, weekday, day } = fromCron(schedule);
  const words = [
    repeat === "cron" ? schedule : REPEATS[repeat].label,
    weekday && `on ${WEEKDAYS[weekday]}`,
    day && `on day ${day}`,
    time && `at ${time}`,
  ];
  return `${words.filter(Boolean).join(" ")}, ${timezone ?? "UTC"}`;
}

export function scheduleFields({ schedule, timezone = "UTC" }) {
  const { repeat, time = "06:00", weekday, day = 1 } = fromCron(schedule);
  const zone = schedule ? timezone : Intl.DateTimeFormat().resolvedOptions().timeZone;
  const choice = select("repeat", Object.entries(REPEATS).map(([value, { label }]) => [value, label]), repeat);
  const details = [
    field("Day of the week", select("weekday", Object.entries(WEEKDAYS), weekday)),
    field("Day of the month", input("day", { type: "number", min: 1, max: MAX_DAY, required: true, value: day })),
    field("Time", input("time", { type: "time", required: true, value: time })),
    field("Cron expression", input("schedule", { required: true, value: schedule }), "Such as 30 6 * * MON,THU"),
    field("Time zone", input("timezone", { list: "timezones", placeholder: "UTC", value: zone }), "Such as Europe/Berlin"),
  ];
  function reveal() {
    for (const label of details) {
      label.hidden = !REPEATS[choice.value].inputs.includes(label.control.name);
      // The browser would refuse to submit the form because of an invalid input that nobody can see.
      label.control.disabled = label.hidden;
    }
  }
  choice.addEventListener("change", reveal);
  reveal();
  const zones = h("datalist", { id: "timezones" }, Intl.supportedValuesOf("timeZone").map((value) => h("option", { value })));
  return h("div.options.schedule", field("Schedule", choice), details, zones);
}

/** The options {schedule, timezone}. Both are null for a job that runs once. */
export function readSchedule(form) {
  const { repeat, time, weekday, day, schedule, timezone } = form.elements;
  if (repeat.value === "once") return { schedule: null, timezone: null };
  const [hour, minute] = time.value.split(":").map(Number);
  const expressions = {
    hourly: ALIASES["@hourly"],
    daily: `${minute} ${hour} * * *`,
    workdays: `${minute} ${hour} * * MON-FRI`,
    weekly: `${minute} ${hour} * * ${weekday.value}`,
    monthly: `${minute} ${hour} ${day.valueAsNumber} * *`,
    cron: schedule.value.trim(),
  };
  return { schedule: expressions[repeat.value], timezone: timezone.value.trim() || null };
}
