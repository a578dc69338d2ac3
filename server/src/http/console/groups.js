// The table of groups, and the dialogs for their rules.

import { call } from "./api.js";
import { ask, toast } from "./dialog.js";
import { byId, h, render, table } from "./dom.js";
import { count, plural, size, toBytes } from "./format.js";

const ROWS_MAX = 100;
const ROOT = 0;

export const groupTag = (group) => h(`span.tag.${group.color}`, {}, group.name);

export function showGroups(model) {
  const [filter, isAlone] = [byId("group-filter"), model.cluster === null];
  const matching = model.groups.filter(({ name }) => name.includes(filter.value));
  const isWell = ({ leader, members }) => Number(leader !== undefined && members.every((node) => node.connected));
  if (matching.length > ROWS_MAX) matching.sort((a, b) => isWell(a) - isWell(b));
  const rows = matching.slice(0, ROWS_MAX).map((group) => row(group, model));
  render(byId("groups"), table(["Group", "Leader", "Keys", "Size", "Members", "Actions"], rows),
    rows.length < model.groups.length && h("p.note", {}, `${rows.length} of ${count(model.groups.length)} groups are shown.`));
  filter.oninput = () => showGroups(model);
  filter.hidden = byId("create-group").hidden = isAlone;
  byId("create-group").onclick = () => create(model);
}

function row(group, model) {
  const { name, leader, members, report, rule } = group;
  const action = (label, show) => h("button", { "aria-label": `${label} of group ${name}`, onclick: () => show(group, model) }, label);
  return h("tr", { "data-key": name },
    h("td.name", {}, groupTag(group), rule && h("small.rule", {}, rule),
      report?.clock_offset_ms && h("small", {}, `clock offset ${(report.clock_offset_ms / 1000).toFixed(1)} s`)),
    h("td.leader", {}, leader ? `Node ${leader.id} in ${leader.region}` : h("span.state.bad", {}, "none")),
    h("td.number", {}, count(report?.keys), report?.children && ` (children: ${count(report.children)})`),
    h("td.number", {}, size(report?.bytes)),
    h("td.wide", {}, h("div.members", {}, members.map((node) =>
      h(`span.member.${node.connected ? node.color : "lost"}`, {}, h("b", {}, node.id), progress(node, group))))),
    h("td.actions", {}, model.cluster !== null && [
      action("Rule", setRule),
      group !== model.groups[ROOT] && h("button", { "aria-label": `Drop group ${name}`, onclick: () => drop(group) }, "Drop"),
    ]));
}

function progress(node, { leader, report }) {
  const member = report?.members[node.id];
  if (!node.connected) return "down";
  if (member?.absent) return "absent";
  if (member?.disk_full) return "disk full";
  if (member?.catching_up) return "catching up";
  return node === leader ? "leader" : `lag ${count(member?.lag)}`;
}

/** Fields for a rule, filled in with the group's own or else with where its members are. */
function ruleFields({ regions }, group) {
  const [placed = "", leader = ""] = group?.rule?.replace(/^REGIONS /, "").split(" LEADER ") ?? [];
  const counts = new Map(placed.split(" ").filter(Boolean).map((word) => word.split(":")));
  const present = (name) => group?.members.filter(({ region }) => region === name).length ?? 0;
  // A rule may name a region that has no node yet.
  const names = [...new Set([...counts.keys(), ...regions.map(({ name }) => name)])];
  const field = (name) => h("label.field", {},
    h("span", {}, name, h("span.muted", {}, ` of ${plural(regions.find((region) => region.name === name)?.nodes.length ?? 0, "node")}`)),
    h("input", { name: `in ${name}`, type: "number", min: 0, value: counts.get(name) ?? (placed ? 0 : present(name)), "aria-label": `Members in ${name}` }));
  return [
    h("fieldset.counts", {}, h("legend", {}, "Members in each region"), names.map(field)),
    h("label.field", {}, "Preferred leader regions, in order",
      h("input", { name: "leader", value: leader, placeholder: "where most members are", autocapitalize: "off", autocomplete: "off", spellcheck: "false" })),
  ];
}

function ruleWords({ leader, ...values }) {
  const counts = Object.entries(values).filter(([name, number]) => name.startsWith("in ") && number > 0);
  if (counts.length === 0) throw new Error("A group needs a member in some region.");
  const preferred = leader.split(/[\s,]+/).filter(Boolean).map(toBytes);
  return ["REGIONS", ...counts.map(([name, number]) => `${name.slice("in ".length)}:${Number(number)}`), ...(preferred.length > 0 ? ["LEADER", ...preferred] : [])];
}

function create(model) {
  ask({
    title: "New group",
    text: "The cluster chooses its nodes, and replaces failed nodes. Create a prefix to give it keys.",
    fields: [h("label.field", {}, "Name", h("input", { name: "group", required: true, autocapitalize: "off", autocomplete: "off", spellcheck: "false" })), ruleFields(model)],
    verb: "Create",
    async submit(values) {
      await call("GROUP", "CREATE", toBytes(values.group), ...ruleWords(values));
      toast(`Group ${values.group} is created`);
    },
  });
}

function setRule(group, model) {
  ask({
    title: `Rule of ${group.name}`,
    text: "The cluster moves members and the leader until they match the rule. It adds a member before it removes one.",
    fields: [
      ruleFields(model, group),
      group.rule && h("label.check", {}, h("input", { type: "checkbox", name: "manual" }), "No rule: its members stay as they are"),
    ],
    verb: "Save",
    async submit(values) {
      await call("GROUP", "SET", group.name, ...(values.manual ? ["MANUAL"] : ruleWords(values)));
      toast(`Group ${group.name} has ${values.manual ? "no" : "a new"} rule`);
    },
  });
}

function drop({ name }) {
  ask({
    title: `Drop ${name}`,
    text: "Only a group without prefixes can be dropped. Its members delete its files.",
    verb: "Drop",
    async submit() {
      await call("GROUP", "DROP", name);
      toast(`Group ${name} is dropped`);
    },
  });
}
