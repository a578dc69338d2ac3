// The table of prefixes, and the dialogs that create, move and drop them.

import { call } from "./api.js";
import { ask, toast } from "./dialog.js";
import { byId, h, render, sparkline, table } from "./dom.js";
import { count, millis, plural, size, toBytes } from "./format.js";
import { groupTag } from "./groups.js";
import { cost, openCost, spreadCost } from "./model.js";
import { gather, spread, spreadHome } from "./spread.js";

const ROWS_MAX = 100;
/** Time in ms below which a command counts as local. */
const NEAR_MS = 10;
const CLOSING = "It is open, and will be strong: a region that is cut off from its group can then neither read nor write it, and other regions need a round trip to the group.";

export function showPrefixes(model) {
  const filter = byId("prefix-filter");
  const matching = model.prefixes.filter((prefix) =>
    prefix.name.includes(filter.value) || (prefix.spread?.groups ?? [prefix.group]).some(({ name }) => name === filter.value));
  const rows = matching.slice(0, ROWS_MAX).map((prefix) => row(prefix, model));
  const headings = ["Prefix", "Home", "Keys", "Requests", ...model.regions.map(({ name }) => `From ${name}`), "Actions"];
  const isAlone = model.cluster === null;
  render(byId("prefixes"), table(headings, rows), h("p.note", {},
    rows.length < model.prefix_count && `${rows.length} of ${count(model.prefix_count)} prefixes are shown. `,
    isAlone ? "This node runs alone and has all keys. Prefixes need a cluster."
      : "From each region: milliseconds on the network for a read / a write, estimated from round trips, and its share of the requests."));
  filter.oninput = () => showPrefixes(model);
  filter.hidden = byId("create-prefix").hidden = isAlone;
  byId("create-prefix").onclick = () => create(model);
}

function row(prefix, model) {
  const { id, name, facts, group, open, spread: slots } = prefix;
  const isMoving = Boolean(facts.moving_to) || (open !== undefined && open.stage !== "open");
  const action = (label, show) =>
    h("button", { "aria-label": `${label} ${name || "all other keys"}`, disabled: isMoving, onclick: () => show(prefix, model) }, label);
  return h("tr", { "data-key": id },
    h("td.name", {}, id ? h("a", { href: `#keys/${id}`, title: "Browse its keys" }, h("code", {}, name)) : h("span.muted", {}, "all other keys")),
    h("td", {}, open ? openHome(open) : slots ? spreadHome(slots)
      : [groupTag(group), facts.moving_to ? transfer(prefix, model) : !group.leader && h("small.state.bad", {}, "unavailable")]),
    h("td.number", {}, count(facts.keys), h("small", {}, facts.bytes != null && size(facts.bytes))),
    h("td", {}, h("div.traffic", {}, sparkline(prefix.history),
      h("div", {}, `${count(prefix.rate)}/s`, h("small", {}, `${size(prefix.byteRate)}/s`)))),
    prefix.sources.map(({ region, rate }) => h("td", {},
      costTag(open && open.stage !== "opening" ? openCost(region, open) : slots ? spreadCost(region, slots) : cost(region, group)),
      rate > 0 && h("small.share", {}, `${Math.round((100 * rate) / prefix.rate)} %`))),
    h("td.actions", {},
      id !== "" && !slots && action(open ? "Make strong" : "Move", move),
      !open && model.cluster !== null && action("Spread", spread),
      slots && slots.rule !== "" && action("Gather", gather),
      id !== "" && action("Drop", drop)));
}

function openHome({ stage, members, copies, read, write }) {
  const away = members.filter((node) => !node.connected).length;
  return [
    h("span.tag", { title: `Nodes ${members.map(({ id }) => id).join(", ")}` }, stage),
    h("small", {}, `copies ${copies}, read ${read}, write ${write}`),
    away > 0 && h("small.state.warn", {}, `${plural(away, "node")} away`),
  ];
}

function transfer({ facts, group }, { groups }) {
  const to = groups.find(({ name }) => name === facts.moving_to);
  const { arrived_keys: arrived, keys } = facts;
  return [
    to && to !== group && [" → ", groupTag(to)],
    h("progress", { max: Math.max(1, keys ?? 0), value: arrived, "aria-label": "Progress of the move" }),
    h("small", {}, arrived == null ? "moving" : `${count(arrived)} copied`),
  ];
}

function costTag({ read, write }, label) {
  if (!Number.isFinite(read)) return h("span.cost", {}, label, "–");
  const shown = `${millis(read)} / ${Number.isFinite(write) ? millis(write) : "–"}`;
  return h(`span.cost.${Math.max(read, write) < NEAR_MS ? "good" : ""}`, {}, label, shown);
}

/** Offers groups, each with what commands would cost there. */
function groupChoice({ groups, regions }, current) {
  const option = (group) => h("label.option", {},
    h("input", { type: "radio", name: "group", value: group.name, required: true, "aria-label": group.name, disabled: group === current }),
    h("span", {}, groupTag(group), h("span.muted", {}, group === current ? " its home now" : ` in ${group.regions.join(", ")}`)),
    h("span.costs", {}, regions.map((region) => costTag(cost(region, group), h("b", {}, `${region.name} `)))));
  return h("fieldset", {}, h("legend", {}, "Group, with ms for a read / a write from each region"), groups.map(option));
}

function create(model) {
  const input = h("input", { name: "prefix", required: true, placeholder: "eu:orders:",
    pattern: "(?!\\s).*[^\\s*]", title: "A key prefix, without a trailing * or surrounding spaces",
    autocapitalize: "off", autocomplete: "off", spellcheck: "false" });
  ask({
    title: "New prefix",
    text: "Keys with this prefix get their own home. Existing keys move there.",
    fields: [h("label.field", {}, "Prefix", input), groupChoice(model)],
    verb: "Create",
    async submit({ prefix, group }) {
      const reply = await call("PREFIX", "CREATE", toBytes(prefix), "GROUP", group);
      toast(reply === "OK" ? `${prefix} goes to group ${group}` : reply);
    },
  });
}

function move(prefix, model) {
  const { name, open } = prefix;
  ask({
    title: open ? `Make ${name} strong` : `Move ${name}`,
    text: open ? CLOSING : "Its keys are copied while clients use them. Requests wait only for a moment at the end.",
    fields: groupChoice(model, open ? undefined : prefix.group),
    verb: open ? "Make strong" : "Move",
    async submit({ group }) {
      await call("PREFIX", "MOVE", prefix.bytes, "GROUP", group);
      toast(`${name} ${open ? "becomes a strong prefix of" : "moves to"} group ${group}`);
    },
  });
}

function drop(prefix, { prefixes }) {
  const parent = prefixes.findLast((other) => other !== prefix && prefix.bytes.startsWith(other.bytes));
  ask({
    title: `Drop ${prefix.name}`,
    text: `No key is deleted. They join ${parent.name || "all other keys"} ${parent.spread ? "in their groups" : `in group ${parent.group.name}`}. ${prefix.open ? CLOSING : ""}`,
    verb: "Drop",
    async submit() {
      await call("PREFIX", "DROP", prefix.bytes);
      toast(`${prefix.name} returns to ${parent.spread ? "several groups" : `group ${parent.group.name}`}`);
    },
  });
}
