// Form controls and messages.

import { h } from "../dom.js";
import { sentence } from "../widgets.js";
import { mayPass } from "./api.js";

export const RETRY_MS = 2000;
export const READ_ONLY = "This token is read-only";

export const field = (label, control, hint) => h("label.field", h("span", label), control, hint && h("small", hint));

export const input = (name, attributes) =>
  h("input", { name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });

export const textarea = (name, attributes, text) =>
  h("textarea", { name, autocapitalize: "off", spellcheck: "false", wrap: "off", ...attributes }, text);

/** `choices` are [value, label]. */
export const select = (name, choices, chosen) =>
  h("select", { name }, choices.map(([value, label]) => h("option", { value, selected: value === chosen }, label)));

/** `locked` is the reason why it is disabled, if it is. */
export function button(name, label, { style = "", locked, onClick } = {}) {
  const element = h(`button.${style}`, { name, type: onClick ? "button" : "submit", disabled: !!locked, title: locked }, label);
  if (onClick) element.addEventListener("click", () => onClick(element));
  return element;
}

export const notice = (tone, text) =>
  h(`p.banner.${tone}`, { role: tone === "bad" ? "alert" : "status" }, sentence(text));

export const fill = (element, ...children) => element.replaceChildren(...children.flat(Infinity).filter(Boolean));

/** Runs `work` unless `control` is busy already, and shows its result or its error in `output`. */
export async function attempt(control, output, work) {
  if (control.disabled || control.ariaBusy) return;
  control.ariaBusy = "true";
  try {
    fill(output, await work());
  } catch (error) {
    fill(output, notice("bad", error.message));
  } finally {
    control.ariaBusy = null;
  }
}

/** Fills `output` with the result of `read`. Through an outage it shows the error and tries again, while `output` is on the page. */
export async function load(output, read) {
  try {
    fill(output, await read());
  } catch (error) {
    fill(output, notice("bad", error.message));
    if (mayPass(error)) setTimeout(() => output.isConnected && load(output, read), RETRY_MS);
  }
}

export const checkbox = (name, label, checked) => h("label.inline", input(name, { type: "checkbox", checked }), label);

/** Shows a modal dialog until it is closed or `parent` leaves the page. */
export function openDialog(parent, title, ...content) {
  const close = button("close", "Close", { onClick: () => dialog.close() });
  const dialog = h("dialog", { "aria-label": title }, h("header", h("h2.clip", title), close), h("div.body", content));
  dialog.addEventListener("close", () => dialog.remove());
  parent.append(dialog);
  dialog.showModal();
  return dialog;
}
