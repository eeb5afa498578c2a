// Repeats a request, with at most one in flight.

/** Maximum extra pause after a slow request, in milliseconds. */
const BACKOFF_MS_MAX = 5000;

/**
 * Runs `task` now and after each pause, until the signal is aborted. A slow task lengthens the
 * pause. Returns a function that ends the current or the next pause.
 * @param {AbortSignal} signal
 * @param {number} intervalMs
 * @param {() => Promise<void>} task It must handle its own errors.
 */
export function poll(signal, intervalMs, task) {
  let wake = new AbortController();
  void (async () => {
    while (!signal.aborted) {
      wake = new AbortController();
      const start = performance.now();
      await task();
      const backoffMs = Math.min(performance.now() - start, BACKOFF_MS_MAX);
      await sleep(intervalMs + backoffMs, wake.signal);
    }
  })();
  return () => wake.abort();
}

/**
 * Waits until the time has passed or the signal is aborted.
 * @param {number} ms
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    setTimeout(resolve, signal?.aborted ? 0 : ms);
    signal?.addEventListener("abort", () => resolve());
  });
}
