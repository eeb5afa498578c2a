// Formats numbers, sizes and times.

import { now } from "./clock.js";

/** The text for a value that is not known. */
export const NONE = "–";

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const scaled = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });

/** @param {number} value */
export function integer(value) {
  return whole.format(value);
}

/** @param {number} value */
export function compact(value) {
  return scaled.format(Math.round(value * 100) / 100);
}

/**
 * @param {number} value
 * @param {string} noun A noun whose plural ends in "s".
 */
export function count(value, noun) {
  return `${integer(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** @param {string} type As `TYPE` names it. */
export function typeName(type) {
  return type === "zset" ? "Sorted set" : type.charAt(0).toUpperCase() + type.slice(1);
}

/** @param {number} ratio */
export function percent(ratio) {
  return `${Math.round(ratio * 1000) / 10}%`;
}

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${short.format(bytes / 1024 ** power)} ${units[power]}`;
}

/** @param {number} us */
export function latency(us) {
  if (us < 1000) return `${short.format(us)} µs`;
  return us < 1e6 ? `${short.format(us / 1000)} ms` : `${short.format(us / 1e6)} s`;
}

/**
 * Returns a duration in its two largest units.
 * @param {number} ms
 */
export function duration(ms) {
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  const seconds = Math.round(ms / 1000);
  const amounts = [seconds / 86400, (seconds / 3600) % 24, (seconds / 60) % 60, seconds % 60];
  const first = amounts.findIndex((amount) => amount >= 1);
  return ["d", "h", "min", "s"]
    .map((unit, index) => (amounts[index] >= 1 ? `${Math.floor(amounts[index])} ${unit}` : ""))
    .slice(first, first + 2)
    .join(" ")
    .trim();
}

/** @param {number | null | undefined} expiresAtMs Undefined if it is not known. */
export function timeLeft(expiresAtMs) {
  if (expiresAtMs === undefined) return NONE;
  if (expiresAtMs === null) return "None";
  return expiresAtMs <= now() ? "Expired" : duration(expiresAtMs - now());
}

/**
 * Returns the local time of day.
 * @param {number} ms
 */
export function time(ms) {
  const date = new Date(ms);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(twoDigits).join(":");
}

/**
 * Returns the local date and time.
 * @param {number} ms
 */
export function dateTime(ms) {
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return `${ms} ms after 1970`;
  const day = [date.getFullYear(), date.getMonth() + 1, date.getDate()].map(twoDigits).join("-");
  return `${day} ${time(ms)}`;
}

/** @param {number} value */
function twoDigits(value) {
  return String(value).padStart(2, "0");
}
