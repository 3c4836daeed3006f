// The inputs for a job's options, and their conversion from and to the API's JSON.

import { field, input, select } from "./controls.js";

const number = (label, placeholder, min = 1) => ({ label, attributes: { type: "number", min, placeholder }, read: Number });
const DEFAULT = "Server default";

/** The API takes a bare number for milliseconds or bytes, which nobody means here. */
const inUnit = (unit) => (text) => (/^\d*\.?\d+$/.test(text) ? `${Number(text)}${unit}` : text);

function size(label) {
  const show = (bytes) => (bytes % 1e6 ? `${bytes}B` : `${bytes / 1e6}MB`);
  return { label, attributes: { placeholder: "No limit" }, hint: "In MB, or such as 2GB", read: inUnit("MB"), show };
}

const OPTIONS = {
  "max-pages": number("Page limit", "No limit"),
  "max-depth": number("Depth limit", "No limit", 0),
  "per-host": { ...number("Requests per host", DEFAULT), hint: "At the same time" },
  concurrency: { ...number("Requests per node", DEFAULT), hint: "At the same time" },
  "max-pages-per-host": number("Page limit per host", "No limit"),
  "max-bytes": size("Size limit"),
  "max-bytes-per-host": size("Size limit per host"),
  keep: {
    label: "History to keep",
    attributes: { placeholder: "All" },
    hint: "In rounds, or such as 90d",
  },
  delay: {
    label: "Delay per host",
    attributes: { placeholder: DEFAULT },
    hint: "Seconds, or such as 50ms",
    read: inUnit("s"),
    show: (ms) => (ms % 1000 ? `${ms}ms` : `${ms / 1000}s`),
  },
  scope: {
    label: "Scope",
    choices: [["", "Same host"], ["prefix", "Same directory"], ["domain", "Same domain"], ["any", "Any host"]],
  },
  extract: {
    label: "Extract",
    choices: [["", "By the rules below"], ["product", "Products"], ["article", "Articles"], ["recipe", "Recipes"], ["job", "Job postings"], ["event", "Events"], ["auto", "Any of these"]],
  },
  render: {
    label: "Run JavaScript",
    choices: [["", DEFAULT], ["never", "Never"], ["auto", "Where needed"], ["always", "Always"]],
  },
};

export const optionLabel = (name) => OPTIONS[name]?.label ?? name;

export function showOption(name, value) {
  return value === undefined || value === null ? "" : (OPTIONS[name]?.show ?? String)(value);
}

export function optionField(name, value) {
  const { label, attributes, hint, choices } = OPTIONS[name];
  const text = showOption(name, value);
  return field(label, choices ? select(name, choices, text) : input(name, { ...attributes, value: text }), hint);
}

/** The value of an option's input, or null if it is empty. */
export function readOption(form, name) {
  const text = form.elements[name].value.trim();
  return text ? (OPTIONS[name].read ?? String)(text) : null;
}

export const lines = (text) => text.split("\n").map((line) => line.trim()).filter(Boolean);
