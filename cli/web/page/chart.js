// A line chart of time series, with a legend that shows the values under the pointer.

import { h } from "./dom.js";
import { quantity } from "./format.js";
import { objectLink } from "./links.js";
import { banner } from "./parts.js";
import { measured, redraw } from "./redraw.js";

/** @typedef {{ start: number, end: number, step: number }} Range In seconds. */

const MAX_SERIES = 50;
/** How many `--series-N` colours the style sheet has. */
const COLOURS = 8;
const MARGIN = { left: 56, right: 20, top: 12, bottom: 26 };
const CLOCK = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

const size = measured();
/** The time under the pointer. @type {number | undefined} */
let cursor;
/** The position of the series whose row in the legend is pointed at. */
let emphasised = -1;

/** Round numbers from at most `low` to at least `high`. @param {number} low @param {number} high */
function ticks(low, high) {
  const rough = high / 4 - low / 4 || 0.25;
  const unit = 10 ** Math.floor(Math.log10(rough));
  const step = unit * ([1, 2, 2.5, 5].find((factor) => unit * factor >= rough) ?? 10);
  const first = Math.floor(low / step);
  return Array.from({ length: Math.max(2, Math.ceil(high / step) - first + 1) }, (_, index) => (first + index) * step);
}

/** The kinds that the values of labels name. @type {Map<string, string>} */
const KINDS = new Map(
  Object.entries({ node: "Node", peer: "Node", pod: "Pod", persistentvolumeclaim: "PersistentVolumeClaim" }),
);

/** Each series' name: the labels in which it differs from the others. @param {RangeSeries[]} all */
function names(all) {
  const differs = (/** @type {string} */ label) =>
    all.length === 1 || all.some(({ metric }) => metric[label] !== all[0].metric[label]);
  /** @param {Labels} labels @param {string} label */
  const part = (labels, label) => {
    const [kind, value] = [KINDS.get(label), labels[label]];
    const key = kind === "Node" ? value : labels.namespace && `${labels.namespace}/${value}`;
    return [label !== "__name__" && `${label}=`, kind && key ? objectLink(kind, key, value) : value, " "];
  };
  return all.map(({ metric }) => {
    const labels = Object.keys(metric).filter(differs);
    return labels.length ? labels.map((label) => part(metric, label)) : "value";
  });
}

/** @param {number} index */
function colour(index) {
  return { "--series": `var(--series-${index % COLOURS})` };
}

/** @param {RangeSeries[]} all @param {Range} range */
export function chart(all, range) {
  const series = all.slice(0, MAX_SERIES);
  const titles = names(series);
  const entry = (/** @type {RangeSeries} */ { values }, /** @type {number} */ index) => {
    const sample = cursor === undefined ? values.at(-1) : values.find(([time]) => time === cursor);
    const emphasise = (/** @type {number} */ which) => () => {
      emphasised = which;
      redraw();
    };
    const props = { style: colour(index), onpointerenter: emphasise(index), onpointerleave: emphasise(-1) };
    return h(
      "li",
      props,
      h("span.grow", {}, titles[index]),
      h("strong", {}, sample ? quantity(Number(sample[1].replace("Inf", "Infinity"))) : "–"),
    );
  };
  return [
    all.length > series.length && banner("warn", `The first ${MAX_SERIES} of ${all.length} series are shown.`),
    h("div.chart", { after: size.observe }, size.width > 0 && plot(series, range)),
    h("ul.series", {}, series.map(entry)),
  ];
}

/** @param {RangeSeries[]} series @param {Range} range */
function plot(series, { start, end, step }) {
  const samples = series.map(({ values }) =>
    values
      .map(([time, text]) => [time, Number(text)])
      .filter(([time, value]) => time >= start && Number.isFinite(value)),
  );
  const numbers = samples.flat().map(([, value]) => value);
  const levels = ticks(Math.min(0, ...numbers), Math.max(0, ...numbers));
  const [low, high] = [levels[0], levels[levels.length - 1]];
  const [width, bottom] = [size.width - MARGIN.left - MARGIN.right, size.height - MARGIN.bottom];
  const x = (/** @type {number} */ time) => (MARGIN.left + ((time - start) / (end - start)) * width).toFixed(1);
  const y = (/** @type {number} */ value) =>
    (bottom - ((value - low) / (high - low)) * (bottom - MARGIN.top)).toFixed(1);

  const minutes = [1, 2, 5, 10, 15, 30].find((count) => (count * 60 * width) / (end - start) >= 80) ?? 60;
  const times = [];
  for (
    let time = Math.ceil(start / 60 / minutes) * 60 * minutes;
    time <= end && times.length < 100;
    time += 60 * minutes
  )
    times.push(time);

  const line = (/** @type {number[][]} */ points, /** @type {number} */ index) => {
    // A missing sample is a gap, and `h0` makes a dot of a sample between two gaps.
    const d = points.map(([time, value], at) =>
      at && time - points[at - 1][0] < step * 1.5 ? `L${x(time)} ${y(value)}` : `M${x(time)} ${y(value)}h0`,
    );
    const marked = points.find(([time]) => time === cursor);
    const props = { class: emphasised >= 0 && emphasised !== index && "dim", style: colour(index) };
    return h(
      "g.trace",
      props,
      h("path", { d: d.join("") }),
      marked && h("circle", { cx: x(marked[0]), cy: y(marked[1]), r: 3.5 }),
    );
  };
  const onpointermove = (/** @type {PointerEvent & { currentTarget: Element }} */ event) => {
    const share = (event.clientX - event.currentTarget.getBoundingClientRect().left - MARGIN.left) / width;
    cursor = share < 0 || share > 1 ? undefined : start + Math.round((share * (end - start)) / step) * step;
    redraw();
  };
  const onpointerleave = () => {
    cursor = undefined;
    redraw();
  };
  return h(
    "svg",
    { role: "img", "aria-label": "The series over time; their last values follow", onpointermove, onpointerleave },
    levels.map((level) => [
      h("path.level", { d: `M${MARGIN.left} ${y(level)}h${width}` }),
      h("text.value", { x: MARGIN.left - 10, y: y(level) }, quantity(level)),
    ]),
    times.map((time) => h("text.time", { x: x(time), y: size.height - 6 }, CLOCK.format(time * 1000))),
    cursor !== undefined && h("path.cursor", { d: `M${x(cursor)} ${MARGIN.top}V${bottom}` }),
    samples.map(line),
  );
}
