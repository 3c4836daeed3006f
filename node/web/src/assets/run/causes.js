// Leads from a cause in a job's error counts to its URLs. Most causes are the `error` of a page's record.

import { jobLink } from "./route.js";

const RETRIED = "A failure that a retry fixed has no record, so the count on the Activity tab can be higher.";
const NOTED = "Open a page to read its notes.";

/** The causes that no record has as its `error`. The API applies `error`, and the browser applies `accepts`. */
const INDIRECT = new Map(Object.entries({
  extraction: { accepts: (page) => page.notes.length > 0, hint: `These are all pages with a note. ${NOTED}` },
  render_incomplete: {
    accepts: (page) => page.render && page.notes.length > 0,
    hint: `These are all rendered pages with a note. ${NOTED}`,
  },
  sitemap_unavailable: { error: "any", accepts: (page) => page.outcome === "sitemap", hint: RETRIED },
  links_unread: { error: "links_unread", hint: "These failures have no record. See the log on the Activity tab." },
}));

export const pageFilter = (cause) => INDIRECT.get(cause) ?? { error: cause, hint: cause && RETRIED };

/** `cause` may also be `any`. */
export const errorLink = (job, cause) =>
  cause === "download" ? jobLink(job, "items", { error: "any" }) : jobLink(job, "pages", { error: cause });
