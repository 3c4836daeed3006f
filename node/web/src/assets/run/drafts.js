// What the user has entered and not yet sent. It outlasts a look at another page and a reload, but not the browser's tab.

const PREFIX = "dolomedes-draft:";

/** The drafts that are too large for the browser's storage. */
const oversized = new Map();

export const readDraft = (key) => oversized.get(key) ?? JSON.parse(sessionStorage.getItem(PREFIX + key));

export function dropDraft(key) {
  oversized.delete(key);
  sessionStorage.removeItem(PREFIX + key);
}

export function saveDraft(key, draft) {
  dropDraft(key);
  try {
    sessionStorage.setItem(PREFIX + key, JSON.stringify(draft));
  } catch {
    oversized.set(key, draft);
  }
}

export function dropAllDrafts() {
  oversized.clear();
  for (const key of Object.keys(sessionStorage)) {
    if (key.startsWith(PREFIX)) sessionStorage.removeItem(key);
  }
}

const controls = (form) => [...form.elements].filter((control) => control.matches("input, select, textarea"));
const property = (control) => (control.type === "checkbox" ? "checked" : "value");

/** The values of a form's inputs, by name. */
export const readInputs = (form) => Object.fromEntries(controls(form).map((control) => [control.name, control[property(control)]]));

export function restoreInputs(form, values = {}) {
  for (const control of controls(form).filter(({ name }) => Object.hasOwn(values, name))) {
    control[property(control)] = values[control.name];
    // A choice may reveal further inputs.
    control.dispatchEvent(new Event("change"));
  }
}
