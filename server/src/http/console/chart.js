// A chart with lines over time.

import { h } from "./dom.js";

/** The size of the drawing, which is stretched to its place. */
const [WIDTH, HEIGHT] = [600, 100];
/** Number of strips that tell their values under the pointer. */
const STRIPS = 60;
/** Time without a point from which a line is interrupted. */
const GAP_MS = 25_000;

/**
 * @typedef {[ms: number, value: number]} Point
 * @typedef {{ name: string, color: string, points: Point[] }} Series
 * @typedef {{ title: string, format: (value: number) => string, round: (value: number) => number }} Scale
 */

const clock = (/** @type {number} */ ms) => new Date(ms).toLocaleTimeString([], { hour: "numeric", minute: "2-digit" });

/**
 * @param {Scale} scale `round` returns the top of the chart for its largest value.
 * @param {Series[]} series
 * @param {[from: number, to: number]} period
 */
export function chart({ title, format, round }, series, [from, to]) {
  const top = round(Math.max(...series.map(({ points }) => Math.max(2, ...points.map(([, value]) => value)))));
  const place = (/** @type {Point} */ [ms, value]) => `${((WIDTH * (ms - from)) / (to - from)).toFixed(1)},${(HEIGHT * (1 - value / top)).toFixed(1)}`;
  // The first point is repeated, so that a single one is drawn as a dot.
  const lines = series.map(({ color, points }) => runs(points).map((run) => h(`polyline.${color}`, { points: [run[0], ...run].map(place).join(" ") })));
  const strips = Array.from({ length: STRIPS }, (_, at) => {
    const [begin, end] = [at, at + 1].map((edge) => from + ((to - from) * edge) / STRIPS);
    const peaks = series.flatMap(({ name, points }) => {
      const values = points.filter(([ms]) => begin < ms && ms <= end).map(([, value]) => value);
      return values.length > 0 ? `${name}: ${format(Math.max(...values))}` : [];
    });
    return peaks.length > 0 && h("rect", { x: (at * WIDTH) / STRIPS, width: WIDTH / STRIPS, height: HEIGHT }, h("title", {}, [clock(end), ...peaks].join("\n")));
  });
  return h("figure.chart", {},
    h("figcaption", {}, title),
    h("div.values", {}, [top, top / 2, 0].map((value) => h("small", {}, value === 0 ? "0" : format(value)))),
    h("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": title },
      [0, HEIGHT / 2, HEIGHT].map((y) => h("line", { x2: WIDTH, y1: y, y2: y })), lines, strips),
    h("div.times", {}, [from, (from + to) / 2, to].map((ms) => h("small", {}, clock(ms)))));
}

/**
 * Splits points where some are lacking.
 * @param {Point[]} points
 */
function runs(points) {
  const starts = points.flatMap(([ms], at) => (at === 0 || ms - points[at - 1][0] > GAP_MS ? at : []));
  return starts.map((start, at) => points.slice(start, starts[at + 1]));
}
