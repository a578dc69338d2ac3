// The table of nodes: their versions, memory and disk against their limits, their moves, and whether they may stop.

import { call } from "./api.js";
import { ask, toast } from "./dialog.js";
import { byId, h, render, table } from "./dom.js";
import { count, duration, size } from "./format.js";

/** Share of maxmemory from which its bar warns. */
const NEARLY_FULL = 0.9;
/** Maximum number of moves of a node, and of groups that need it, that are named. */
const NAMED_MAX = 3;

export function showNodes(model) {
  render(byId("nodes"), table(["Node", "Region", "Version", "Groups", "Memory", "Disk", "May stop", "Actions"], model.nodes.map((node) => row(node, model))));
  for (const line of ["backup", "tier"]) Object.assign(byId(line), { hidden: !model[line], textContent: model[line] ?? "" });
  byId("finish-upgrade").hidden = !model.upgrade;
  byId("finish-upgrade").onclick = () => finishUpgrade(model.upgrade);
}

function finishUpgrade({ level, newest_level: newest }) {
  ask({
    title: "Finish the upgrade",
    text: `The level rises from ${level} to ${newest}, which brings the new features. After that, no node can return to the older version.`,
    verb: "Finish",
    async submit() {
      await call("CLUSTER", "UPGRADE", "FINISH");
      toast("The upgrade is finished");
    },
  });
}

function row(node, model) {
  const { groups, plan } = model;
  const drain = plan?.draining.find((drain) => drain.node === node.id);
  const { id, region, zone, color, connected, version, level, report } = node;
  const [own, led] = [groups.filter(({ members }) => members.includes(node)), groups.filter(({ leader }) => leader === node)];
  const state = connected ? report?.not_ready && h("small.state.warn", { title: report.not_ready }, "not ready") : h("small.state.bad", {}, "down");
  return h("tr", { "data-key": id },
    h("td.name", {}, h("b", {}, `Node ${id}`), state || (report && h("small", { title: `${size(report.resident_bytes)} resident` }, `up for ${duration(report.uptime_ms / 1000)}`))),
    h("td", {}, h(`span.tag.${color}`, {}, region), zone && h("small", {}, `zone ${zone}`)),
    h("td", {}, version ?? "–", level && h("small", {}, `level ${level}`)),
    h("td", {}, count(own.length), h("small", {}, `leads ${count(led.length)}`),
      drain && h("small.state.notice", {}, drain.remaining > 0 ? `draining, ${count(drain.remaining)} left` : "drained"),
      moves(report?.progress ?? [])),
    h("td", {}, report?.memory ? memory(report.memory) : "–"),
    h("td", {}, report?.disk ? disk(report.disk) : "–"),
    h("td", {}, mayStop(node)),
    h("td.actions", {}, model.cluster !== null && actions(node, drain, own.length === 0 && id !== model.node)));
}

function moves(all) {
  const move = ({ work, percent, seconds_left: left }) => h("div.move", {},
    h("small", {}, work), bar(work, percent, 100, ""), h("small", {}, `${percent} %`, left != null && `, about ${duration(Math.max(1, left))} left`));
  return [all.slice(0, NAMED_MAX).map(move), all.length > NAMED_MAX && h("small", {}, `and ${count(all.length - NAMED_MAX)} more`)];
}

function mayStop({ may_stop: may, needed_by: needs = [] }) {
  if (may === undefined) return "–";
  if (may) return h("span.state.good", {}, "yes");
  const more = needs.length > NAMED_MAX ? ` and ${count(needs.length - NAMED_MAX)} more` : "";
  return [h("span.state.warn", {}, "no"), h("small.needs", { title: needs.join(", ") }, `needed by ${needs.slice(0, NAMED_MAX).join(", ")}${more}`)];
}

/** A node cannot forget itself, nor one that is still in a group. */
function actions({ id }, drain, mayForget) {
  const action = (label, onclick, disabled) => h("button", { "aria-label": `${label} node ${id}`, onclick, disabled }, label);
  const confirm = (verb, text) => () => ask({ title: `${verb} node ${id}`, text, verb, submit: () => call("CLUSTER", verb.toUpperCase(), id) });
  return [
    drain ? action("Keep", () => call("CLUSTER", "DRAIN", id, "CANCEL").catch((error) => toast(error.message)))
      : action("Drain", confirm("Drain", "Other nodes take its place in groups and open prefixes, while clients continue to be served. Keep cancels the drain.")),
    action("Forget", confirm("Forget", "It leaves the cluster permanently. Its machine can only join again as a new node."), !mayForget || drain?.remaining > 0),
  ];
}

function memory({ used_bytes: used, max_bytes: max, evicts }) {
  if (max === 0) return [size(used), h("small", {}, "no limit")];
  return [`${size(used)} of ${size(max)}`, bar("Memory", used, max, evicts ? "" : used >= max ? "bad" : used >= NEARLY_FULL * max ? "warn" : "")];
}

function disk({ free_bytes: free, size_bytes: all, full }) {
  return [`${size(free)} free of ${size(all)}`, bar("Disk", all - free, all, full ? "bad" : "")];
}

const bar = (label, used, max, tone) => h(`progress.${tone}`, { value: used, max, "aria-label": label });
