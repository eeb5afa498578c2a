// A time series chart with axes and a legend. The pointer or the arrow keys select a sample.

/** @import { Sample } from "../lib/history.js" */
import { h, onResize, patch, svg } from "../lib/dom.js";
import { NONE, time } from "../lib/format.js";

const HEIGHT = 168;
const MARGIN = { top: 10, right: 8, bottom: 24, left: 58 };
/** Time between two samples above which the line is interrupted, in milliseconds. */
const GAP_MS_MAX = 20_000;

/**
 * @typedef {{name: string, color: string, value: (sample: Sample) => number | null | undefined}} Series
 * @typedef {{samples: Sample[], startMs: number, endMs: number}} Range
 * @typedef {{x: number, y: number, baseY: number}} Point
 */

/**
 * @typedef {object} Spec
 * @property {string} title
 * @property {string} unit
 * @property {() => Series[]} series
 * @property {(value: number) => string} format
 * @property {number} axisMin The lowest value at which the vertical axis may end.
 * @property {boolean} [isStacked]
 * @property {boolean} [isBinary] Whether the ticks are powers of two.
 * @property {string} [idle] The text if there are samples but no values.
 */

/**
 * @param {AbortSignal} signal
 * @param {Spec} spec
 * @param {() => Range} currentRange
 */
export function chart(signal, spec, currentRange) {
  const label = `${spec.title} chart. The arrow keys select a time.`;
  const plot = h("div", { class: "plot", tabindex: 0, role: "img", "aria-label": label });
  const tooltip = h("div", { class: "tooltip", role: "status" });
  const legend = h("ul", { class: "legend" });
  /** @type {number | null} The horizontal position of the cursor. */
  let cursorX = null;
  const draw = () => {
    if (plot.clientWidth === 0) return;
    const [range, series] = [currentRange(), spec.series()];
    const layout = layOut(spec, series, range, plot.clientWidth);
    const selected = cursorX === null ? undefined : nearest(range.samples, layout.x, cursorX);
    patch(plot, picture(spec, series, range, layout, selected));
    patch(legend, entries(spec, series, range.samples.at(-1)));
    patch(
      tooltip,
      selected && [
        h("strong", {}, time(selected.timeMs)),
        h("ul", {}, entries(spec, series, selected)),
      ],
    );
    const x = selected ? layout.x(selected.timeMs) : 0;
    tooltip.style.left = `${x > layout.width / 2 ? x - tooltip.offsetWidth - 10 : x + 10}px`;
  };
  const moveTo = (/** @type {number | null} */ x) => {
    cursorX = x;
    draw();
  };
  plot.onpointermove = (event) => moveTo(event.clientX - plot.getBoundingClientRect().left);
  plot.onpointerleave = plot.onblur = () => moveTo(null);
  plot.onkeydown = (event) => {
    const step = { ArrowLeft: -8, ArrowRight: 8 }[event.key];
    const end = plot.clientWidth - MARGIN.right;
    if (step) moveTo(Math.min(end, Math.max(MARGIN.left, (cursorX ?? end) + step)));
    else if (event.key === "Escape") moveTo(null);
  };
  onResize(plot, signal, draw);
  const header = h("header", {}, h("h2", {}, spec.title), h("span", { class: "muted" }, spec.unit));
  const body = h("div", { class: "plot-frame" }, plot, tooltip);
  return {
    element: h("section", { class: "card chart", "aria-label": spec.title }, header, body, legend),
    draw,
  };
}

/**
 * Computes the scales, and the points of each series. A missing value gives null.
 * @param {Spec} spec
 * @param {Series[]} series
 * @param {Range} range
 * @param {number} width
 */
function layOut(spec, series, { samples, startMs, endMs }, width) {
  const bases = samples.map(() => 0);
  const spans = series.map(({ value }) =>
    samples.map((sample, index) => {
      const [amount, base] = [value(sample), bases[index]];
      if (amount == null) return null;
      if (spec.isStacked) bases[index] += amount;
      return { base, top: base + amount };
    }),
  );
  const peak = Math.max(spec.axisMin, ...spans.flat().map((span) => span?.top ?? 0));
  const step = tickStep(peak / 4, spec.isBinary);
  const ticks = Array.from({ length: Math.ceil(peak / step) + 1 }, (_, index) => index * step);
  const [innerWidth, innerHeight] = [
    width - MARGIN.left - MARGIN.right,
    HEIGHT - MARGIN.top - MARGIN.bottom,
  ];
  const x = (/** @type {number} */ ms) =>
    MARGIN.left + (innerWidth * (ms - startMs)) / (endMs - startMs);
  const y = (/** @type {number} */ value) =>
    MARGIN.top + innerHeight * (1 - value / ticks[ticks.length - 1]);
  const points = spans.map((line) =>
    line.map(
      (span, index) => span && { x: x(samples[index].timeMs), y: y(span.top), baseY: y(span.base) },
    ),
  );
  return { width, ticks, x, y, points };
}

