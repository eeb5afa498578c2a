// The dialogs that create, alter and drop a keyspace.

/** @import { Keyspace } from "../types.js" */
import { path, request } from "../lib/api.js";
import { usesConsensus } from "../lib/cluster.js";
import { h, replace } from "../lib/dom.js";
import { formDialog } from "./dialog.js";
import {
  SIZE_UNITS,
  TIME_UNITS,
  confirmation,
  field,
  input,
  quantity,
  select,
  uniqueId,
} from "./fields.js";
import { notice, toast } from "./widgets.js";

/**
 * @typedef {object} Purpose
 * @property {string} title
 * @property {string} hint
 * @property {string[]} modes The replication modes that serve it. The first is the default.
 * @property {"refuse" | "evict"} [whenFull] For the modes that have the setting.
 */

/** @type {Purpose[]} */
const PURPOSES = [
  {
    title: "Store",
    hint: "For data that must not be lost. Refuses writes when full.",
    modes: ["paxos", "raft", "multi-master"],
    whenFull: "refuse",
  },
  {
    title: "Cache in memory",
    hint: "For data that fits in memory. Evicts keys when full.",
    modes: ["primary-replica", "local"],
  },
  {
    title: "Cache on disk",
    hint: "For a cache that exceeds memory or must survive a crash. Evicts keys when full.",
    modes: ["paxos", "raft"],
    whenFull: "evict",
  },
];
/** @type {Record<string, string>} */
const MODE_HINTS = {
  paxos: "Linearizable. A write waits for the disks of a majority.",
  raft: "The same guarantees as paxos, with the Raft algorithm.",
  "primary-replica": "Replicated. All nodes serve the same keys.",
  "multi-master": "Writable during a partition. Writes can conflict.",
  local: "Separate on each node. For values that never change.",
};
const EVICTION_HINT =
  "What leaves memory when it is full. In a cache, volatile-* spares the keys without a TTL.";
const WHEN_FULL_HINT = "Refuse writes, or evict the oldest keys, which makes it a cache on disk.";
const SHARDS_HINT = "Only primary-replica can change it later. With ring, the default is 128.";
const RESHARDING_HINT = "Splits or merges while it serves. Fewer shards may use fewer nodes' memory.";
const EVICTING = ["s3-fifo", "lru", "lfu", "fifo", "auto"];
const VOLATILE_POLICIES = [...EVICTING, "ttl"].map((policy) => `volatile-${policy}`);
const IN_MEMORY = ["primary-replica", "local"];
const SHARDED = ["paxos", "raft", "primary-replica", "multi-master"];
const HASH_PARTITIONERS = ["slots", "ring"];

/**
 * @typedef {object} Setting
 * @property {keyof Keyspace | "split_at"} name
 * @property {HTMLElement} element
 * @property {() => string | string[] | number | boolean | null} read Null leaves it to the node.
 * @property {string[]} [modes] The modes that have the setting, if not all do.
 * @property {string[]} [partitioners] The partitioners that have it, if not all do.
 * @property {boolean} [isFixed] Whether it can be set only at creation.
 */

/**
 * @typedef {object} EvictionFields
 * @property {Setting[]} settings
 * @property {HTMLElement} warning Has content while `when_full` is `evict`.
 * @property {(replication: string, whenFull?: string) => void} setMode Offers the policies that
 *   apply with these two.
 */

export async function createKeyspace() {
  const name = input({ required: true, maxlength: 64, pattern: "[A-Za-z][A-Za-z0-9_\\-]*" });
  const partitioner = select(HASH_PARTITIONERS);
  const rangeOption = h("option", { value: "range" }, "range");
  const { choices, replication, modeField } = purposeFields((mode, whenFull) => {
    eviction.setMode(mode, whenFull);
    showSettings();
  });
  const eviction = evictionFields(replication.value);
  const all = settings(partitioner, eviction);
  const grid = h("div", { class: "field-grid" });
  const current = () => all.filter((it) => applies(it, replication.value, partitioner.value));
  const showSettings = () => {
    if (!usesConsensus(replication.value)) rangeOption.remove();
    else if (!rangeOption.parentNode) partitioner.append(rangeOption);
    // The purpose decides `when_full`.
    const shown = current().filter((setting) => setting.name !== "when_full");
    replace(
      grid,
      shown.map((setting) => setting.element),
    );
  };
  partitioner.onchange = () => {
    showSettings();
    partitioner.focus();
  };
  showSettings();
  const nameHint = "Up to 64 letters, digits, - and _, starting with a letter.";
  const content = [
    choices,
    eviction.warning,
    h("div", { class: "field-grid" }, field("Name", name, nameHint), modeField),
    grid,
  ];
  const submit = () =>
    request("POST", "/keyspaces", {
      json: { name: name.value, replication: replication.value, ...valuesOf(current()) },
    });
  if (
    await formDialog({
      title: "Create a keyspace",
      content,
      action: "Create",
      submit,
      isWide: true,
    })
  ) {
    toast(`The keyspace \`${name.value}\` was created.`);
  }
}

