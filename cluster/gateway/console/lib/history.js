// Turns the counters of `/v1/stats` into rates, and keeps the recent samples for the charts.

/** @import { NodeStats } from "../types.js" */

/** How long samples are kept, in milliseconds. */
const RETENTION_MS = 16 * 60_000;
/** Age above which a node's report no longer describes the present, in milliseconds. */
const AGE_MS_MAX = 6000;

/**
 * @typedef {{requests: number, errors: number, hits: number, misses: number}} Rates Per second.
 * @typedef {NodeStats & {rates: Rates | null}} NodeSample
 * @typedef {{timeMs: number, nodes: NodeSample[]}} Sample
 */

/**
 * Appends a sample of the nodes whose reports are recent, and drops the oldest samples.
 * @param {Sample[]} samples
 * @param {NodeStats[]} reports
 * @param {number} timeMs
 */
export function record(samples, reports, timeMs) {
  const previous = samples.at(-1)?.nodes ?? [];
  const nodes = reports
    .filter((report) => report.age_ms <= AGE_MS_MAX)
    .map((report) => {
      const before = previous.find((node) => node.name === report.name);
      return { ...report, rates: before ? ratesBetween(before, report) : null };
    });
  samples.push({ timeMs, nodes });
  while (samples[0].timeMs < timeMs - RETENTION_MS) samples.shift();
}

/**
 * Returns the sum of a figure over the nodes that have it, or null if none does.
 * @param {NodeSample[]} nodes
 * @param {(node: NodeSample) => number | null | undefined} figure
 */
export function total(nodes, figure) {
  const values = nodes.flatMap((node) => figure(node) ?? []);
  return values.length ? values.reduce((sum, value) => sum + value) : null;
}

/**
 * Like `total`, for the maximum.
 * @param {NodeSample[]} nodes
 * @param {(node: NodeSample) => number | null | undefined} figure
 */
export function highest(nodes, figure) {
  const values = nodes.flatMap((node) => figure(node) ?? []);
  return values.length ? Math.max(...values) : null;
}

/**
 * Returns the share of reads that found their key, or null if there were no reads.
 * @param {NodeSample[]} nodes
 */
export function hitRatio(nodes) {
  const hits = total(nodes, (node) => node.rates?.hits) ?? 0;
  const reads = hits + (total(nodes, (node) => node.rates?.misses) ?? 0);
  return reads > 0 ? hits / reads : null;
}

/**
 * @param {NodeSample} before
 * @param {NodeStats} after
 * @returns {Rates | null}
 */
function ratesBetween(before, after) {
  // The node's own clock gives the interval, however late its reports arrive.
  const seconds = (after.uptime_ms - before.uptime_ms) / 1000;
  if (seconds === 0) return before.rates;
  const rates = {
    requests: (after.requests_total - before.requests_total) / seconds,
    errors: (after.errors_total - before.errors_total) / seconds,
    hits: (after.hits_total - before.hits_total) / seconds,
    misses: (after.misses_total - before.misses_total) / seconds,
  };
  const wasReset = seconds < 0 || Object.values(rates).some((rate) => rate < 0);
  return wasReset ? null : rates;
}
