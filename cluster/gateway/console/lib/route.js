// Reads and builds the URL's fragment, `#/page?query`.

/** @import { Route } from "../types.js" */

/** @returns {Route} */
export function currentRoute() {
  const [, page = "", query = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { page, query: new URLSearchParams(query) };
}

/**
 * @param {string} page
 * @param {Record<string, string | null>} [query] A null value is omitted.
 */
export function link(page, query = {}) {
  const parameters = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    if (value !== null) parameters.set(name, value);
  }
  return `#/${page}${parameters.size ? "?" : ""}${parameters}`;
}