/** @param {Keyspace} keyspace */
export async function alterKeyspace(keyspace) {
  const { name, replication, partitioner } = keyspace;
  const shards = keyspace.shards_auto ? 0 : (keyspace.target_shards ?? keyspace.shards);
  const wanted = { ...keyspace, shards };
  const eviction = evictionFields(replication, keyspace);
  const shown = settings(select([]), eviction, wanted)
    .filter((it) => !it.isFixed && applies(it, replication, partitioner ?? ""))
    .filter((it) => !(keyspace.built_in && it.name === "replicas"));
  const content = [
    h(
      "p",
      { class: "muted" },
      keyspace.built_in
        ? "A setting that you change here overrides the configuration of every node."
        : "The replication mode and the partitioner are fixed.",
    ),
    h(
      "div",
      { class: "field-grid" },
      shown.map((setting) => setting.element),
    ),
    eviction.warning,
  ];
  const submit = async () => {
    /** @type {Record<string, unknown>} */
    const previous = { ...wanted, ...(keyspace.memory_auto && { memory_max_bytes: 0 }) };
    const json = valuesOf(shown.filter((setting) => setting.read() !== previous[setting.name]));
    if (Object.keys(json).length > 0) await request("PATCH", path`/keyspaces/${name}`, { json });
  };
  if (await formDialog({ title: `Alter ${name}`, content, action: "Save", submit, isWide: true })) {
    toast(`The settings of \`${name}\` were saved.`);
  }
}

/** @param {Keyspace} keyspace */
export async function dropKeyspace({ name }) {
  const typed = confirmation(name, "dropped");
  const content = [
    notice(
      "bad",
      "This deletes the keyspace and all of its keys on every node. It cannot be undone.",
    ),
    typed.element,
  ];
  const submit = async () => {
    typed.check();
    await request("DELETE", path`/keyspaces/${name}`);
  };
  if (
    await formDialog({
      title: `Drop ${name}?`,
      content,
      action: "Drop keyspace",
      submit,
      isDangerous: true,
    })
  ) {
    toast(`The keyspace \`${name}\` was dropped.`);
  }
}

/**
 * Returns the choice of a purpose, and of a replication mode that serves it.
 * @param {(replication: string, whenFull?: string) => void} onChange
 */
function purposeFields(onChange) {
  let purpose = PURPOSES[0];
  const replication = select(purpose.modes);
  const modeHint = h("span", {}, MODE_HINTS[replication.value]);
  const showMode = () => {
    replace(modeHint, MODE_HINTS[replication.value]);
    onChange(replication.value, purpose.whenFull);
  };
  replication.onchange = showMode;
  const group = uniqueId();
  const options = PURPOSES.map((it) => {
    const radio = h("input", { type: "radio", name: group, checked: it === purpose });
    radio.onchange = () => {
      const mode = it.modes.includes(replication.value) ? replication.value : it.modes[0];
      purpose = it;
      replace(
        replication,
        it.modes.map((value) => h("option", { value }, value)),
      );
      replication.value = mode;
      showMode();
    };
    const hint = h("span", { class: "hint" }, it.hint);
    return h("label", {}, radio, h("strong", {}, it.title), hint);
  });
  return {
    choices: h("fieldset", { class: "choices" }, h("legend", {}, "Purpose"), options),
    replication,
    modeField: field("Replication", replication, modeHint),
  };
}

/**
 * @param {Setting} setting
 * @param {string} replication
 * @param {string} partitioner
 */
function applies({ modes, partitioners }, replication, partitioner) {
  return (modes?.includes(replication) ?? true) && (partitioners?.includes(partitioner) ?? true);
}

/** @param {Setting[]} shown */
function valuesOf(shown) {
  return Object.fromEntries(
    shown.map(({ name, read }) => [name, read()]).filter(([, value]) => value !== null),
  );
}

