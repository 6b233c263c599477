// How the cluster is, from what its nodes say: the verdict, what one more failure would do, what to do, what happened.
//
// Documents of the API in, plain values out: it knows neither the page nor the network. The words are
// those of `kvctl cluster status`. A "look" is what one node was asked: { endpoint, cluster, metrics, unready, error }.

const DAY = 24 * 60 * 60;
const CERTIFICATE_DAYS = 30;

/** The nodes by zone and name, each with what it says of itself and what the others believe of it. */
export function nodesOf(looks) {
  const views = looks.filter((look) => look.cluster);
  const found = new Map();
  for (const { cluster } of views) {
    for (const told of cluster.nodes) {
      const known = found.get(told.name);
      // Of two with one name the ring counts on one; the other has lost its store.
      if (!known || (told.in_ring && !known.in_ring)) found.set(told.name, told);
    }
  }
  const nodes = [...found.values()].map((told) => nodeOf(told, looks, views));
  return nodes.filter((node) => node.state !== "left" || node.inRing).sort(byZoneAndName);
}

function nodeOf(told, looks, views) {
  const own = views.find(({ cluster }) => cluster.this_node.name === told.name);
  const silent = !own && looks.find((look) => !look.cluster && hostOf(look.endpoint) === told.api);
  const others = views.filter((view) => view !== own);
  const said = others.flatMap(({ cluster }) => {
    const one = cluster.nodes.find((node) => node.name === told.name && node.in_ring === told.in_ring);
    return one ? [{ by: cluster.this_node.name, state: one.state, since: one.since, hints: one.hints }] : [];
  });
  const belief = mostSaid(said);
  const self = own?.cluster.this_node;
  const node = {
    name: told.name,
    zone: told.zone,
    api: told.api,
    version: told.version,
    inRing: told.in_ring,
    epoch: own?.cluster.epoch ?? told.epoch,
    started: self?.started,
    uptime: self?.uptime_seconds,
    bytes: self?.store_bytes,
    records: self?.records,
    inFlight: self?.requests_in_flight,
    hints: said.reduce((sum, one) => sum + one.hints, 0),
    putAside: self?.put_aside,
    unready: own?.unready,
    since: belief?.since,
    accusers: [],
    wrongClock: others.map((view) => view.cluster.this_node.clocks?.[told.name]).find((clock) => clock?.wrong),
    certificateEnd: own?.metrics ? figure(own.metrics, "kvnode_certificate_end_seconds") : undefined,
  };
  node.state = stateOf(node, own, silent, belief);
  if (belief && belief.state !== "alive" && belief.state !== "draining") node.accusers = belief.by;
  node.usable = ["alive", "draining"].includes(node.state) || (Boolean(own) && node.state === "suspect");
  return node;
}

function stateOf(node, own, silent, belief) {
  if (node.putAside) return "put aside";
  if (own) {
    if (own.cluster.this_node.draining) return "draining";
    if (node.unready) return "not ready";
    return belief && belief.state !== "alive" && belief.state !== "draining" ? "suspect" : "alive";
  }
  if (silent) return belief?.state === "dead" || belief?.state === "left" ? belief.state : "silent";
  return belief?.state ?? "unknown";
}

/** What most of the others believe; of equally many, the worse. */
function mostSaid(said) {
  const order = ["alive", "draining", "suspect", "left", "dead"];
  let best;
  for (const state of order) {
    const saying = said.filter((one) => one.state === state);
    if (saying.length && (!best || saying.length >= best.by.length)) {
      best = {
        state,
        by: saying.map((one) => one.by),
        since: saying
          .map((one) => one.since)
          .sort()
          .at(-1),
      };
    }
  }
  return best;
}

