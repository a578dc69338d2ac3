// The consumer groups of a stream.

import { read } from "./database.js";
import { h, table } from "./dom.js";
import { count, duration, plural, printable } from "./format.js";
import { failure, fields } from "./page.js";

/** Maximum numbers of groups, and for each of its consumers and of its pending entries. */
const GROUPS_MAX = 20;
const CONSUMERS_MAX = 50;
const PENDING_MAX = 10;

/** @typedef {{ name: string, consumers: number, pending: number, lag: number | null, "last-delivered-id": string }} ConsumerGroup */

const ago = (/** @type {number} */ ms) => `${duration(ms / 1000)} ago`;

/** @param {string} key */
export async function consumerGroups(key) {
  try {
    /** @type {ConsumerGroup[]} */
    const groups = (await read("XINFO", "GROUPS", key)).map(fields);
    const shown = await Promise.all(groups.slice(0, GROUPS_MAX).map((group) => describeGroup(key, group)));
    return [
      shown,
      groups.length > GROUPS_MAX && h("p.note", {}, `${GROUPS_MAX} of ${count(groups.length)} consumer groups are shown.`),
      groups.length > 0 && h("h3.entries", {}, "Entries"),
    ];
  } catch (error) {
    return failure(error);
  }
}

/**
 * @param {string} key
 * @param {ConsumerGroup} group
 */
async function describeGroup(key, { name, consumers, pending, lag, "last-delivered-id": last }) {
  const tables = await Promise.all([
    consumers > 0 && consumerTable(key, name).catch(failure),
    pending > 0 && pendingTable(key, name).catch(failure),
  ]);
  const facts = { Consumers: count(consumers), Pending: count(pending), "Not yet delivered": count(lag), "Last delivered": last };
  return h("section.consumers", { "data-key": btoa(name) },
    h("h3", {}, "Consumer group ", h("code", {}, printable(name))),
    h("dl", {}, Object.entries(facts).map(([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, value)))),
    tables);
}

/**
 * @param {string} key
 * @param {string} group
 */
async function consumerTable(key, group) {
  /** @type {{ name: string, pending: number, idle: number }[]} */
  const all = (await read("XINFO", "CONSUMERS", key, group)).map(fields);
  const rows = all.sort((a, b) => b.pending - a.pending).slice(0, CONSUMERS_MAX).map(({ name, pending, idle }) =>
    h("tr", {}, h("td.name", {}, printable(name)), h("td.number", {}, count(pending)), h("td.number", {}, ago(idle))));
  return [table(["Consumer", "Pending", "Last seen"], rows), all.length > rows.length && h("p.note", {}, `${rows.length} of ${plural(all.length, "consumer")} are shown.`)];
}

/**
 * @param {string} key
 * @param {string} group
 */
async function pendingTable(key, group) {
  /** @type {[string, string, number, number][]} */
  const entries = await read("XPENDING", key, group, "-", "+", PENDING_MAX);
  return table(["Oldest pending entries", "Consumer", "Deliveries", "Delivered"], entries.map(([id, consumer, idle, deliveries]) =>
    h("tr", {}, h("td.name", {}, id), h("td.text", {}, printable(consumer)), h("td.number", {}, count(deliveries)), h("td.number", {}, ago(idle)))));
}