/**
 * Returns the smallest round number that is at least `min`.
 * @param {number} min
 */
function tickStep(min, isBinary = false) {
  if (isBinary) return 2 ** Math.ceil(Math.log2(min));
  const power = 10 ** Math.floor(Math.log10(min));
  return power * ([1, 2, 2.5, 5].find((factor) => factor * power >= min) ?? 10);
}

/**
 * @param {Spec} spec
 * @param {Series[]} series
 * @param {Range} range
 * @param {ReturnType<typeof layOut>} layout
 * @param {Sample | undefined} selected
 */
function picture(spec, series, range, layout, selected) {
  const { width, ticks, x, y, points } = layout;
  const grid = ticks.map((tick) => [
    svg("line", {
      class: "grid",
      x1: MARGIN.left,
      x2: width - MARGIN.right,
      y1: y(tick),
      y2: y(tick),
    }),
    svg(
      "text",
      { x: MARGIN.left - 8, y: y(tick) + 4, "text-anchor": "end" },
      tick ? spec.format(tick) : "0",
    ),
  ]);
  const marked = selected ? range.samples.indexOf(selected) : range.samples.length - 1;
  const lines = series.map(({ color }, index) => {
    const [runs, dot] = [connectedRuns(points[index], range.samples), points[index][marked]];
    const isFilled = spec.isStacked || series.length === 1;
    return svg(
      "g",
      { class: color },
      isFilled && svg("path", { class: "area", d: runs.map(areaPath).join("") }),
      svg("path", { class: "line", d: runs.map(linePath).join("") }),
      dot && svg("circle", { cx: dot.x, cy: dot.y, r: selected ? 3.5 : 2.5 }),
    );
  });
  const cursor = selected && x(selected.timeMs);
  const note = range.samples.length < 2 ? "Collecting data…" : (spec.idle ?? "No data");
  const center = { x: (MARGIN.left + width) / 2, y: HEIGHT / 2 - 14, "text-anchor": "middle" };
  return svg(
    "svg",
    { width, height: HEIGHT },
    svg("g", {}, grid),
    svg("g", {}, timeAxis(range, x, width)),
    // Where stacked lines coincide, the lower series is the one that has a value.
    svg("g", {}, lines.toReversed()),
    cursor
      ? svg("line", { class: "cursor", x1: cursor, x2: cursor, y1: MARGIN.top, y2: y(0) })
      : null,
    !points.flat().some(Boolean) && svg("text", { class: "note", ...center }, note),
  );
}

/**
 * @param {Range} range
 * @param {(ms: number) => number} x
 * @param {number} width
 */
function timeAxis({ startMs, endMs }, x, width) {
  const steps = [10, 15, 20, 30, 60, 120, 300].map((seconds) => seconds * 1000);
  const step = steps.find((ms) => x(startMs + ms) - x(startMs) >= 76) ?? 600_000;
  const labels = [];
  for (let ms = Math.ceil(startMs / step) * step; ms <= endMs && x(ms) < width - 26; ms += step) {
    const text = step < 60_000 ? time(ms) : time(ms).slice(0, 5);
    labels.push(svg("text", { x: x(ms), y: HEIGHT - 6, "text-anchor": "middle" }, text));
  }
  return labels;
}

/**
 * Splits a series where a value is missing or the samples are far apart.
 * @param {(Point | null)[]} points
 * @param {Sample[]} samples
 */
function connectedRuns(points, samples) {
  /** @type {Point[][]} */
  const runs = [];
  points.forEach((point, index) => {
    if (!point) return;
    const continues =
      points[index - 1] && samples[index].timeMs - samples[index - 1].timeMs <= GAP_MS_MAX;
    if (continues) runs[runs.length - 1].push(point);
    else runs.push([point]);
  });
  return runs;
}

/** @param {Point[]} run */
function linePath(run) {
  // The last segment has no length, and makes a single point visible.
  return `M${run.map(({ x, y }) => `${x.toFixed(1)} ${y.toFixed(1)}`).join("L")}h0`;
}

/** @param {Point[]} run */
function areaPath(run) {
  const back = run.toReversed().map(({ x, baseY }) => `L${x.toFixed(1)} ${baseY.toFixed(1)}`);
  return `${linePath(run)}${back.join("")}z`;
}

/**
 * @param {Sample[]} samples
 * @param {(ms: number) => number} x
 * @param {number} position
 */
function nearest(samples, x, position) {
  const distance = (/** @type {Sample} */ sample) => Math.abs(x(sample.timeMs) - position);
  return samples.toSorted((a, b) => distance(a) - distance(b)).at(0);
}

/**
 * @param {Spec} spec
 * @param {Series[]} series
 * @param {Sample | undefined} sample
 */
function entries(spec, series, sample) {
  return series.map(({ name, color, value }) => {
    const amount = sample && value(sample);
    const text = amount == null ? NONE : spec.format(amount);
    return h("li", {}, h("span", { class: `swatch ${color}` }), name, h("b", {}, text));
  });
}
