// Calls the HTTP API. A failed call throws an Error with the server's text and `status`.

// Not a cookie: browsers send those to every port of a host, and with requests that other sites start.
export const TOKEN = "dolomedes-token";

export function credentials() {
  const headers = { "X-Requested-With": "dashboard" };
  const token = sessionStorage.getItem(TOKEN);
  if (token && isSecureContext) headers.Authorization = `Bearer ${encodeURI(token)}`;
  return headers;
}

/** A query string with its "?", without the empty values. */
export function query(values) {
  const text = new URLSearchParams(Object.entries(values).filter(([, value]) => value)).toString();
  return text && `?${text}`;
}

export const jobPath = (name, rest = "") => `v1/jobs/${encodeURIComponent(name)}${rest}`;

async function send(method, path, { body, signal } = {}) {
  const headers = body ? { ...credentials(), "Content-Type": "application/json" } : credentials();
  const response = await fetch(path, { method, headers, signal, body: JSON.stringify(body) }).catch(() => {
    throw Object.assign(new Error("connection lost: the node does not answer"), { isLost: true });
  });
  if (response.ok) return response;
  const { error } = await response.json().catch(() => ({}));
  const { status } = response;
  throw Object.assign(new Error(error ?? `the server answered with status ${status}`), { status });
}

function interrupted() {
  throw Object.assign(new Error("the response was interrupted; try again"), { isLost: true });
}

/** Keeps the digits of an integer that is too large for a JavaScript number. */
const parse = (text) =>
  JSON.parse(text, (_, value, context) =>
    Number.isInteger(value) && !Number.isSafeInteger(value) && context?.source ? JSON.rawJSON(context.source) : value,
  );

export const request = async (method, path, body) => (await send(method, path, { body })).text().then(parse).catch(interrupted);

/** Sends a PUT, and resolves to whether it has created something. */
export const create = async (path, body) => (await send("PUT", path, { body })).status === 201;

/** Resolves to {blob, headers}. */
export async function readFile(path) {
  const response = await send("GET", path);
  return { blob: await response.blob().catch(interrupted), headers: response.headers };
}

/** Whether a call that has failed with this error may work later without any change. */
export const mayPass = ({ status, isLost }) => isLost || status === 429 || status >= 500;

/** Reads NDJSON until it ends or exceeds `maxBytes`: {lines, isPartial}. */
export async function readLines(path, maxBytes, signal) {
  const reader = (await send("GET", path, { signal })).body.getReader();
  const decoder = new TextDecoder();
  const lines = [];
  let [unfinished, size] = ["", 0];
  while (size <= maxBytes) {
    const { done, value } = await reader.read().catch(interrupted);
    if (done) return { lines, isPartial: false };
    size += value.length;
    const texts = (unfinished + decoder.decode(value, { stream: true })).split("\n");
    unfinished = texts.pop();
    for (const text of texts) lines.push(parse(text));
  }
  await reader.cancel();
  return { lines, isPartial: true };
}

/** Reads an NDJSON stream to its end: {rows, cursor, more, complete, problems}. */
export async function readStream(path, signal) {
  const text = await (await send("GET", path, { signal })).text().catch(interrupted);
  const lines = text.split("\n").filter(Boolean).map(parse);
  const last = lines.pop();
  if (!last?.end) interrupted();
  return { rows: lines.map((line) => line.data), cursor: last.cursor, ...last.end };
}
