// Puts what judge.js found into the page.
//
// Everything from the cluster goes in as text, never as markup. An element is only touched if it changes, so that screen
// readers stay quiet and selections stay.

import { certificateDays, count, endsSoon } from "./judge.js";

const SVG = "http://www.w3.org/2000/svg";
const WIDTH = 600;
const HEIGHT = 120;

export const byId = (id) => document.getElementById(id);

/** An element with attributes and children; texts become text. */
export function make(name, attributes = {}, ...children) {
  const svg = ["svg", "path", "line"].includes(name);
  const element = svg ? document.createElementNS(SVG, name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value !== undefined) element.setAttribute(key, value);
  }
  element.append(...children.filter((child) => child !== undefined));
  return element;
}

export function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Makes the children these, and touches only what differs. */
export function fill(parent, children) {
  for (const [index, next] of children.entries()) {
    const old = parent.childNodes[index];
    if (!old) parent.append(next);
    else if (!old.isEqualNode(next)) become(old, next);
  }
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

function become(old, next) {
  if (old.nodeName !== next.nodeName) {
    old.replaceWith(next);
  } else if (old.nodeType === Node.TEXT_NODE) {
    old.data = next.data;
  } else {
    for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
    for (const name of next.getAttributeNames()) old.setAttribute(name, next.getAttribute(name));
    fill(old, [...next.childNodes]);
  }
}

export function drawVerdict({ tone, word, sentence, next, advice }, underway) {
  const box = byId("verdict");
  if (box.dataset.tone !== tone) box.dataset.tone = tone;
  write(byId("word"), word);
  write(byId("sentence"), sentence);
  write(byId("next"), next);
  write(byId("underway"), underway);
  fill(byId("advice"), advice.map((step) => make("li", {}, ...drawStep(step))));
}

/** What to do, with its command or link if it has one. */
function drawStep([what, how]) {
  if (!how) return [what];
  return [`${what}: `, how instanceof URL ? make("a", { href: how }, how.href) : make("code", {}, how)];
}

export function drawWork(work) {
  byId("work-section").hidden = !work.length;
  fill(
    byId("work"),
    work.map(({ summary, steps, done, total }) =>
      make(
        "li",
        { "data-tone": "warn" },
        make("span", { class: "sign", "aria-hidden": "true" }),
        make("p", {}, make("b", {}, summary), total && make("progress", { max: total, value: done, "aria-label": "Restarted nodes" })),
        make("p", {}, ...steps.flatMap(drawStep)),
      ),
    ),
  );
}

/** Each condition with its cause and advice, and a bar for each rebuild and for a ring change. */
export function drawConditions(conditions, transfers) {
  byId("conditions-section").hidden = !conditions.length && !transfers.length;
  fill(byId("transfers"), transfers.map(drawTransfer));
  fill(
    byId("conditions"),
    conditions.map(({ tone, summary, cause, seconds, action, commands }) =>
      make(
        "li",
        { "data-tone": tone },
        make("span", { class: "sign", "aria-hidden": "true" }),
        make("p", {}, make("b", {}, summary), make("span", { class: "quiet" }, `For ${age(seconds)}: ${cause}`)),
        make("p", {}, action, ...commands.map((command) => make("code", {}, command))),
      ),
    ),
  );
}

function drawTransfer({ name, noun, done, total, remaining, stalled }) {
  const outlook = stalled ? ", stalled" : remaining === undefined ? "" : `, about ${age(remaining)} left`;
  return make(
    "li",
    { "data-tone": stalled ? "bad" : "good" },
    make("b", {}, name),
    make("progress", { max: total, value: done ?? 0, "aria-label": name }),
    make("span", {}, `${done ?? "?"} of ${count(total, noun)}${outlook}`),
  );
}

export function drawNodes(nodes, rates, isLive) {
  const zones = [...new Set(nodes.map((node) => node.zone))];
  fill(
    byId("zones"),
    zones.map((zone) => {
      const of = nodes.filter((node) => node.zone === zone);
      return make(
        "section",
        { class: "zone", "aria-label": `Zone ${zone}` },
        make("h3", {}, `Zone ${zone}`),
        ...of.map((node) => drawNode(node, rates.get(node.name), isLive)),
      );
    }),
  );
}

function drawNode(node, rate, isLive) {
  const facts = [
    ["Operations", rate === undefined ? undefined : perSecond(rate)],
    ["Keys", node.keys === undefined ? undefined : amount(node.keys)],
    ["Hints", String(node.hints), "Writes that other nodes hold for this node (hinted handoff)"],
    ["Data", node.bytes === undefined ? undefined : bytes(node.bytes)],
    ["Free disk", node.free === undefined ? undefined : bytes(node.free), undefined, node.diskFull ? "bad" : undefined],
    ["Engine", node.engine],
    ["Certificate", days(node), "Time until it expires", endsSoon(node) ? "bad" : undefined],
    ["Up", node.uptime === undefined ? undefined : age(node.uptime)],
    ["Release", node.version],
  ];
  const row = ([name, value, title, tone]) =>
    make("div", { title, "data-tone": tone }, make("dt", {}, name), make("dd", {}, value ?? "–"));
  return make(
    "article",
    { class: "card node", "data-tone": isLive ? node.tone : "unknown", "aria-label": node.name },
    make(
      "h4",
      {},
      make("span", { class: "sign", "aria-hidden": "true" }),
      node.name,
      make("span", { class: "state" }, `${isLive ? "" : "was "}${inWords(node)}`),
    ),
    make("p", { class: "address quiet" }, node.api),
    make("dl", {}, ...facts.map(row)),
  );
}

/** `alive, leaving`; the conditions have the rest. */
function inWords({ state, inRing, leaving }) {
  return `${state}${leaving ? ", leaving" : ""}${inRing ? "" : ", not in the ring"}`;
}

function days(node) {
  const left = certificateDays(node);
  if (left === undefined) return undefined;
  return left < 0 ? "expired" : count(left, "day");
}

/**
 * Draws lines over the last minutes. `say` writes a value, `series` is [name, class, key of the points], and `latest` is
 * the point of the present, if there is one. Where a node's requests are missing, the background is shaded.
 */
export function drawChart(figure, title, say, series, { points, latest, now, span }) {
  const most = nice(Math.max(0, ...series.flatMap(([, , key]) => points.map((point) => point[key] ?? 0))));
  const x = (time) => Math.max(0, WIDTH * (1 - (now - time) / span)).toFixed(1);
  const lines = series.map(([, kind, key]) => make("path", { class: kind, d: line(points, key, most, x) }));
  const shaded = points.filter((point) => !point.isComplete).map(({ from, to }) => `M${x(from)} 0H${x(to)}V${HEIGHT}H${x(from)}z`);

  const last = (key) => (latest?.[key] === undefined || !latest.isComplete ? "–" : say(latest[key]));
  const entry = (kind, ...text) => make("li", { class: kind }, make("span", { class: "key", "aria-hidden": "true" }), ...text);
  const legend = series.map(([name, kind, key]) => entry(kind, `${name} `, make("b", {}, last(key))));
  const note = shaded.length ? make("span", { class: "incomplete" }, "shaded: incomplete, a node's counts are missing") : undefined;
  const said = series.map(([name, , key]) => `${name} ${last(key)}`).join(", ");
  const half = make("line", { x1: 0, x2: WIDTH, y1: HEIGHT / 2, y2: HEIGHT / 2 });
  const picture = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img" };
  fill(figure, [
    make("figcaption", {}, make("h3", {}, title), make("ul", {}, ...legend)),
    make(
      "div",
      { class: "plot" },
      make("span", { class: "most" }, say(most)),
      make("svg", { ...picture, "aria-label": `${title} now: ${said}` }, make("path", { class: "shade", d: shaded.join("") }), half, ...lines),
    ),
    make("p", { class: "axis" }, make("span", {}, `${count(span / 60, "minute")} ago`), note, make("span", {}, "now")),
  ]);
}

/** Joins only points that follow each other without a gap, and are both complete or both incomplete. */
function line(points, key, most, x) {
  let path = "";
  let before;
  for (const { from, to, isComplete, [key]: value } of points.filter((point) => point[key] !== undefined)) {
    const y = (HEIGHT - 2 - (value / most) * (HEIGHT - 4)).toFixed(1);
    if (before?.isComplete !== isComplete || Math.abs(from - before.to) > 0.01) path += `M${x(from)} ${y}`;
    path += `L${x(to)} ${y}`;
    before = { to, isComplete };
  }
  return path || "M0 0";
}

/** The next of 1, 2, 5, 10, … at or above. */
function nice(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value);
}

