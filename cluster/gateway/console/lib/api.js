// Sends requests to the REST API of the node that served the page.

/** The URL of the API, including the path prefix of a reverse proxy. */
const API_URL = new URL("../../v1", import.meta.url);
/** One origin may serve several clusters, and none must be sent the credential of another. */
const TOKEN_ITEM = `evenkeel.token:${API_URL.pathname}`;
const TIMEOUT_MS = 30_000;

/** Fires `unauthenticated` when the node rejects the stored credential. */
export const apiEvents = new EventTarget();

/** A failed request. Its status is 0 if the node did not answer. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {{detail?: string, code?: string, outcome?: string}} problem
   */
  constructor(status, problem) {
    super(problem.detail ?? `the node answered with HTTP status ${status}`);
    this.status = status;
    this.problem = problem;
  }
}

/**
 * @param {unknown} error
 * @param {number} status
 * @returns {error is ApiError}
 */
export function hasStatus(error, status) {
  return error instanceof ApiError && error.status === status;
}

export function storedToken() {
  return sessionStorage.getItem(TOKEN_ITEM);
}

/** @param {string | null} token */
export function storeToken(token) {
  if (token === null) sessionStorage.removeItem(TOKEN_ITEM);
  else sessionStorage.setItem(TOKEN_ITEM, token);
}

/**
 * Builds a path below `/v1`, with each substitution percent-encoded.
 * @param {TemplateStringsArray} parts
 * @param {(string | number)[]} values
 */
export function path(parts, ...values) {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

/** @typedef {"GET" | "PUT" | "POST" | "PATCH" | "DELETE"} Method */

/**
 * @typedef {object} Options
 * @property {unknown} [json] The body, as JSON.
 * @property {Uint8Array<ArrayBuffer>} [bytes] The body, as it is.
 * @property {Record<string, string | number | null | undefined>} [query]
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 * @property {number} [timeoutMs]
 * @property {string} [token] A credential to use instead of the stored one.
 */

/**
 * Sends a request, and returns the parsed body if there is one.
 * @param {Method} method
 * @param {string} resource
 * @param {Options} [options]
 * @returns {Promise<any>}
 */
export async function request(method, resource, options) {
  return (await send(method, resource, options)).body;
}

/**
 * Sends a request, and returns the parsed body and the entity tag.
 * @param {Method} method
 * @param {string} resource
 * @param {Options} [options]
 * @returns {Promise<{body: any, etag: string | null}>}
 */
export async function send(method, resource, options = {}) {
  const token = options.token ?? storedToken();
  const headers = new Headers({ accept: "application/json", ...options.headers });
  if (token) headers.set("authorization", `Bearer ${token}`);
  const body = options.json === undefined ? options.bytes : JSON.stringify(options.json);
  if (body) {
    headers.set("content-type", options.bytes ? "application/octet-stream" : "application/json");
  }
  const query = Object.entries(options.query ?? {})
    .flatMap(([name, value]) => (value == null ? [] : path`${name}=${value}`))
    .join("&");
  const url = `${API_URL}${resource}${query && (resource.includes("?") ? "&" : "?")}${query}`;
  const timeout = AbortSignal.timeout(options.timeoutMs ?? TIMEOUT_MS);
  const signal = options.signal ? AbortSignal.any([options.signal, timeout]) : timeout;
  const outcome = method === "GET" ? "not_applied" : "unknown";
  let response, text;
  try {
    response = await fetch(url, { method, headers, body, signal, cache: "no-store" });
    text = await response.text();
  } catch {
    options.signal?.throwIfAborted();
    const detail = timeout.aborted ? "the node did not answer in time" : "the node is unreachable";
    throw new ApiError(0, { detail, outcome });
  }
  const isJson = text !== "" && response.headers.get("content-type")?.includes("json");
  const parsed = isJson ? JSON.parse(text) : {};
  if (response.ok) return { body: parsed, etag: response.headers.get("etag") };
  if ([502, 504].includes(response.status) && !parsed.code) {
    throw new ApiError(0, { detail: "the proxy got no answer from the node", outcome });
  }
  const error = new ApiError(response.status, parsed);
  if (response.status === 401 && options.token === undefined && token === storedToken()) {
    apiEvents.dispatchEvent(new Event("unauthenticated"));
  }
  throw error;
}

/**
 * Returns the sentences that explain an error to the user.
 * @param {unknown} error
 */
export function explain(error) {
  const isUnknown = error instanceof ApiError && error.problem.outcome === "unknown";
  const text = sentence(error instanceof Error ? error.message : String(error));
  return isUnknown ? `${text} The change may still take effect.` : text;
}

/**
 * Turns a message of the node into a sentence.
 * @param {string} message
 */
export function sentence(message) {
  return message.charAt(0).toUpperCase() + message.slice(1) + (message.endsWith(".") ? "" : ".");
}
