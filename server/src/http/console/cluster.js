// Totals, and regions with their nodes.

import { byId, h, render, sparkline } from "./dom.js";
import { count, millis, plural, size } from "./format.js";
import { distance, sum } from "./model.js";

const LED_MAX = 4;

export function showCluster(model) {
  render(byId("totals"), totals(model));
  render(byId("regions"),
    model.regions.length > 1 && map(model.regions),
    h("div.regions", {}, model.regions.map((region) => regionCard(region, model))));
}

function totals({ nodes, regions, groups, prefixes: listed, prefix_count: prefixes, rate, history, backup }) {
  const tile = (name, value, detail) => h("div.card", {}, h("span.muted", {}, name), h("strong", {}, value), h("small", {}, detail));
  const share = (items, test) => [items.filter(test).length, h("span.muted", {}, ` / ${items.length}`)];
  const parts = [...groups.map(({ report }) => report), ...listed.map(({ open }) => open?.stage === "open" ? open : undefined)];
  const memory = size(sum(parts, (part) => part?.bytes));
  const isComplete = groups.every(({ report }) => report?.keys != null);
  return [
    tile("Nodes up", share(nodes, (node) => node.connected), `in ${plural(regions.length, "region")}`),
    tile("Groups with a leader", share(groups, (group) => group.leader), `for ${count(prefixes)} prefix${prefixes === 1 ? "" : "es"}`),
    tile("Backup", ...backupState(backup)),
    tile("Keys", count(sum(parts, (part) => part?.keys)), isComplete ? memory : `${memory} in groups that answer`),
    tile("Commands / s", count(rate), sparkline(history)),
  ];
}

/** Divides the status line about the backup into its state and its target. */
function backupState(line) {
  if (!line) return ["None", "set backup-to"];
  const [, age, target] = line.match(/^Backup: (?:safe up to (.*) ago|not complete), (in .*)$/) ?? [];
  return [age ? `${age} old` : "Incomplete", target];
}

/** Draws the regions on a circle, with the round trips between them. */
function map(regions) {
  const places = regions.map((region, at) => {
    const angle = (2 * Math.PI * at) / regions.length - (regions.length === 2 ? Math.PI : Math.PI / 2);
    return { region, x: 150 + 112 * Math.cos(angle), y: 84 * Math.sin(angle) };
  });
  const heights = places.map(({ y }) => y);
  const [top, bottom] = [Math.min(...heights) - 36, Math.max(...heights) + 36];
  const edges = places.flatMap((a, at) => places.slice(at + 1).map((b) => edge(a, b, regions.length > 3 ? 0.4 : 0.5)));
  const circles = places.map(({ region, x, y }) =>
    h(`g.place.${region.up > 0 ? region.color : "lost"}`, {},
      h("circle", { cx: x, cy: y, r: 31 }),
      h("text", { x, y, textLength: region.name.length > 6 && 54, lengthAdjust: "spacingAndGlyphs" }, region.name)));
  return h("svg.map", { viewBox: `0 ${top} 300 ${bottom - top}` }, edges, circles);
}

function edge(a, b, labelAt) {
  const isLost = a.region.up === 0 || b.region.up === 0;
  const [x, y] = [a.x + (b.x - a.x) * labelAt, a.y + (b.y - a.y) * labelAt];
  return h(`g.edge.${isLost ? "lost" : ""}`, {},
    h("line", { x1: a.x, y1: a.y, x2: b.x, y2: b.y }),
    h("rect", { x: x - 27, y: y - 11, width: 54, height: 22, rx: 11 }),
    h("text", { x, y }, isLost ? "lost" : `${millis(distance(a.region.nodes, b.region.nodes))} ms`));
}

function regionCard(region, model) {
  const { name, up, nodes } = region;
  const level = up === nodes.length ? "good" : up > 0 ? "warn" : "bad";
  return h(`article.region.${up > 0 ? region.color : "lost"}`, { "aria-label": `Region ${name}` },
    h("header", {}, h("h3", {}, name), h(`span.state.${level}`, {}, up > 0 ? `${up} of ${nodes.length} up` : "unreachable")),
    h("ul", {}, nodes.map((node) => nodeItem(node, model))));
}

function nodeItem(node, { groups }) {
  const { id, address, connected, report } = node;
  const led = groups.filter(({ leader }) => leader === node).map(({ name }) => name);
  if (led.length > LED_MAX) led.splice(0, led.length, plural(led.length, "group"));
  return h("li", {},
    h("span", {}, h("b", {}, `Node ${id}`), led.length > 0 && h("span.leads", {}, ` leads ${led.join(", ")}`)),
    connected ? h("span", {}, report && `${count(node.rate)}/s`) : h("span.state.bad", {}, "down"),
    h("small", {}, address),
    h("small", {}, report && plural(report.clients, "client")));
}
