// What keeps the nodes busy now.

import { h, render, table } from "./dom.js";
import { count, size } from "./format.js";
import { element, isConsole, isProbe, latency, loader, missingNotice, report, spelled, visible } from "./page.js";

/** The pause between measurements, which cost the nodes a little. */
const POLL_MS = 2000;
const ROWS_MAX = 10;

/**
 * @typedef {{ name: string, per_s: number }} Rate
 * @typedef {object} NodeActivity
 * @property {number} node
 * @property {string} region
 * @property {number} commands_per_s
 * @property {number} errors_per_s
 * @property {number} p50_us
 * @property {number} p99_us
 * @property {number} cpu_percent
 * @property {number} clients
 * @property {number} memory_bytes
 *
 * @typedef {object} Activity
 * @property {NodeActivity[]} nodes
 * @property {{ command: string, per_s: number, mean_us: number, p99_us: number }[]} commands
 * @property {(Rate & { node: number, address: string, user: string })[]} clients
 * @property {Rate[]} keys
 * @property {Rate[]} prefixes
 * @property {string | null} missing
 */

let isPaused = false;

export const showActivity = loader("activity-now", load, { intervalMs: POLL_MS, isPaused: () => isPaused });

element("activity-switch").onclick = () => {
  isPaused = !isPaused;
  render(element("activity-switch"), isPaused ? "Resume" : "Pause");
};

const numbers = (/** @type {string[]} */ ...texts) => texts.map((text) => h("td.number", {}, text));

async function load() {
  /** @type {Activity} */
  const { nodes, commands, clients, keys, prefixes, missing } = await report("CLUSTER", "ACTIVITY");
  const rateCells = (/** @type {Rate} */ { name, per_s: rate }) =>
    [h("td.name", {}, name ? h("code", {}, visible(name)) : h("span.muted", {}, "without a prefix")), numbers(count(rate))];
  return [
    missingNotice(missing),
    table(["Node", "Commands / s", "Errors / s", "Median", "99th percentile", "CPU", "Clients", "Memory"], nodes.map(nodeRow)),
    h("div.rankings", {},
      ranking(["Busiest keys", "Requests / s"], keys.filter(({ name }) => !isProbe(name)).map(rateCells)),
      ranking(["Busiest prefixes", "Requests / s"], prefixes.map(rateCells)),
      ranking(["Commands by total time", "Calls / s", "Mean", "99th percentile"], commands.map((it) =>
        [h("td.name", {}, h("code", {}, spelled(it.command))), numbers(count(it.per_s), latency(it.mean_us), latency(it.p99_us))])),
      ranking(["Busiest clients", "Node", "Commands / s"], clients.filter(({ name }) => !isConsole(name)).map((it) =>
        [h("td.name", {}, h("b", {}, visible(it.name || it.address)), h("small", {}, visible(it.name ? `${it.user}, ${it.address}` : it.user))), numbers(String(it.node), count(it.per_s))]))),
  ];
}

/** @param {NodeActivity} it */
function nodeRow(it) {
  const latencies = [it.p50_us, it.p99_us].map((micros) => (it.commands_per_s > 0 ? latency(micros) : "–"));
  return h("tr", { "data-key": it.node },
    h("td.name", {}, h("b", {}, `Node ${it.node}`), h("span.muted", {}, it.region && ` in ${it.region}`)),
    numbers(count(it.commands_per_s), count(it.errors_per_s), ...latencies, `${it.cpu_percent} %`, count(it.clients), size(it.memory_bytes)));
}

/**
 * @param {string[]} headings
 * @param {unknown[]} rows The cells of each.
 */
function ranking(headings, rows) {
  return h("section", { "aria-label": headings[0] },
    table(rows.length > 0 ? headings : headings.slice(0, 1), rows.slice(0, ROWS_MAX).map((cells) => h("tr", {}, cells))),
    rows.length === 0 && h("p.note", {}, "None at the moment."));
}
