// The overview: health, summary figures and charts.

/** @import { Status, View } from "../types.js" */
/** @import { Series, Spec } from "../components/chart.js" */
/** @import { NodeSample } from "../lib/history.js" */
import { chart } from "../components/chart.js";
import { segmented } from "../components/fields.js";
import { healthPanel } from "../components/health.js";
import { retryNotice } from "../components/live.js";
import { rebalancerLine } from "../components/rebalancer.js";
import { loading, pageHeader } from "../components/widgets.js";
import { now } from "../lib/clock.js";
import {
  cluster,
  colorOf,
  countNodes,
  figuresOf,
  hasFurtherMembers,
  hasManyNodes,
  joinedServers,
  latestFigures,
  memoryMax,
  onClusterChange,
} from "../lib/cluster.js";
import { h, patch } from "../lib/dom.js";
import { NONE, compact, latency, percent, size } from "../lib/format.js";
import { highest, hitRatio, total } from "../lib/history.js";

/** @type {Spec[]} */
const CHARTS = [
  {
    title: "Throughput",
    unit: "requests per second, stacked",
    series: () => perNode((node) => node.rates?.requests),
    format: compact,
    axisMin: 4,
    isStacked: true,
  },
  {
    title: "Latency",
    unit: "on the slowest member",
    series: () => [
      {
        name: "p99",
        color: "series-3",
        value: (it) => highest(it.nodes, (node) => node.latency_p99_us),
      },
      {
        name: "p50",
        color: "series-4",
        value: (it) => highest(it.nodes, (node) => node.latency_p50_us),
      },
    ],
    format: latency,
    axisMin: 100,
    idle: "No requests",
  },
  {
    title: "Hit ratio",
    unit: "reads that found their key",
    series: () => [{ name: "All nodes", color: "series-4", value: (it) => hitRatio(it.nodes) }],
    format: percent,
    axisMin: 1,
    idle: "No reads",
  },
  {
    title: "Memory",
    unit: "used by keyspaces, stacked",
    series: () => perNode((node) => node.memory_used_bytes),
    format: size,
    axisMin: 4096,
    isBinary: true,
    isStacked: true,
  },
  {
    title: "Disk",
    unit: "space used, stacked",
    series: () => perNode((node) => node.disk_used_bytes),
    format: size,
    axisMin: 4096,
    isBinary: true,
    isStacked: true,
  },
  {
    title: "Errors",
    unit: "failed requests per second, stacked",
    series: () => perNode((node) => node.rates?.errors),
    format: compact,
    axisMin: 4,
    isStacked: true,
  },
];

let period = "1 min";

/**
 * @param {AbortSignal} signal
 * @returns {View}
 */
export function overviewPage(signal) {
  const summary = h("div", { class: "page" });
  const charts = CHARTS.map((spec) => chart(signal, spec, currentRange));
  const draw = () => {
    const { status, error } = cluster;
    const waiting = error ? retryNotice(error, status !== null) : !status && loading();
    patch(summary, waiting, status && [healthPanel(status), figures(status)]);
    charts.forEach((it) => it.draw());
  };
  onClusterChange(signal, draw);
  const periods = segmented(
    "Period of the charts",
    ["1 min", "5 min", "15 min"],
    period,
    (value) => {
      period = value;
      draw();
    },
  );
  const header = pageHeader(
    "Overview",
    "Live figures from all nodes, since you opened the console.",
    periods,
  );
  const grid = h(
    "div",
    { class: "charts" },
    charts.map((it) => it.element),
  );
  return { element: h("div", { class: "page" }, header, summary, rebalancerLine(signal), grid) };
}

function currentRange() {
  const endMs = cluster.samples.at(-1)?.timeMs ?? now();
  const startMs = endMs - parseInt(period) * 60_000;
  return { samples: cluster.samples.filter((sample) => sample.timeMs >= startMs), startMs, endMs };
}

/**
 * Returns a series for each node, or their total if the colors would repeat.
 * @param {(node: NodeSample) => number | null | undefined} figure
 * @returns {Series[]}
 */
function perNode(figure) {
  if (hasManyNodes())
    return [{ name: "All nodes", color: "series-0", value: (it) => total(it.nodes, figure) }];
  return joinedServers().map(({ name, members }) => ({
    name,
    color: colorOf(name),
    value: (sample) => total(figuresOf(members, sample.nodes), figure),
  }));
}

/** @param {Status} status */
function figures(status) {
  const nodes = latestFigures();
  /** @type {(value: number | null, format: (value: number) => string) => string} */
  const show = (value, format) => (value === null ? NONE : format(value));
  /** @type {(figure: (node: NodeSample) => number | null | undefined, format?: typeof size) => string} */
  const sum = (figure, format = compact) => show(total(nodes, figure), format);
  const free = total(nodes, (it) => it.disk_free_bytes);
  const down = status.nodes - status.nodes_connected;
  const { up, all } = countNodes(status);
  const downText = down ? `${down} down` : "none down";
  const limits = cluster.servers.flatMap((it) => memoryMax(figuresOf(it.members, nodes)) ?? []);
  const memoryLimit = limits.length ? limits.reduce((a, b) => a + b) : null;
  const [p99, p50] = [
    highest(nodes, (it) => it.latency_p99_us),
    highest(nodes, (it) => it.latency_p50_us),
  ];
  const tiles = [
    [
      "Nodes up",
      `${up} of ${all}`,
      hasFurtherMembers() ? `${status.nodes_connected} of ${status.nodes} members` : downText,
    ],
    [
      "Requests per second",
      sum((it) => it.rates?.requests),
      `${sum((it) => it.rates?.errors)} failed`,
    ],
    ["Latency, p99", show(p99, latency), p50 === null ? "no requests" : `p50 ${latency(p50)}`],
    [
      "Hit ratio",
      show(hitRatio(nodes), percent),
      `of ${sum((it) => it.rates && it.rates.hits + it.rates.misses)} reads per second`,
    ],
    ["Memory", sum((it) => it.memory_used_bytes, size), `of ${show(memoryLimit, size)}`],
    [
      "Disk",
      sum((it) => it.disk_used_bytes, size),
      free === null ? "no limit is set" : `${size(free)} free`,
    ],
  ];
  const tile = (/** @type {string[]} */ [title, value, detail], /** @type {number} */ index) =>
    h(
      "div",
      { class: index === 0 && down > 0 && "down" },
      h("dt", {}, title),
      h("dd", { class: "value" }, value),
      h("dd", {}, detail),
    );
  return h("dl", { class: "card figures" }, tiles.map(tile));
}