/** A row for the number of usable copies, then one for each node; height says the same as colour. */
export function drawRing(nodes, ring, partitions, copies, isLive) {
  if (!partitions?.partitions.length) {
    write(byId("ring-text"), nodes.length ? "The ring is not formed yet." : "");
    for (const id of ["bands", "legend"]) fill(byId(id), []);
    return;
  }
  const total = partitions.partitions.length;
  const kind = (one) => (one >= partitions.replicas ? "whole" : one < partitions.quorum ? "none" : "some");
  const [lacking, unavailable] = ["some", "none"].map((wanted) => copies.filter((one) => kind(one) === wanted).length);
  const moving = ring.change?.moving ?? [];
  const text = [
    isLive ? "" : "At the last response:",
    `Epoch ${ring.epoch}: ${count(total, "partition")} with ${partitions.replicas === 1 ? "one replica" : `${partitions.replicas} replicas`} each.`,
    unavailable ? `${unavailable} unavailable, because too few of their replicas respond.` : "",
    lacking ? `${lacking} under-replicated.` : "",
    lacking || unavailable ? "" : "All are fully replicated.",
    moving.length ? `${count(moving.length, "replica is", "replicas are")} moving to another node.` : "",
  ];
  write(byId("ring-text"), text.filter(Boolean).join(" "));
  const rows = [
    band(
      "Available",
      `${total - unavailable} of ${total}`,
      copies.map((one) => [kind(one), one / partitions.replicas]),
    ),
  ];
  for (const node of nodes.filter((one) => one.inRing)) {
    const comes = new Set(moving.filter((one) => one.to === node.name).map((one) => one.partition));
    const pending = new Set(node.pending);
    const cells = partitions.partitions.map((one) => {
      if (pending.has(one.partition)) return ["comes", 0.6];
      if (one.replicas.includes(node.name)) return node.usable ? ["held", 1] : ["none", 0.35];
      return comes.has(one.partition) ? ["comes", 0.6] : undefined;
    });
    rows.push(band(node.name, String(cells.filter((cell) => cell && cell[0] !== "comes").length), cells));
  }
  fill(byId("bands"), rows);
  const legend = [
    ["whole", "fully replicated"],
    ["some", "under-replicated"],
    ["none", "unavailable"],
    ["held", "held by the node"],
    ["comes", "being copied"],
  ];
  fill(
    byId("legend"),
    legend.map(([kind, says]) => make("li", {}, make("span", { class: `key ${kind}`, "aria-hidden": "true" }), says)),
  );
}

