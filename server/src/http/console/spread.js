// Spread prefixes: their runs of slots, and the dialogs that begin and end spreading.

import { call } from "./api.js";
import { ask, toast } from "./dialog.js";
import { h } from "./dom.js";
import { count, plural, size } from "./format.js";
import { groupTag } from "./groups.js";
import { COLORS } from "./model.js";

const SLOTS = 16384;
const RUNS_MAX = 8;

const hasTrouble = (run) => !run.group.leader || run.moving_to !== null;

/** Shows the rule, a bar of all slots by group, and the first runs. */
export function spreadHome({ rule, ranges, groups }) {
  const bar = ranges.map(({ first_slot: first, last_slot: last, group }) =>
    h(`rect.${group.leader ? `color${groups.indexOf(group) % COLORS}` : "bad"}`, { x: first, width: last - first + 1, height: 1 }));
  const kept = ranges.toSorted((a, b) => hasTrouble(b) - hasTrouble(a)).slice(0, RUNS_MAX);
  const shown = ranges.filter((run) => kept.includes(run));
  return [
    h("span.tag", {}, rule === "" ? "gathering" : "spread"),
    h("small", {}, rule),
    h("svg.slots", { viewBox: `0 0 ${SLOTS} 1`, preserveAspectRatio: "none", "aria-hidden": true }, bar),
    shown.map(runLine),
    shown.length < ranges.length && h("small", {}, `and ${plural(ranges.length - shown.length, "run")} more`),
  ];
}

function runLine({ first_slot: first, last_slot: last, group, keys, bytes, moving_to: to }) {
  const figures = keys === null ? "" : `, ${count(keys)} ${keys === 1 ? "key" : "keys"}, ${size(bytes)}`;
  return h(group.leader ? "small" : "small.state.bad", {},
    `${first}–${last}: ${group.name}${to ? ` → ${to}` : ""}${group.leader ? figures : ", unavailable"}`);
}

export function spread(prefix, { groups, regions }) {
  const name = prefix.name || "all other keys";
  const [kind, ...chosen] = (prefix.spread?.rule ?? "").split(" ");
  const option = (type, field, value, isChosen, ...label) => h("label.option", {},
    h("input", { type, name: field, value, checked: isChosen, "aria-label": value || "chosen groups" }), h("span", {}, label));
  ask({
    title: `Spread ${name}`,
    text: "Its keys are divided by hash slot, and move while clients use them. Keys that are used together then need the same {tag}.",
    fields: [
      h("fieldset", {}, h("legend", {}, "Over"),
        regions.map((region) => option("radio", "region", region.name, kind === "REGION" && chosen[0] === region.name,
          `Region ${region.name}`, h("span.muted", {}, " with a group for each node"))),
        option("radio", "region", "", kind !== "REGION", "The groups chosen below")),
      h("fieldset", {}, h("legend", {}, "Groups"), groups.map((group, at) =>
        option("checkbox", `group${at}`, group.name, kind === "GROUPS" && chosen.includes(group.name), groupTag(group)))),
    ],
    verb: "Spread",
    async submit({ region, ...ticked }) {
      const names = Object.values(ticked);
      if (!region && names.length === 0) throw new Error("Choose a region, or at least one group.");
      await call("PREFIX", "SET", prefix.bytes, "SPREAD", ...(region ? ["REGION", region] : ["GROUPS", ...names]));
      toast(`Spreading ${name}`);
    },
  });
}

export function gather(prefix) {
  const name = prefix.name || "all other keys";
  ask({
    title: `Gather ${name}`,
    text: `Spreading ends. The keys return to group ${prefix.group.name}, which needs the memory for all of them.`,
    verb: "Gather",
    async submit() {
      await call("PREFIX", "SET", prefix.bytes, "SPREAD", "NO");
      toast(`Gathering ${name} in group ${prefix.group.name}`);
    },
  });
}
