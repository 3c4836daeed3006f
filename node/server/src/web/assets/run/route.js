// The part of the address after "#": `/new`, or `/jobs/NAME` with an optional tab and its filters.

import { query } from "./api.js";

export function parseRoute(hash) {
  const [, job, tab = "", search] = hash.match(/^#\/jobs\/(\w[\w.-]*)(?:\/(\w+))?(\?.*)?$/) ?? [];
  return { isNew: hash === "#/new", job, tab, filters: Object.fromEntries(new URLSearchParams(search)) };
}

export const jobLink = (name, tab, filters = {}) => `#/jobs/${name}${tab ? `/${tab}` : ""}${query(filters)}`;
