// Splitting a command line into arguments, with the quoting of redis-cli.

import { toBytes } from "./format.js";

const ESCAPES = { n: "\n", r: "\r", t: "\t", b: "\b", a: "\x07" };
/** A word: bare characters, then perhaps a part in double or single quotes, which must end it. */
const WORD = /[ \t\r\n]*([^ \t\r\n"']*)(?:"((?:\\[^]|[^"\\])*)"|'((?:\\'|(?!\\')[^'])*)')?(?:[ \t\r\n]+|$)/y;

/** Returns the arguments in a line of text as byte strings. */
export function splitWords(line) {
  const [bytes, words] = [toBytes(line), []];
  for (WORD.lastIndex = 0; WORD.lastIndex < bytes.length; ) {
    const match = WORD.exec(bytes);
    if (!match) throw new Error("Invalid argument(s): a quote is not closed, or no space follows it");
    const [, bare, double, single] = match;
    const quoted = double?.replace(/\\(?:x([0-9a-fA-F]{2})|([^]))/g, unescape) ?? single?.replaceAll("\\'", "'");
    if (bare || quoted !== undefined) words.push(bare + (quoted ?? ""));
  }
  return words;
}

const unescape = (_, code, char) => (code ? String.fromCharCode(parseInt(code, 16)) : (ESCAPES[char] ?? char));