/**
 * @param {HTMLSelectElement} partitioner
 * @param {EvictionFields} eviction
 * @param {Keyspace} [keyspace] Supplies the initial values.
 * @returns {Setting[]}
 */
function settings(partitioner, eviction, keyspace) {
  const { number } = builders(keyspace);
  const budget = keyspace && !keyspace.memory_auto ? keyspace.memory_max_bytes : null;
  const memory = quantity("the memory budget", SIZE_UNITS, budget, "MiB");
  const ttl = quantity("the default TTL", TIME_UNITS, keyspace?.default_ttl_ms ?? null, "minutes");
  ttl.amount.placeholder = "None";
  memory.amount.placeholder = "Automatic";
  return [
    number("replicas", "Replicas", 9, "Copies of each key, at most one per node."),
    {
      name: "partitioner",
      element: field(
        "Partitioner",
        partitioner,
        "Fixed at creation. Ring is consistent hashing; range orders the keys, in paxos and raft.",
      ),
      read: () => partitioner.value,
      modes: SHARDED,
      isFixed: true,
    },
    shardsSetting(keyspace),
    ...rangeSettings(keyspace),
    {
      name: "memory_max_bytes",
      element: field("Memory budget", memory.element, "On each node, or on each member if a node runs several."),
      read: () => memory.read() ?? (keyspace ? 0 : null),
    },
    {
      name: "default_ttl_ms",
      element: field("Default TTL", ttl.element, "For keys that are written without one."),
      read: () => ttl.read() ?? 0,
    },
    jitterSetting(keyspace),
    ...eviction.settings,
    orderSetting(),
    ...replicationSettings(keyspace),
  ];
}

/**
 * @param {Keyspace} [keyspace] Supplies the initial value.
 * @returns {Setting}
 */
function shardsSetting(keyspace) {
  const control = input({
    type: "number",
    min: 1,
    max: 256,
    placeholder: keyspace ? "Automatic" : "Default",
    value: keyspace?.shards || undefined,
  });
  const empty = keyspace ? 0 : null;
  return {
    name: "shards",
    element: field("Shards", control, keyspace ? RESHARDING_HINT : SHARDS_HINT),
    read: () => (control.value === "" ? empty : control.valueAsNumber),
    modes: SHARDED,
    partitioners: HASH_PARTITIONERS,
    isFixed: keyspace?.replication !== "primary-replica",
  };
}

/**
 * @param {Keyspace} [keyspace] Supplies the initial values.
 * @returns {Setting[]}
 */
function replicationSettings(keyspace) {
  const { choice } = builders(keyspace);
  return [
    {
      ...choice(
        "leaders",
        "Leaders",
        ["auto", "home", "spread"],
        "Home is the node that gets most requests. Auto is home with one shard, and otherwise spread.",
      ),
      modes: ["paxos", "raft", "primary-replica"],
    },
    {
      ...choice(
        "acks",
        "Acknowledgements",
        ["sync", "async"],
        "With async, a failover can bring back an older value.",
      ),
      modes: ["primary-replica"],
    },
    {
      ...choice(
        "consistency",
        "Consistency",
        ["quorum", "one", "all"],
        "How many replicas must answer a request.",
      ),
      modes: ["multi-master"],
    },
    {
      ...choice(
        "conflicts",
        "Conflicts",
        ["siblings", "lww"],
        "Keep all concurrent writes, or only the last.",
      ),
      modes: ["multi-master"],
      isFixed: true,
    },
  ];
}

/**
 * Returns `when_full` and the eviction policy, whose choices depend on it and on the mode.
 * @param {string} replication
 * @param {Keyspace} [keyspace] Supplies the initial values.
 * @returns {EvictionFields}
 */
