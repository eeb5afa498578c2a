// The node's wall clock. The API gives expiry times but takes TTLs, so an edit that used the
// browser's clock would change a key's expiry by the difference between the two.

let offsetMs = 0;

/** Returns the node's time, in Unix milliseconds. */
export function now() {
  return Date.now() + offsetMs;
}

/** Reads the node's clock. If the node does not answer, the last offset stays in use. */
export async function synchronizeClock() {
  const signal = AbortSignal.timeout(5000);
  const page = new URL("../", import.meta.url);
  const response = await fetch(page, { method: "HEAD", cache: "no-store", signal }).catch(
    () => null,
  );
  const timeMs = Number(response?.headers.get("evenkeel-time-ms"));
  if (timeMs) offsetMs = timeMs - Date.now();
}
