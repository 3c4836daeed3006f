// Rewords the API's errors, which name options and flags, for the form that has caused them.

/** Each is [pattern, name of the input, text]. Both strings may refer to the pattern's groups, and the first match counts. */
const REFUSALS = [
  [/^(a different job named \S+ already exists).*/s, "job", "$1; choose another name"],
  [/^job `\S+` is cancelled, which is final.*/s, "job", "a cancelled job has this name; choose another, or delete that job"],
  [/^the job would have no seed left.*/s, "seeds", "enter at least one URL"],
  [/^a new seed contains REDACTED.*/s, "seeds", "$&"],
  [/^--exclude matches the seed (\S+),.*/s, "exclude", "this matches the seed $1; remove that seed too"],
  [/^no start URL.*/s, "seeds", "enter at least one URL"],
  [/^`.*` (?:is not a URL|has scheme).*/s, "seeds", "$&"],
  [/^the exclude pattern (`.*`) cannot be used:.*error: (.*)/s, "exclude", "$1 is not a regular expression: $2"],
  [/^--extract cannot be combined .*(write `.*`).*/s, "extract", "leave this empty, and $1 into a rule"],
  [/^in --rules-text: (.*)/s, "rules", "$1"],
  [/^--schedule and --every .*/s, "repeat", "this job revisits its pages at an interval, so it cannot have a schedule too"],
  [/^--schedule (.*), or use --every .*/s, "schedule", "$1"],
  [/^`([\w-]+)` is less polite .*/s, "$1", "this is less polite than the server allows; leave it empty"],
  [/^in the options: key `([\w-]+)`: (.*)/s, "$1", "$2"],
  [/^--([\w-]+):? (.*)/s, "$1", "$2"],
];

export function clearMarks(form) {
  for (const control of form.elements) control.ariaInvalid = null;
}

/** Awaits `reply`. If it fails because of an input of `form`, that input is marked and the error starts with its label. */
export async function withFieldErrors(form, reply) {
  clearMarks(form);
  try {
    return await reply;
  } catch (error) {
    const [pattern, name, text] = REFUSALS.find(([pattern]) => pattern.test(error.message)) ?? [];
    const control = pattern && form.elements.namedItem(error.message.replace(pattern, name));
    const label = control?.closest(".field")?.firstChild.textContent;
    if (!label) throw error;
    control.ariaInvalid = "true";
    throw Object.assign(new Error(`${label}: ${error.message.replace(pattern, text)}`), { status: error.status });
  }
}
