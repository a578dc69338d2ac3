// Dialogs that change keys. Bytes that a text field would alter are edited as escapes.

import { change as call } from "./database.js";
import { ask, toast } from "./dialog.js";
import { h, render } from "./dom.js";
import { escaped, printable, toBytes, toText, unescaped } from "./format.js";

/** Indexes shift when others push and pop, so an element is only changed if it is still the one shown. */
const LIST_SCRIPT = `if redis.call('LINDEX', KEYS[1], ARGV[1]) ~= ARGV[2] then return false end
redis.call('LSET', KEYS[1], ARGV[1], ARGV[3])
if ARGV[4] then redis.call('LREM', KEYS[1], 1, ARGV[3]) end
return 1`;

/** A document is only replaced if it is still the one shown. */
const DOCUMENT_SCRIPT = `if redis.call('JSON.GET', KEYS[1]) ~= ARGV[1] then return false end
return redis.pcall('JSON.SET', KEYS[1], '$', ARGV[2])`;

/**
 * For each type: the fields of a new element and how to add it; how to change the second column of
 * a row, and how to remove a row. A reply of nil means that the row is out of date.
 */
const TYPES = {
  string: { fields: ["Value"], add: (key, value) => call("SET", key, value) },
  hash: {
    fields: ["Field", "Value"],
    add: setField,
    change: (key, [field], value) => setField(key, field, value),
    remove: (key, [field]) => call("HDEL", key, field),
  },
  list: {
    fields: ["Element"],
    add: (key, element) => call("RPUSH", key, element),
    change: (key, [index, old], element) => call("EVAL", LIST_SCRIPT, 1, key, index, old, element),
    remove: (key, [index, old]) => call("EVAL", LIST_SCRIPT, 1, key, index, old, crypto.getRandomValues(new Uint32Array(4)).join(), "remove"),
  },
  set: {
    fields: ["Member"],
    add: (key, member) => call("SADD", key, member),
    remove: (key, [member]) => call("SREM", key, member),
  },
  zset: {
    fields: ["Member", "Score"],
    add: (key, member, score) => call("ZADD", key, score, member),
    change: (key, [member], score) => call("ZADD", key, score, member),
    remove: (key, [member]) => call("ZREM", key, member),
  },
  stream: {
    fields: ["Field", "Value"],
    add: (key, field, value) => call("XADD", key, "*", field, value),
    remove: (key, [id]) => call("XDEL", key, id),
  },
  json: { fields: ["Value"], add: (key, value) => call("JSON.SET", key, "$", value, "NX").then(checkFresh) },
};

export const canChange = (type) => TYPES[type].change !== undefined;

/** HSET would take the expiry from a field. Open prefixes have neither that nor the command to ask. */
async function setField(key, field, value) {
  const [ttl] = await call("HPTTL", key, "FIELDS", 1, field).catch(() => []);
  return ttl >= 0 ? call("HSETEX", key, "KEEPTTL", "FIELDS", 1, field, value) : call("HSET", key, field, value);
}

function checkFresh(reply) {
  if (reply === null) throw new Error("Another client has changed this value, so nothing was written. Cancel, and reload the key.");
}

/** Fields for byte strings, with one switch for whether they are written with escapes. */
function byteFields(initial) {
  const inputs = Object.entries(initial).map(([label, bytes]) => {
    const isLong = ["Value", "Element"].includes(label);
    const input = h(`${isLong ? "textarea" : "input"}.bytes`, { rows: isLong && 6, autocapitalize: "off", autocomplete: "off", spellcheck: "false" });
    // A field drops or rewrites line ends, and hides control characters.
    const fits = (bytes) => toText(bytes) === printable(bytes) && (isLong || !bytes.includes("\n"));
    return { label, bytes, input, fits };
  });
  const toggle = h("input", { type: "checkbox" });
  let hasEscapes;
  const read = () => inputs.map(({ input }) => (hasEscapes ? unescaped(input.value) : toBytes(input.value)));
  function show(values, wanted) {
    toggle.checked = hasEscapes = wanted || !inputs.every(({ fits }, at) => fits(values[at]));
    inputs.forEach(({ input }, at) => (input.value = hasEscapes ? escaped(values[at]) : toText(values[at])));
  }
  const hint = h("small", { role: "status" });
  toggle.onchange = () => {
    const wanted = toggle.checked;
    try {
      show(read(), wanted);
      render(hint, hasEscapes !== wanted && "These bytes cannot be written without escapes.");
    } catch (error) {
      toggle.checked = hasEscapes;
      render(hint, error.message);
    }
  };
  show(inputs.map(({ bytes }) => bytes), false);
  const elements = [
    inputs.map(({ label, input }) => h("label.field", {}, label, input)),
    h("div.field", {}, h("label.check", {}, toggle, "Escapes, such as \\xff, \\n and \\\\"), hint),
  ];
  return { elements, read };
}

