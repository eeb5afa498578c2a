// A picture of which node leads and holds which shard. Each node has a grid with one cell per shard.
// The cells of one role form one path, so the number of elements does not depend on the shards.

/** @import { Keyspace, Server, Shard } from "../types.js" */
import { hasManyNodes, isDown, joinedServers } from "../lib/cluster.js";
import { h, onResize, patch, svg } from "../lib/dom.js";
import { integer } from "../lib/format.js";

const ROLES = {
  leader: "Leader",
  replica: "Replica",
  moving: "Catching up or leaving",
  offline: "On a node that is down",
  absent: "No replica",
};

/**
 * @param {AbortSignal} signal
 * @param {Keyspace} keyspace
 * @param {(shard: number) => void} onSelect
 */
export function shardMap(signal, keyspace, onSelect) {
  const [rows, caption] = [h("div", { class: "shard-rows" }), h("p", { class: "muted" })];
  /** @type {{shards: Shard[], selected: number | null, hovered: number | null}} */
  const state = { shards: [], selected: null, hovered: null };
  let grid = layOut(1, 1);
  const leaderTitle = keyspace.replication === "primary-replica" ? "Primary" : "Leader";
  const outline = () => {
    const marked = state.shards[state.hovered ?? state.selected ?? -1];
    rows
      .querySelectorAll(".marked")
      .forEach((it) => it.setAttribute("d", marked ? grid.cell(marked.shard) : ""));
    patch(
      caption,
      marked
        ? describe(marked, leaderTitle, keyspace.partitioner !== "range")
        : "Select a cell to find its shard in the table.",
    );
  };
  const draw = () => {
    if (state.shards.length === 0 || rows.clientWidth === 0) return;
    rows.classList.toggle("dense", hasManyNodes());
    // The style sheet puts the labels beside the grids if there is room.
    const labelWidth = parseFloat(getComputedStyle(rows).getPropertyValue("--label-width"));
    grid = layOut(state.shards.length, rows.clientWidth - labelWidth, hasManyNodes());
    patch(
      rows,
      joinedServers().map((it) => nodeRow(it, isDown(it.name), state.shards, grid)),
    );
    outline();
  };
  const shardAt = (/** @type {MouseEvent} */ event) => {
    const box =
      event.target instanceof Element && event.target.closest("svg")?.getBoundingClientRect();
    return box ? grid.shardAt(event.clientX - box.left, event.clientY - box.top) : null;
  };
  rows.onpointermove = rows.onpointerleave = (event) => {
    state.hovered = shardAt(event);
    outline();
  };
  rows.onclick = (event) => {
    const shard = shardAt(event);
    if (shard !== null) onSelect(shard);
  };
  onResize(rows, signal, draw);
  const legend = Object.entries({ ...ROLES, leader: leaderTitle })
    .filter(([role]) => role !== "leader" || keyspace.replication !== "multi-master")
    .map(([role, title]) => h("li", {}, h("span", { class: `swatch ${role}` }), title));
  const element = h(
    "div",
    { class: "shard-map", hidden: true },
    h("ul", { class: "legend" }, legend),
    rows,
    caption,
  );
  /** @type {(shards: Shard[], selected: number | null) => void} */
  const show = (shards, selected) => {
    Object.assign(state, { shards, selected });
    element.hidden = false;
    draw();
  };
  return { element, show };
}

/**
 * Halves the number of columns until the cells are wide enough.
 * @param {number} count
 * @param {number} width
 */
function layOut(count, width, isDense = false) {
  const widthMin = count <= 256 && !isDense ? 9 : count <= 1024 ? 6 : 3;
  let columns = count;
  while (columns > 1 && width / columns < widthMin) columns = Math.ceil(columns / 2);
  const cellWidth = width / columns;
  const cellHeight = columns === count ? (isDense ? 18 : 30) : Math.min(Math.ceil(cellWidth), 16);
  const gap = cellWidth < 9 ? 1 : 2;
  const cell = (/** @type {number} */ shard) => {
    const [column, row] = [shard % columns, Math.floor(shard / columns)];
    const [left, right] = [Math.round(column * cellWidth), Math.round((column + 1) * cellWidth)];
    return `M${left} ${row * cellHeight}H${right - gap}v${cellHeight - gap}H${left}z`;
  };
  /** @type {(x: number, y: number) => number | null} */
  const shardAt = (x, y) => {
    const shard = Math.floor(y / cellHeight) * columns + Math.floor(x / cellWidth);
    return shard >= 0 && shard < count ? shard : null;
  };
  return { width, height: Math.ceil(count / columns) * cellHeight, cell, shardAt };
}

/**
 * @param {Server} server
 * @param {boolean} isDown
 * @param {Shard[]} shards
 * @param {ReturnType<typeof layOut>} grid
 */
function nodeRow({ name, members }, isDown, shards, { width, height, cell }) {
  const names = new Set(members.map((it) => it.name));
  const isOwn = (/** @type {string} */ member) => names.has(member);
  const cells = { leader: "", replica: "", moving: "", offline: "", absent: "" };
  for (const shard of shards) cells[roleOf(shard, isOwn, isDown)] += cell(shard.shard);
  const leads = shards.filter((shard) => isOwn(shard.leader ?? "")).length;
  const holds = shards.filter((shard) => shard.replicas.some(isOwn)).length;
  const summary = `${isDown ? "down" : `leads ${integer(leads)}`}, holds ${integer(holds)}`;
  const paths = Object.entries(cells).map(([role, d]) => svg("path", { class: role, d }));
  return h(
    "div",
    { "data-key": name, class: isDown && "down" },
    h("div", {}, h("strong", {}, name), h("span", { class: "muted detail" }, summary)),
    svg("svg", { width, height, "aria-hidden": "true" }, paths, svg("path", { class: "marked" })),
  );
}

/**
 * @param {Shard} shard
 * @param {(member: string) => boolean} isOwn Whether the node runs a member.
 * @param {boolean} isDown
 * @returns {keyof typeof ROLES}
 */
function roleOf(shard, isOwn, isDown) {
  const [wanted, current] = [shard.replicas.find(isOwn), shard.current_replicas.find(isOwn)];
  if (!wanted && !current) return "absent";
  if (isDown) return "offline";
  if (isOwn(shard.leader ?? "")) return "leader";
  return wanted === current ? "replica" : "moving";
}

/**
 * @param {Shard} shard
 * @param {string} leaderTitle
 * @param {boolean} hasSlots
 */
function describe({ shard, first_slot, last_slot, leader, replicas }, leaderTitle, hasSlots) {
  const led = leader ? ` ${leaderTitle}: ${leader}.` : "";
  const slots = hasSlots ? `, hash slots ${first_slot}–${last_slot}` : "";
  return `Shard ${shard}${slots}.${led} Replicas: ${replicas.join(", ")}.`;
}