function evictionFields(replication, keyspace) {
  const whenFull = select(["refuse", "evict"], keyspace?.when_full);
  const policy = select([]);
  const warning = h("div", { role: "alert" });
  let mode = replication;
  // The chosen policy returns when it applies again.
  let chosen = keyspace?.eviction;
  const update = () => {
    const isDiskCache = usesConsensus(mode) && whenFull.value === "evict";
    const deletesKeys = isDiskCache || IN_MEMORY.includes(mode);
    const policies = [...EVICTING, "none", ...(deletesKeys ? VOLATILE_POLICIES : [])];
    // The configuration can give `default` a volatile policy although it does not evict.
    if (keyspace?.when_full === whenFull.value && !policies.includes(keyspace.eviction)) {
      policies.push(keyspace.eviction);
    }
    replace(
      policy,
      policies.map((value) => h("option", { value }, value)),
    );
    policy.value = policies.find((value) => value === chosen) ?? policies[0];
    replace(warning, isDiskCache && evictionNotice(policy.value));
  };
  const showChoice = () => {
    update();
    // For a new keyspace, the warning is at the top, and scrolling there would hide the field.
    if (keyspace) warning.scrollIntoView({ block: "nearest" });
  };
  whenFull.onchange = showChoice;
  policy.onchange = () => {
    chosen = policy.value;
    showChoice();
  };
  update();
  return {
    settings: [
      {
        name: "when_full",
        element: field("When full", whenFull, WHEN_FULL_HINT),
        read: () => whenFull.value,
        modes: ["paxos", "raft"],
      },
      {
        name: "eviction",
        element: field("Eviction policy", policy, EVICTION_HINT),
        read: () => policy.value,
      },
    ],
    warning,
    setMode: (nextMode, nextWhenFull = "refuse") => {
      mode = nextMode;
      whenFull.value = nextWhenFull;
      update();
    },
  };
}

/**
 * Says which keys a cache on disk deletes.
 * @param {string} policy
 */
function evictionNotice(policy) {
  if (policy === "none") {
    return notice("info", "With the policy none, it deletes no key and refuses writes when full.");
  }
  const victims = VOLATILE_POLICIES.includes(policy)
    ? "keys that have a TTL, before they expire"
    : "its oldest keys that are not in use, with or without a TTL";
  return notice(
    "warn",
    h("strong", {}, "This keyspace will delete keys. "),
    `Once a replica's disk or memory is about three quarters full, it deletes ${victims}. `,
    "Use it only for data that you can load again.",
  );
}

/**
 * @param {Keyspace} [keyspace] Supplies the initial values.
 * @returns {Setting[]}
 */
function rangeSettings(keyspace) {
  const keys = h("textarea", { class: "mono", rows: 3, spellcheck: "false" });
  const initialSize = keyspace?.split_size_bytes ?? 256 * 2 ** 20;
  const size = quantity("the split size", SIZE_UNITS, initialSize, "MiB");
  size.amount.placeholder = "None";
  return [
    {
      name: "split_at",
      element: field("Split keys", keys, "Optional, one per line. A range begins at each."),
      read: () => keys.value.split("\n").filter((key) => key !== ""),
      partitioners: ["range"],
      isFixed: true,
    },
    {
      name: "split_size_bytes",
      element: field("Split size", size.element, "A larger range splits automatically."),
      read: () => size.read() ?? 0,
      partitioners: ["range"],
    },
  ];
}

/**
 * @param {Keyspace} [keyspace] Supplies the initial value.
 * @returns {Setting}
 */
function jitterSetting(keyspace) {
  const value = keyspace?.ttl_jitter_percent ?? 0;
  const percent = input({ type: "number", min: 0, max: 50, value });
  return {
    name: "ttl_jitter_percent",
    element: field("TTL jitter", percent, "Shortens each TTL by up to this percentage."),
    read: () => percent.valueAsNumber || 0,
  };
}

/** @returns {Setting} */
function orderSetting() {
  const control = select(["no", "yes"]);
  return {
    name: "ordered",
    element: field("Ordered index", control, "Fixed at creation. Lists the keys in order."),
    read: () => control.value === "yes",
    modes: ["paxos", "raft", "local"],
    partitioners: HASH_PARTITIONERS,
    isFixed: true,
  };
}

/** @param {Keyspace} [keyspace] Supplies the initial values. */
function builders(keyspace) {
  /** @type {(name: "replicas", label: string, max: number, hint: string) => Setting} */
  const number = (name, label, max, hint) => {
    const control = input({
      type: "number",
      min: 1,
      max,
      placeholder: "Default",
      value: keyspace?.[name],
    });
    const read = () => (control.value === "" ? null : control.valueAsNumber);
    return { name, element: field(label, control, hint), read, modes: SHARDED };
  };
  /** @type {(name: keyof Keyspace, label: string, options: string[], hint: string) => Setting} */
  const choice = (name, label, options, hint) => {
    const control = select(options, keyspace && String(keyspace[name]));
    return { name, element: field(label, control, hint), read: () => control.value };
  };
  return { number, choice };
}
