// The database that the page of keys works in.

import { call, pipeline } from "./api.js";
import { h, render } from "./dom.js";
import { input } from "./page.js";
import { toValue } from "./resp.js";

const DEFAULT_COUNT = 16;
/** Maximum number of databases that are offered. */
const OFFERED_MAX = 1024;

const choice = input("key-database");
let isListed = false;

/** Offers the databases of the server, or those of Redis if the user may not read the settings. */
export async function listDatabases() {
  if (isListed) return;
  isListed = true;
  const [, number = DEFAULT_COUNT] = await call("CONFIG", "GET", "databases").catch(() => []);
  const length = Math.min(Number(number), OFFERED_MAX);
  render(choice, Array.from({ length }, (_, value) => h("option", { value }, `db ${value}`)));
}

/**
 * Runs commands that only read, and returns their replies with their types.
 * @param {(string | number)[][]} commands
 */
export async function readAll(commands) {
  if (choice.value === "0") return pipeline(commands);
  const [selected, ...replies] = await pipeline([["SELECT", choice.value], ...commands]);
  toValue(selected);
  return replies;
}

/**
 * Runs a command that only reads, and returns its value or throws its error.
 * @param {...(string | number)} words
 */
export const read = async (...words) => toValue((await readAll([words]))[0]);

/**
 * The same for any command. A pipeline goes on after a refused SELECT, and would then write to
 * database 0, so the SELECT is first tried alone.
 * @param {...(string | number)} words
 */
export async function change(...words) {
  if (choice.value !== "0") await readAll([]);
  return read(...words);
}