function band(name, says, cells) {
  const paths = new Map();
  for (let from = 0, to; from < cells.length; from = to) {
    for (to = from + 1; to < cells.length && String(cells[to]) === String(cells[from]); to += 1);
    if (!cells[from]) continue;
    const [kind, height] = cells[from];
    paths.set(kind, `${paths.get(kind) ?? ""}M${from} 1v-${Math.max(height, 0.12)}h${to - from}V1z`);
  }
  const picture = { viewBox: `0 0 ${cells.length} 1`, preserveAspectRatio: "none", "aria-hidden": "true" };
  return make(
    "div",
    { class: "band" },
    make("span", {}, name),
    make("svg", picture, ...[...paths].map(([kind, d]) => make("path", { class: kind, d }))),
    make("span", {}, says),
  );
}

export function drawEvents(events) {
  const today = new Date().toDateString();
  fill(
    byId("events"),
    events.map(({ at, tone, text }) => {
      const day = at.toLocaleDateString("en-GB", { day: "numeric", month: "short" });
      const when = at.toDateString() === today ? clock(at) : `${day}, ${clock(at).slice(0, 5)}`;
      return make(
        "li",
        { "data-tone": tone },
        make("time", { datetime: at.toISOString() }, when),
        make("span", { class: "sign", "aria-hidden": "true" }),
        make("span", {}, text),
      );
    }),
  );
}

export function drawKey(key, partition, rows, at) {
  const head = ["Node", "Zone", "Holds", "Latency"].map((name) => make("th", { scope: "col" }, name));
  const body = rows.map(([node, zone, held, took, tone]) =>
    make(
      "tr",
      { "data-tone": tone },
      make("th", { scope: "row" }, node),
      make("td", {}, zone),
      make("td", {}, make("span", { class: "sign", "aria-hidden": "true" }), held),
      make("td", {}, took),
    ),
  );
  fill(byId("key-answer"), [
    make("p", {}, make("code", {}, key), ` is in partition ${partition}. Its replicas at ${moment(at)}:`),
    make("table", {}, make("thead", {}, make("tr", {}, ...head)), make("tbody", {}, ...body)),
  ]);
}

export const clock = (date) => date.toLocaleTimeString("en-GB");
/** The time, with its day unless that is today. */
export const moment = (date) => (date.toDateString() === new Date().toDateString() ? clock(date) : date.toLocaleString("en-GB"));

export const perSecond = (value) => `${amount(value)}/s`;
export const duration = (ms) => (ms < 1000 ? `${amount(ms)} ms` : `${amount(ms / 1000)} s`);

/** Three digits or so. */
function amount(value) {
  if (value >= 1e6) return `${(value / 1e6).toPrecision(3)} M`;
  if (value >= 1e4) return `${Math.round(value / 1e3)} k`;
  return value >= 10 || Number.isInteger(value) ? String(Math.round(value)) : value.toFixed(1);
}

function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  const scaled = value / 1024 ** power;
  return `${scaled >= 10 || power === 0 ? Math.round(scaled) : scaled.toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function age(seconds) {
  for (const [length, unit] of [
    [86_400, "d"],
    [3600, "h"],
    [60, "min"],
  ]) {
    if (seconds >= length) return `${Math.floor(seconds / length)} ${unit}`;
  }
  return `${seconds} s`;
}
