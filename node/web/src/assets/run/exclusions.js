// The inputs for the URLs that a job leaves out. The API takes regular expressions.

import { checkbox, field, textarea } from "./controls.js";
import { lines } from "./options.js";

/** Matches `text` in a URL, where spaces and characters beyond ASCII are percent-encoded. */
const literal = (text) => text.replace(/[^!-~]+/g, encodeURI).replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

export const exclusionFields = (label, patterns = []) => [
  field(
    label,
    textarea("exclude", { rows: 2, placeholder: "/archive/\n?sort=" }, patterns.join("\n")),
    "A URL that contains one of these lines is skipped",
  ),
  checkbox("exclude-regex", "These lines are regular expressions", patterns.length > 0),
];

export function readExclusions(form) {
  const given = lines(form.elements.exclude.value);
  return form.elements["exclude-regex"].checked ? given : given.map(literal);
}
