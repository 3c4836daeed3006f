// The part of the address after "#": `/cluster`, `/new`, or `/jobs/NAME` with an optional tab and its filters.

import { query } from "./api.js";

export function parseRoute(hash) {
  const [path, search] = hash.split("?");
  const [, job, tab = ""] = path.match(/^#\/jobs\/(\w[\w.-]*)(?:\/(\w+))?$/) ?? [];
  const filters = Object.fromEntries(new URLSearchParams(search));
  return { isNew: path === "#/new", isCluster: path === "#/cluster", job, tab, filters };
}

/** `filters` has a `seed`, or the job to copy `from`. */
export const createLink = (filters) => `#/new${query(filters)}`;

/** `filters` has the `url` to fetch. */
export const homeLink = (filters) => `#/${query(filters)}`;

export const jobLink = (name, tab, filters = {}) => `#/jobs/${name}${tab ? `/${tab}` : ""}${query(filters)}`;
