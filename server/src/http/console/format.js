// Numbers and bytes for people. Keys and values are byte strings: one character for each byte.

const UNKNOWN = "–";
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function count(number) {
  if (number == null) return UNKNOWN;
  return number < 100_000 ? Math.round(number).toLocaleString("en") : compact.format(number);
}

export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export function size(bytes) {
  if (bytes == null) return UNKNOWN;
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  const value = bytes / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function millis(ms) {
  if (!Number.isFinite(ms)) return UNKNOWN;
  return ms < 1 ? "<1" : String(Math.round(ms));
}

export function duration(seconds) {
  const units = [[86_400, "d"], [3600, "h"], [60, "min"]];
  const [length, unit] = units.find(([length]) => seconds >= 2 * length) ?? [1, "s"];
  return `${Math.floor(seconds / length)} ${unit}`;
}

/** Returns the byte string of a Uint8Array. A call takes only so many arguments. */
export function byteString(array) {
  let bytes = "";
  for (let at = 0; at < array.length; at += 8192) bytes += String.fromCharCode(...array.subarray(at, at + 8192));
  return bytes;
}

export const toBytes = (text) => byteString(new TextEncoder().encode(text));

/** Returns the text that a byte string holds; undefined if it is not UTF-8. */
export function toText(bytes) {
  try {
    return utf8.decode(Uint8Array.from(bytes, (char) => char.charCodeAt(0)));
  } catch {
    return undefined;
  }
}

const escape = (bytes) => bytes.replace(/[^]/g, (char) => `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`);
/** Characters that cannot be seen, or that reorder the text around them. */
const HIDDEN = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ufeff]/g;
const SHORT_ESCAPES = { "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** Returns a byte string as text, with escapes for what cannot be shown. */
export function printable(bytes) {
  return toText(bytes)?.replace(HIDDEN, (char) => escape(toBytes(char))) ?? bytes.replace(/[^ -~]/g, escape);
}

/** Returns a byte string as one line of text, from which `unescaped` gets the same bytes back. */
export const escaped = (bytes) => printable(bytes.replace(/[\\\n\r\t]/g, (char) => SHORT_ESCAPES[char]));

export function unescaped(text) {
  return toBytes(text).replace(/\\(?:x([0-9a-fA-F]{2})|[^]?)/g, (whole, code) => {
    const char = code ? String.fromCharCode(parseInt(code, 16)) : Object.keys(SHORT_ESCAPES).find((it) => SHORT_ESCAPES[it] === whole);
    if (char === undefined) throw new Error(`${printable(whole)} is not a valid escape. Write \\\\ for a backslash.`);
    return char;
  });
}
