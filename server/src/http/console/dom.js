// Building and updating elements. Text is never parsed as HTML, since keys come from anybody.

const SVG_TAGS = new Set(["svg", "g", "circle", "line", "polyline", "polygon", "rect", "text", "title"]);

export const byId = (id) => document.getElementById(id);

/** Creates an element from a tag with classes, such as "td.number". */
export function h(selector, attributes, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  for (const [name, value] of Object.entries(attributes)) {
    if (name === "onclick") element.onclick = value;
    else if (isPresent(value)) element.setAttribute(name, value);
  }
  element.append(...children.flat(Infinity).filter(isPresent));
  return element;
}

const isPresent = (value) => value != null && value !== false;

/** Gives an element new content. What is unchanged stays, with its focus and selection. */
export function render(parent, ...children) {
  patchChildren(parent, h("div", {}, children));
}

function patchChildren(old, fresh) {
  const wanted = [...fresh.childNodes];
  wanted.forEach((node, at) => (old.childNodes[at] ? patch(old.childNodes[at], node) : old.append(node)));
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
}

function patch(old, fresh) {
  // A button with the focus must not turn into that of another row.
  if (old.nodeName !== fresh.nodeName || old.dataset?.key !== fresh.dataset?.key) {
    old.replaceWith(fresh);
  } else if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
  } else {
    for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    old.onclick = fresh.onclick;
    patchChildren(old, fresh);
  }
}

/** Creates a table. Each cell gets its heading as a label, which narrow screens show instead. */
export function table(headings, rows) {
  for (const row of rows) [...row.cells].forEach((cell, at) => (cell.dataset.label = headings[at]));
  const head = headings.map((heading, at) => h("th", { scope: "col", class: rows[0]?.cells[at].className }, heading));
  return h("table.listing", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows));
}

export function sparkline(values) {
  const top = Math.max(1, ...values);
  const step = 100 / Math.max(1, values.length - 1);
  const points = values.map((value, at) => `${(at * step).toFixed(1)},${(23 - (21 * value) / top).toFixed(1)}`).join(" ");
  return h("svg.sparkline", { viewBox: "0 0 100 24", preserveAspectRatio: "none", "aria-hidden": true },
    values.length > 1 && [h("polygon", { points: `0,24 ${points} 100,24` }), h("polyline", { points })]);
}
