// Replies in Redis's protocol, which unlike JSON tells a status from a string and keeps all digits.

import { escaped, printable } from "./format.js";

/** Parses consecutive replies. The type of each is its first byte; nil has the value null. */
export function parseReplies(bytes) {
  let at = 0;
  function next() {
    const end = bytes.indexOf("\r\n", at);
    if (end < 0) throw new Error("The reply is incomplete.");
    const [type, line] = [bytes[at], bytes.slice(at + 1, end)];
    at = end + 2;
    if (!"$*".includes(type)) return { type, value: line };
    const length = Number(line);
    if (length < 0) return { type, value: null };
    if (type === "*") return { type, value: Array.from({ length }, next) };
    at += length + 2;
    return { type, value: bytes.slice(end + 2, at - 2) };
  }
  const replies = [];
  while (at < bytes.length) replies.push(next());
  return replies;
}

/** Returns a reply without types, or throws its error. */
export function toValue({ type, value }) {
  if (type === "-") throw new Error(printable(value));
  if (Array.isArray(value)) return value.map(toValue);
  return type === ":" ? Number(value) : value;
}

/** Yields the lines in which redis-cli would show a reply. */
export function* replyLines({ type, value }) {
  if (value === null) yield "(nil)";
  else if (type === "$") yield `"${escaped(value).replaceAll('"', '\\"')}"`;
  else if (type !== "*") yield `${{ "-": "(error) ", ":": "(integer) " }[type] ?? ""}${printable(value)}`;
  else if (value.length === 0) yield "(empty array)";
  else {
    for (const [at, element] of value.entries()) {
      let label = `${String(at + 1).padStart(String(value.length).length)}) `;
      for (const line of replyLines(element)) {
        yield label + line;
        label = " ".repeat(label.length);
      }
    }
  }
}
