// The events of all nodes, with filters.

import { h, table } from "./dom.js";
import { count, plural, toBytes } from "./format.js";
import { element, loader, missingNotice, report, visible } from "./page.js";

/** Number of events to fetch at first. */
const PAGE = 100;
const POLL_MS = 3000;
const TYPING_MS = 250;
/** @type {Record<string, string>} */
const TONES = { command: "color0", flush: "bad", restore: "color3", login: "warn", denial: "warn", election: "color4", move: "color1" };
/** @type {Record<string, string>} */
const HEALTH_TONES = { began: "warn", ended: "good" };

/**
 * @typedef {object} ClusterEvent
 * @property {string} time
 * @property {number} time_ms
 * @property {number} node
 * @property {number} sequence
 * @property {string} kind
 * @property {string} text
 * @property {number} count
 * @property {string} [user]
 * @property {string} [client]
 * @property {string} [client_name]
 * @property {string} [key]
 * @property {string} [result]
 * @property {string} [restore_at]
 */

/** Its fields have the names of the command's options. */
const form = /** @type {HTMLFormElement} */ (element("event-filters"));
let [most, typing] = [PAGE, 0];

export const showEvents = loader("event-list", load, { intervalMs: POLL_MS });

form.onsubmit = (event) => event.preventDefault();
form.oninput = form.onreset = () => {
  most = PAGE;
  clearTimeout(typing);
  typing = window.setTimeout(showEvents, TYPING_MS);
};

function filters() {
  return [...new FormData(form)].filter(([, value]) => value !== "").flatMap(([option, value]) => {
    if (option !== "since" && option !== "until") return [option, toBytes(value)];
    // The fields have whole minutes, and the last one counts in full.
    return [option, new Date(String(value)).getTime() + (option === "until" ? 59_999 : 0)];
  });
}

async function load() {
  const options = filters();
  /** @type {{ events: ClusterEvent[], left_out: number, missing: string | null }} */
  const { events, left_out: older, missing } = await report("CLUSTER", "EVENTS", ...options, "COUNT", most);
  const showMore = () => {
    most *= 2;
    showEvents();
  };
  return [
    missingNotice(missing),
    events.length > 0 ? table(["Time", "Kind", "Event", "User", "Node"], events.toReversed().map(row))
      : h("p.empty", {}, options.length > 0 ? "No event matches." : "No event is recorded."),
    older > 0 && h("p.note", {}, `${plural(older, "older event")} left out.`, h("button", { onclick: showMore }, "Show more")),
  ];
}

/** @param {ClusterEvent} event */
function row({ time, time_ms: ms, node, sequence, kind, text, count: times, user, client, client_name: name, key, result, restore_at: restoreAt }) {
  const moment = new Date(ms);
  return h("tr", { "data-key": `${node}:${sequence}` },
    h("td.time", { title: time }, moment.toLocaleTimeString(), h("small", {}, moment.toLocaleDateString())),
    h("td", {}, h(`span.tag.${TONES[kind] ?? ""}`, {}, kind)),
    h("td.name", {}, visible(text), times > 1 && h("b", {}, ` × ${count(times)}`),
      key && h("small", {}, "key ", h("code", {}, visible(key))),
      result && h(kind === "health" ? `small.state.${HEALTH_TONES[result] ?? ""}` : "small", {}, visible(result)),
      restoreAt && h("small", {}, "To undo it, restore to ", h("code", {}, restoreAt))),
    h("td.text", {}, user && visible(user), client && h("small", {}, visible(client)), name && h("small", {}, visible(name))),
    h("td.number", {}, node));
}
