// The last hour of each node, as charts.

import { chart } from "./chart.js";
import { h } from "./dom.js";
import { count, size } from "./format.js";
import { COLORS } from "./model.js";
import { latency, loader, missingNotice, report } from "./page.js";

/** Half the interval at which nodes add a point. */
const POLL_MS = 5000;
/** The charts cover the shortest of these periods that has all points. */
const PERIODS_MS = [2, 10, 30, 60].map((minutes) => minutes * 60_000);

/** Rounds up to a number whose half is round, too. */
function roundDecimal(/** @type {number} */ value) {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * 2 * Math.ceil(value / unit / 2);
}

/** @type {Record<string, import("./chart.js").Scale>} */
const SCALES = {
  commands_per_s: { title: "Commands / s", format: count, round: roundDecimal },
  p99_us: { title: "Latency, 99th percentile", format: latency, round: roundDecimal },
  memory_bytes: { title: "Memory", format: size, round: (bytes) => 2 ** Math.ceil(Math.log2(bytes)) },
  clients: { title: "Clients", format: count, round: roundDecimal },
};

/** Returns the classes of a line. When the colors run out, they are used again with dashes. */
const colorOf = (/** @type {number} */ at) => `color${at % COLORS}${Math.floor(at / COLORS) % 2 === 1 ? ".dashed" : ""}`;

export const showTrends = loader("trends", load, { intervalMs: POLL_MS });

async function load() {
  /** @type {{ nodes: Record<string, Record<string, number>[]>, missing: string | null }} */
  const { nodes, missing } = await report("CLUSTER", "TRENDS");
  const times = Object.values(nodes).flat().map((point) => point.time_ms);
  if (times.length === 0) return [missingNotice(missing), h("p.empty", {}, "The first figures come ten seconds after the start.")];
  // The clock of the browser may differ from those of the nodes.
  const [first, to] = [times.reduce((a, b) => Math.min(a, b)), times.reduce((a, b) => Math.max(a, b))];
  const from = to - (PERIODS_MS.find((ms) => to - first <= ms) ?? Math.max(...PERIODS_MS));
  const lines = Object.entries(nodes).map(([id, points]) =>
    ({ name: `Node ${id}`, color: colorOf(Number(id) - 1), points: points.filter((point) => point.time_ms >= from) }));
  const charts = Object.entries(SCALES).map(([field, scale]) =>
    chart(scale, lines.map((line) => ({ ...line, points: line.points.map((point) => [point.time_ms, point[field]]) })), [from, to]));
  return [missingNotice(missing), h("div.legend", {}, lines.map(({ name, color }) => h(`span.state.${color}`, {}, name))), h("div.charts", {}, charts)];
}
