// What the pages share: loading, refusals, nodes that did not answer, and names in replies.

import { call, CLIENT_NAME, pipeline } from "./api.js";
import { byId, h, render } from "./dom.js";
import { count, printable, toBytes, toText } from "./format.js";
import { toValue } from "./resp.js";

export const element = (/** @type {string} */ id) => /** @type {HTMLElement} */ (byId(id));
export const input = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (byId(id));

/** Returns the names and values that alternate in a reply as an object. */
export const fields = (/** @type {unknown[]} */ flat) => Object.fromEntries(flat.flatMap((name, at) => (at % 2 === 0 ? [[name, flat[at + 1]]] : [])));

/** Returns a name such as "client|list" as it is typed. */
export const spelled = (/** @type {string} */ command) => command.replace("|", " ").toUpperCase();

/** Returns text from JSON with escapes for what cannot be shown. */
export const visible = (text = "") => printable(toBytes(text));

/** @param {number} micros */
export const latency = (micros) => (micros < 1000 ? `${micros} µs` : `${count(micros / 1000)} ms`);

/** Whether a key is one with which `bailiwick demo` measures latencies. */
export const isProbe = (/** @type {string} */ key) => key.endsWith("demo-probe");
/** Whether a client is a console. The slow log appends the client's node to its name. */
export const isConsole = (/** @type {string} */ name) => name.split(" ")[0] === CLIENT_NAME;

/**
 * Runs a command whose reply is JSON.
 * @param {...(string | number)} words
 */
export const report = async (...words) => JSON.parse(toText(await call(...words)) ?? "");

/**
 * Runs a command for all nodes. If that is refused, it covers this node, and `notice` says so.
 * @param {...(string | number)} words
 */
export async function callEverywhere(...words) {
  const [scope, reply] = await pipeline([["ROUTE", "SCOPE", "CLUSTER"], words]);
  const notice = scope.type === "-" && h("p.alert.warn", {}, `Only this node is shown: ${printable(scope.value)}`);
  return { value: toValue(reply), notice };
}

/** @param {string | null | undefined} missing */
export const missingNotice = (missing) => missing ? h("p.alert.warn", {}, `Incomplete. No answer from ${visible(missing)}`) : undefined;

const isRefusal = (/** @type {unknown} */ error) => error instanceof Error && error.message.startsWith("NOPERM");

/** @param {unknown} error */
export function failure(error) {
  if (!(error instanceof Error)) throw error;
  if (isRefusal(error)) return h("p.alert.warn", {}, `Your user may not see this. ${error.message}`);
  // That is how fetch fails.
  return h("p.alert.bad", {}, error instanceof TypeError ? "This node does not answer." : error.message);
}

/**
 * Returns a function that fills an element with what `load` returns, or with its error. With an
 * interval, that is repeated while the element can be seen.
 * @param {string} id
 * @param {() => Promise<unknown>} load
 * @param {{ intervalMs?: number, isPaused?: () => boolean }} [options]
 */
export function loader(id, load, { intervalMs, isPaused } = {}) {
  const target = element(id);
  let [latest, timer] = [0, 0];

  async function refresh() {
    const own = ++latest;
    clearTimeout(timer);
    if (!target.hasChildNodes()) render(target, h("p.empty", {}, "Loading…"));
    let isRefused = false;
    const content = await load().catch((error) => {
      isRefused = isRefusal(error) || error.status === 401;
      return failure(error);
    });
    if (own !== latest) return;
    render(target, content);
    // Further attempts would only fill the ACL log.
    if (!isRefused) schedule();
  }

  function schedule() {
    if (!intervalMs || target.closest("[hidden]")) return;
    timer = window.setTimeout(() => (document.hidden || isPaused?.() || target.closest("[hidden]") ? schedule() : refresh()), intervalMs);
  }

  return refresh;
}
