// Completion of commands and subcommands in the command line, and a hint of their arguments.

import { call } from "./api.js";
import { h, render } from "./dom.js";
import { element, fields, spelled } from "./page.js";

const SUGGESTIONS_MAX = 12;
/** Maximum length of an argument that is written twice to show that it can be repeated. */
const REPEATED_MAX = 30;

/**
 * @typedef {object} Argument
 * @property {string} name
 * @property {string} type
 * @property {string} [display_text]
 * @property {string} [token]
 * @property {string[]} [flags]
 * @property {unknown[][]} [arguments]
 *
 * @typedef {{ summary?: string, arguments?: unknown[][], subcommands?: unknown[] }} Docs
 */

/**
 * By names such as "CLIENT LIST".
 * @type {Map<string, Docs>}
 */
const commands = new Map();
let isRequested = false;

/** @param {unknown[]} reply */
function addDocs(reply) {
  for (const [name, flat] of Object.entries(fields(reply))) {
    const docs = fields(/** @type {unknown[]} */ (flat));
    commands.set(spelled(name), docs);
    addDocs(docs.subcommands ?? []);
  }
}

/** A user may be allowed to list commands, but not to read about them; or neither. */
async function loadCommands() {
  isRequested = true;
  try {
    await call("COMMAND", "DOCS").then(addDocs, async () => {
      for (const name of await call("COMMAND", "LIST")) commands.set(spelled(name), {});
    });
  } catch (error) {
    isRequested = String(error).includes("NOPERM");
  }
}

/**
 * Writes an argument as Redis's manual does.
 * @param {unknown[]} flat
 * @returns {string}
 */
function syntax(flat) {
  /** @type {Argument} */
  const { name, type, display_text: text = name, token, flags = [], arguments: parts } = fields(flat);
  const isOptional = flags.includes("optional");
  let value = type === "pure-token" ? "" : (parts?.map(syntax).join(type === "oneof" ? " | " : " ") ?? text);
  if (type === "oneof" && (token || !isOptional)) value = `<${value}>`;
  const once = [token, value].filter(Boolean).join(" ");
  const again = flags.includes("multiple_token") || !value ? once : value;
  const all = flags.includes("multiple") ? `${once} [${again.length > REPEATED_MAX ? "" : `${again} `}...]` : once;
  return isOptional ? `[${all}]` : all;
}

/**
 * Returns the names that the line can be completed to, the shortest first.
 * @param {string} typed In upper case, with single spaces.
 */
function suggestions(typed) {
  const names = typed ? [...commands.keys()].filter((name) => name.startsWith(typed) && name.includes(" ") === typed.includes(" ")) : [];
  return names.sort((a, b) => a.length - b.length || a.localeCompare(b));
}

/**
 * Completes in a field, and returns the function to call when a script has changed its text.
 * @param {HTMLInputElement} field
 */
export function completeIn(field) {
  const typed = () => field.value.trimStart().replace(/\s+/g, " ").toUpperCase();

  /** @param {string} name */
  function accept(name) {
    field.value = `${name} `;
    field.focus();
    show();
  }

  function show() {
    const [line, names] = [typed(), suggestions(typed())];
    const words = line.split(" ");
    const name = [names[0], words.slice(0, 2).join(" "), words[0]].find((it) => commands.has(it));
    const docs = name ? commands.get(name) : undefined;
    const buttons = names.slice(0, SUGGESTIONS_MAX).map((it) => h("button", { type: "button", onclick: () => accept(it) }, it.split(" ").at(-1)));
    render(element("command-hint"),
      names.length > 0 && h("div.suggestions", {}, buttons, names.length > buttons.length && h("small", {}, `${names.length - buttons.length} more`)),
      docs && [h("p.bytes", {}, h("b", {}, name), ` ${(docs.arguments ?? []).map(syntax).join(" ")}`), h("small", {}, docs.summary)]);
  }

  field.addEventListener("input", () => {
    if (!isRequested) loadCommands().then(show);
    show();
  });
  field.addEventListener("keydown", (event) => {
    const [first] = event.key === "Tab" && !event.shiftKey ? suggestions(typed()) : [];
    if (!first) return;
    event.preventDefault();
    accept(first);
  });
  return show;
}
