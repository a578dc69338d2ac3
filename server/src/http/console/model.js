// From the snapshots of /v1/cluster to what the page shows: rates, distances and costs.

/** Number of a node's reports over which rates and round trips are taken. */
const WINDOW = 6;
/** Number of points in a chart. */
const HISTORY = 120;
export const COLORS = 6;

/** Recent reports by node. */
const reports = new Map();
let lastModel;

export const sum = (items, value) => items.reduce((total, item) => total + (value(item) ?? 0), 0);

export function update(snapshot) {
  snapshot.nodes.forEach(remember);
  const nodes = snapshot.nodes.map((node) => ({ ...node, rate: rate(node, (report) => report.commands) }));
  const regions = regionsOf(nodes);
  const groups = snapshot.groups.map((group) => groupOf(group, nodes));
  const prefixes = snapshot.prefixes.map((prefix) => prefixOf(prefix, { nodes, regions, groups }));
  const total = sum(nodes, (node) => node.rate);
  lastModel = { ...snapshot, nodes, regions, groups, prefixes, rate: total, history: extend(lastModel, total) };
  return lastModel;
}

const extend = (before, value) => [...(before?.history ?? []), value].slice(-HISTORY);

function remember({ id, report }) {
  // Reports with a longer uptime are from before a restart.
  const earlier = (reports.get(id) ?? []).filter((old) => old.uptime_ms < report?.uptime_ms);
  reports.set(id, report ? [...earlier, report].slice(-WINDOW) : []);
}

/** Returns the growth of a node's counter per second. */
function rate(node, counter) {
  const recent = reports.get(node.id);
  if (recent.length < 2) return 0;
  const [first, last] = [recent[0], recent.at(-1)];
  return Math.max(0, (1000 * ((counter(last) ?? 0) - (counter(first) ?? 0))) / (last.uptime_ms - first.uptime_ms));
}

function regionsOf(nodes) {
  return [...new Set(nodes.map((node) => node.region))].map((name, at) => {
    const own = nodes.filter((node) => node.region === name);
    const region = { name, nodes: own, up: own.filter((node) => node.connected).length, color: `color${at % COLORS}` };
    for (const node of own) node.color = region.color;
    return region;
  });
}

function groupOf(group, nodes) {
  const find = (id) => nodes.find((node) => node.id === id) ?? { id, region: "?", color: "" };
  const members = group.members.map(find);
  const leader = group.leader === null ? undefined : find(group.leader);
  const regions = [...new Set(members.map((member) => member.region))];
  const report = leader?.report?.groups.find(({ name }) => name === group.name);
  return { ...group, members, leader, regions, report, color: regions.length === 1 ? members[0].color : "" };
}

function prefixOf({ id, name, group: groupName, open: settings, spread: slots }, { nodes, regions, groups }) {
  const group = groupNamed(groupName, groups);
  const traffic = (from, field) => sum(from, (node) => rate(node, (report) => report.traffic[id]?.[field]));
  // Each of the groups concerned knows a part: the size, the destination, the keys that have arrived.
  const facts = Object.assign({}, ...groups.map(({ report }) => report?.prefixes[id]));
  const open = settings && openOf(id, settings, nodes);
  // While it is being opened, its group still serves it.
  if (open && open.stage !== "opening") Object.assign(facts, { keys: open.keys, bytes: open.bytes });
  const spread = slots && spreadOf(slots, groups);
  if (spread) Object.assign(facts, { keys: spread.keys, bytes: spread.bytes });
  const [bytes, total] = [atob(id), traffic(nodes, "requests")];
  return {
    id, name, bytes, group, facts, open, spread,
    rate: total,
    byteRate: traffic(nodes, "bytes"),
    sources: regions.map((region) => ({ region, rate: traffic(region.nodes, "requests") })),
    history: extend(lastModel?.prefixes.find((prefix) => prefix.id === id), total),
  };
}

const groupNamed = (name, groups) => groups.find((group) => group.name === name) ?? { name, regions: [], members: [], color: "" };

/** Adds their groups to the runs of slots of a spread prefix. */
function spreadOf(slots, groups) {
  const ranges = slots.ranges.map((run) => ({ ...run, group: groupNamed(run.group, groups) }));
  return { ...slots, ranges, groups: [...new Set(ranges.map((run) => run.group))] };
}

/** Adds its nodes to the settings of an open prefix, and the size of one copy as far as they tell. */
function openOf(id, settings, nodes) {
  const members = settings.nodes.map((own) => nodes.find((node) => node.id === own) ?? { id: own, region: "?" });
  const held = members.map(({ report }) => report?.open?.[id]).filter(Boolean);
  const copies = held.length === members.length ? settings.copies : sum(held, (it) => it.share_permille) / 1000;
  const perCopy = (field) => (copies > 0 ? Math.round(sum(held, (it) => it[field]) / copies) : undefined);
  return { ...settings, members, keys: perCopy("keys"), bytes: perCopy("bytes") };
}

/** Returns the shortest recent round trip between two sets of nodes in ms; Infinity if there is none. */
export function distance(from, to) {
  const seen = (a, b) => (reports.get(a.id) ?? []).map((report) => (report.round_trip_us[b.id] ?? Infinity) / 1000);
  const between = (a, b) => (a.id === b.id ? 0 : Math.min(...seen(a, b), ...seen(b, a)));
  const up = (nodes) => nodes.filter((node) => node.connected);
  return Math.min(...up(from).flatMap((a) => up(to).map((b) => between(a, b))));
}

/** Estimates the time on the network: to the leader, and for a write from there to a majority. */
export function cost(region, { leader, members }) {
  if (!leader) return { read: Infinity, write: Infinity };
  const read = distance(region.nodes, [leader]);
  const copies = members.map((member) => distance([leader], [member])).sort((a, b) => a - b);
  return { read, write: read + copies[Math.floor(members.length / 2)] };
}

/** Estimates the time for the slots that are furthest away. */
export function spreadCost(region, { groups }) {
  const costs = groups.map((group) => cost(region, group));
  return { read: Math.max(...costs.map((it) => it.read)), write: Math.max(...costs.map((it) => it.write)) };
}

/** Estimates the time to the copies that a read and a write wait for, of the key that is furthest away. */
export function openCost(region, { members, copies, read, write }) {
  const furthestFirst = (a, b) => (a === b ? 0 : b - a);
  const byRegion = [...new Set(members.map((node) => node.region))].map((name) =>
    members.filter((node) => node.region === name).map((node) => distance(region.nodes, [node])).sort(furthestFirst));
  // Each region gets a copy before any gets a second one.
  const rounds = members.flatMap((_, round) => byRegion.flatMap((times) => times[round] ?? []).sort(furthestFirst));
  const times = rounds.slice(0, copies).sort(furthestFirst).reverse();
  return { read: times[read - 1], write: times[write - 1] };
}