const blank = (labels) => Object.fromEntries(labels.map((label) => [label, ""]));

function askForBytes({ initial, submit, ...dialog }) {
  const { elements, read } = byteFields(initial);
  ask({ ...dialog, fields: elements, submit: () => submit(...read()) });
}

/** Each dialog calls `done` after its change. This one passes the new key. */
export function createKey(done) {
  const choice = h("select", {}, Object.keys(TYPES).map((type) => h("option", {}, type)));
  const slot = h("div", {});
  let fields;
  choice.onchange = () => {
    const typed = slot.querySelector("input")?.value ?? "";
    const hadEscapes = slot.querySelector(":checked") !== null;
    fields = byteFields(blank(["Key", ...TYPES[choice.value].fields]));
    slot.replaceChildren(h("div", {}, fields.elements));
    if (hadEscapes) slot.querySelector("[type=checkbox]").click();
    slot.querySelector("input").value = typed;
  };
  choice.onchange();
  ask({
    title: "New key",
    text: "A new collection needs a first element.",
    fields: [h("label.field", {}, "Type", choice), slot],
    verb: "Create",
    async submit() {
      const [key, ...values] = fields.read();
      if (await call("EXISTS", key)) throw new Error("This key already exists.");
      await TYPES[choice.value].add(key, ...values);
      done(key);
    },
  });
}

export function editString({ key, isOpen }, old, done) {
  askForBytes({
    title: `Edit ${printable(key)}`,
    text: "The key keeps its expiry.",
    initial: { Value: old },
    verb: "Save",
    // An open prefix cannot compare values.
    submit: (value) => call("SET", key, value, "KEEPTTL", ...(isOpen ? ["XX"] : ["IFEQ", old])).then(checkFresh).then(done),
  });
}

export function editDocument({ key }, old, readable, done) {
  askForBytes({
    title: `Edit ${printable(key)}`,
    text: "The key keeps its expiry.",
    initial: { Value: readable },
    verb: "Save",
    submit: (value) => call("EVAL", DOCUMENT_SCRIPT, 1, key, old, value).then(checkFresh).then(done),
  });
}

export function editPath({ key }, done) {
  askForBytes({
    title: `Set a path of ${printable(key)}`,
    text: "The value is JSON, so a string needs its quotes.",
    initial: { Path: "$.", Value: "" },
    verb: "Save",
    async submit(path, value) {
      if ((await call("JSON.SET", key, path, value)) === null) throw new Error("The path matches no value or object.");
      done();
    },
  });
}

export function addElement({ key, type }, done) {
  askForBytes({
    title: `Add to ${printable(key)}`,
    text: ["list", "stream"].includes(type) ? "The element is appended." : "It replaces any element with the same name.",
    initial: blank(TYPES[type].fields),
    verb: "Add",
    submit: (...values) => TYPES[type].add(key, ...values).then(done),
  });
}

export function editElement({ key, type }, row, done) {
  askForBytes({
    title: `Edit ${printable(String(row[0]))}`,
    text: `In the ${type} ${printable(key)}`,
    initial: { [TYPES[type].fields.at(-1)]: row[1] },
    verb: "Save",
    submit: (value) => TYPES[type].change(key, row, value).then(checkFresh).then(done),
  });
}

export function removeElement({ key, type }, row, done) {
  ask({
    title: `Remove ${printable(String(row[0]))}`,
    text: `From the ${type} ${printable(key)}. This cannot be undone.`,
    verb: "Remove",
    submit: () => TYPES[type].remove(key, row).then(checkFresh).then(done),
  });
}

export function editExpiry({ key, ttl }, done) {
  ask({
    title: `Expiry of ${printable(key)}`,
    text: "Without a number, the key never expires.",
    fields: h("label.field", {}, "Seconds from now", h("input", { name: "seconds", type: "number", min: 1, value: ttl > 0 && ttl })),
    verb: "Save",
    submit: ({ seconds }) => (seconds ? call("EXPIRE", key, Number(seconds)) : call("PERSIST", key)).then(done),
  });
}

export function deleteKey({ key }, done) {
  ask({
    title: `Delete ${printable(key)}`,
    text: "This cannot be undone.",
    verb: "Delete",
    async submit() {
      await call("DEL", key);
      toast(`${printable(key)} is deleted`);
      done();
    },
  });
}