const hostOf = (endpoint) => endpoint.replace(/^[a-z]+:\/\//, "");

function byZoneAndName(left, right) {
  const order = { numeric: true };
  return left.zone.localeCompare(right.zone, "en", order) || left.name.localeCompare(right.name, "en", order);
}

/** What is wrong with a node, in words; undefined if nothing is. */
export function troubleOf(node) {
  const { name, state } = node;
  const by = node.accusers.length ? ` to ${briefly(node.accusers)}` : "";
  if (node.putAside) return `${name} lives, but ${node.putAside}`;
  if (node.unready && state !== "draining") return `${name} is not ready: ${node.unready}`;
  if (state === "silent") return `${name} does not answer`;
  if (state === "dead") return `${name} is dead${by}`;
  if (state === "suspect") return `${name} is suspect${by}`;
  if (state === "left") return `${name} has stopped`;
  if (state === "draining") return `${name} is draining`;
  if (state === "unknown") return `nobody speaks of ${name}`;
  if (node.wrongClock) {
    const ms = Math.round(Math.abs(node.wrongClock.ahead_micros) / 1000);
    return `the clock of ${name} is ${ms} ms ${node.wrongClock.ahead_micros < 0 ? "behind" : "ahead"}`;
  }
  return undefined;
}

/** For each partition how many copies can be used; a copy on its way rests on the old node and the new one. */
function copiesOf(partitions, ring, usable) {
  const moving = new Map((ring?.change?.moving ?? []).map((one) => [`${one.partition} ${one.from}`, one.to]));
  return partitions.partitions.map((one) => {
    const rests = one.replicas.map((name) => [name, moving.get(`${one.partition} ${name}`)].filter(Boolean));
    return rests.filter((names) => names.every((name) => usable.has(name)));
  });
}

/** How many partitions the loss of some nodes would bring below a quorum. */
function stoppedBy(copies, quorum, lost) {
  const left = (one) => one.filter((names) => !names.some((name) => lost.has(name))).length;
  return copies.filter((one) => one.length >= quorum && left(one) < quorum).length;
}

/** The verdict: { tone, word, sentence, next, advice }. `why` says why nobody answered. */
export function judge(nodes, ring, partitions, why) {
  if (!nodes.length) {
    return verdict("bad", "No answer", why ? `No node answers: ${why}.` : "No node answers.", "", [
      ["Start the nodes, which keeps their data", "kvctl cluster up"],
      ["See what they said last", "kvctl logs"],
    ]);
  }
  const troubles = nodes.map(troubleOf).filter(Boolean);
  const total = partitions?.partitions.length ?? 0;
  if (total === 0) {
    const none = ["No ring was formed yet", ...troubles];
    return verdict("bad", "Unavailable", sentence(none), "", [["Form the ring", "kvctl cluster up"]]);
  }
  const usable = new Set(nodes.filter((node) => node.usable).map((node) => node.name));
  const copies = copiesOf(partitions, ring, usable);
  const without = copies.filter((one) => one.length < partitions.quorum).length;
  const next = nextFailure(nodes, copies, partitions.quorum, total);
  const advice = adviceFor(nodes, ring, without);
  if (without > 0) {
    troubles.push(`${without} of ${total} partitions have no quorum: their keys cannot be read or written`);
    return verdict("bad", "Unavailable", sentence(troubles), "", advice);
  }
  if (troubles.length)
    return verdict("warn", "Degraded", `${sentence(troubles)} Reads and writes go on.`, next, advice);
  const all = partitions.replicas === 1 ? "its only copy" : `all ${partitions.replicas} copies`;
  const nodesAnswer = nodes.length === 1 ? "The node answers" : `All ${nodes.length} nodes answer`;
  return verdict("good", "Healthy", `${nodesAnswer}, every key has ${all}.`, next, advice);
}

const verdict = (tone, word, text, next, advice) => ({ tone, word, sentence: text, next, advice });

function nextFailure(nodes, copies, quorum, total) {
  const worst = (groups) => {
    const stops = groups.map(([name, names]) => [name, stoppedBy(copies, quorum, new Set(names))]);
    return stops.reduce((most, one) => (one[1] > most[1] ? one : most), ["", 0]);
  };
  const part = (number) => (number === total ? `all ${total} partitions` : `${number} of ${total} partitions`);
  const [node, byNode] = worst(nodes.filter((one) => one.usable).map((one) => [one.name, [one.name]]));
  if (byNode === total) return `One more failure would stop ${part(total)}.`;
  if (byNode) return `One more failure may stop keys: that of ${node} would stop ${part(byNode)}.`;
  const zones = [...new Set(nodes.map((one) => one.zone))];
  const named = zones.map((zone) => [zone, nodes.filter((one) => one.zone === zone).map((one) => one.name)]);
  const [zone, byZone] = worst(named);
  if (byZone) return `Any one node may fail. The loss of zone ${zone} would stop ${part(byZone)}.`;
  return zones.length > 1 ? "Any one node, or a whole zone, may fail: nothing would stop." : "Any one node may fail.";
}

function adviceFor(nodes, ring, without) {
  const advice = [];
  const gone = nodes.filter((node) => ["dead", "silent", "left"].includes(node.state));
  if (gone.length) {
    advice.push([`Bring back ${list(gone.map((node) => node.name))}`, "kvctl cluster up"]);
    advice.push(["See what was said last", "kvctl logs"]);
  } else if (without || nodes.some((node) => ["suspect", "not ready"].includes(node.state))) {
    advice.push(["Find the cause", "kvctl doctor"]);
  }
  if (nodes.some((node) => node.wrongClock)) advice.push(["Correct the clock; see which", "kvctl doctor"]);
  if (ring?.change?.held) advice.push(["Moving was broken off; see how far it is", "kvctl ring show"]);
  if (nodes.some((node) => endsSoon(node))) advice.push(["Renew the certificates", "kvctl certs renew"]);
  return advice;
}

/** Whole days until a node's certificate ends; undefined if it is not known. */
export function certificateDays(node, now = Date.now()) {
  return node.certificateEnd === undefined ? undefined : Math.floor((node.certificateEnd - now / 1000) / DAY);
}

export const endsSoon = (node) => (certificateDays(node) ?? Infinity) < CERTIFICATE_DAYS;

/** What goes on by itself and needs nobody. */
export function underway(nodes, ring) {
  const going = [];
  const change = ring?.change;
  if (change?.moving.length)
    going.push(`${count(change.moving.length, "copy", "copies")} of partitions on the way to another node`);
  if (change?.rebuilding.length) going.push(`${list(change.rebuilding)} gets its data back from the others`);
  const waiting = nodes.reduce((sum, node) => sum + node.hints, 0);
  if (waiting) going.push(`${count(waiting, "write")} kept for replicas that missed them`);
  return going.join("; ");
}

/** What each replica of a key holds, beside the newest that any of them holds: [node, zone, held, milliseconds, tone]. */
export function heldOf(document) {
  const stampOf = (etag) => BigInt(`0x${/^"?([0-9a-f]+)/.exec(etag)?.[1] ?? 0}`);
  const stamps = document.replicas.filter((one) => one.etag).map((one) => stampOf(one.etag));
  const newest = stamps.reduce((most, one) => (one > most ? one : most), 0n);
  return document.replicas.map((one) => {
    const took = one.latency_micros === undefined ? "" : `${(one.latency_micros / 1000).toFixed(1)} ms`;
    const said = (held, tone) => [one.node, one.zone, held, took, tone];
    if (!one.answered) return said("did not answer", "bad");
    if (!one.etag) return said("nothing", newest ? "warn" : "good");
    if (stampOf(one.etag) < newest) return said("an older version", "warn");
    return said(one.tombstone ? "that it was deleted" : "the newest value", "good");
  });
}

/** What happened between two looks, oldest first: [tone, text]. */
export function changes(before, after) {
  const events = [];
  const known = new Map(before.map((node) => [node.name, node]));
  for (const node of after) {
    const old = known.get(node.name);
    known.delete(node.name);
    if (!old) {
      events.push(["good", `${node.name} joined`]);
    } else if (old.state !== node.state) {
      const back = node.state === "alive";
      events.push([
        node.usable ? "good" : "bad",
        back ? `${node.name} is back` : (troubleOf(node) ?? `${node.name} is ${node.state}`),
      ]);
    }
    if (old?.started && node.started && old.started !== node.started) {
      const release = old.version === node.version ? "" : `, now release ${node.version}`;
      events.push(["good", `${node.name} was restarted${release}`]);
    }
  }
  for (const name of known.keys()) events.push(["warn", `${name} is no longer a member`]);
  return events;
}

const KEY_OPERATIONS = new Set(["get", "put", "delete", "list", "batch"]);
const READS = new Set(["get", "list"]);

/** One figure without labels out of OpenMetrics text. */
export function figure(metrics, name) {
  const line = metrics.split("\n").find((one) => one.startsWith(`${name} `));
  return line ? Number(line.slice(name.length + 1)) : undefined;
}

/** Requests for keys since the node's start: { reads, writes, failed, buckets: Map of bound to count }. */
export function requestsOf(metrics) {
  const sums = { reads: 0, writes: 0, failed: 0, buckets: new Map() };
  for (const line of metrics.split("\n")) {
    const parts = /^kvnode_http_(requests_total|request_duration_seconds_bucket)\{(.*)\} (\S+)/.exec(line);
    if (!parts) continue;
    const [, name, labels, value] = parts;
    const label = (wanted) => new RegExp(`(?:^|,)${wanted}="([^"]*)"`).exec(labels)?.[1];
    if (!KEY_OPERATIONS.has(label("op"))) continue;
    if (name === "requests_total") {
      sums[READS.has(label("op")) ? "reads" : "writes"] += Number(value);
      if (label("code").startsWith("5")) sums.failed += Number(value);
    } else {
      const bound = label("le") === "+Inf" ? Infinity : Number(label("le"));
      sums.buckets.set(bound, (sums.buckets.get(bound) ?? 0) + Number(value));
    }
  }
  return sums;
}

/** What was added between two sums of one node; undefined if it was started anew in between. */
export function difference(before, after) {
  if (!before || after.reads < before.reads || after.writes < before.writes) return undefined;
  const buckets = new Map([...after.buckets].map(([bound, sum]) => [bound, sum - (before.buckets.get(bound) ?? 0)]));
  const less = (name) => after[name] - before[name];
  return { reads: less("reads"), writes: less("writes"), failed: less("failed"), buckets };
}

/** The sum over nodes. */
export function together(differences) {
  const sum = { reads: 0, writes: 0, failed: 0, buckets: new Map() };
  for (const one of differences) {
    for (const name of ["reads", "writes", "failed"]) sum[name] += one[name];
    for (const [bound, number] of one.buckets) sum.buckets.set(bound, (sum.buckets.get(bound) ?? 0) + number);
  }
  return sum;
}

/**
 * The last hour in steps: [{ ago, seconds, sums }], oldest first, from what nodes remember (`GET /v1/load`). Their clocks
 * may differ, so each step counts from its node's own now.
 */
export function lastHour(loads, step = 10) {
  const steps = new Map();
  for (const { now_micros: now, bounds_micros: bounds, points } of loads) {
    const sums = points.map(({ reads, writes, failed, took }) => {
      let all = 0;
      const buckets = new Map(took.map((number, at) => [(bounds[at] ?? Infinity) / 1e6, (all += number)]));
      return { reads, writes, failed, buckets };
    });
    for (const [at, point] of points.entries()) {
      const more = at > 0 && difference(sums[at - 1], sums[at]);
      const number = Math.round((now - point.at_micros) / 1e6 / step);
      if (more) steps.set(number, [...(steps.get(number) ?? []), more]);
    }
  }
  const sorted = [...steps].sort(([left], [right]) => right - left);
  return sorted.map(([number, all]) => ({ ago: number * step, seconds: step, sums: together(all) }));
}

/** Seconds within which a share of the requests was answered, drawn between the bounds; undefined without requests. */
export function quantile(buckets, share) {
  const sorted = [...buckets].sort(([left], [right]) => left - right);
  const all = sorted.at(-1)?.[1] ?? 0;
  if (!all) return undefined;
  let [from, below] = [0, 0];
  for (const [bound, number] of sorted) {
    if (number >= all * share) {
      return bound === Infinity ? from : from + ((bound - from) * (all * share - below)) / (number - below || 1);
    }
    [from, below] = [bound, number];
  }
  return from;
}

/** Names, or how many they are if a line would be full of them. */
export const briefly = (names) => (names.length > 2 ? `${names.length} nodes` : list(names));

/** `a, b and c`. */
export function list(names) {
  return names.length < 2 ? (names[0] ?? "") : `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

export const count = (number, noun, nouns = `${noun}s`) => `${number} ${number === 1 ? noun : nouns}`;

/** Names of nodes stay as they are, also at the beginning. */
const sentence = (parts) => `${parts.join("; ")}.`;
