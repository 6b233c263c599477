// Turns documents of the API into plain values for the dashboard. It knows neither the DOM nor the network.
//
// The verdict, the conditions and the advice are the cluster's own (`GET /v1/health`); nothing is decided here. A "look"
// is one node's { cluster, metrics }, from which its rates come.

const DAY = 24 * 60 * 60;
const CERTIFICATE_DAYS = 30;
/** A response that is older than this, by the browser's clock, is no longer shown as live. */
const LIVE_SECONDS = 15;
const VERDICTS = {
  healthy: ["good", "Healthy"],
  degraded: ["warn", "Degraded"],
  unavailable: ["bad", "Unavailable"],
};

/** The nodes of a health document, for their cards. */
export function nodesOf(health) {
  return health.nodes.map(({ name, zone, api, version, status, in_ring: inRing, leaving, reachable, hints, report }) => {
    const warned = health.conditions.some((one) => one.node === name && one.severity === "warning");
    return {
      name,
      zone,
      api,
      version,
      inRing,
      leaving,
      hints,
      state: status,
      tone: !reachable && inRing ? "bad" : warned ? "warn" : "good",
      usable: reachable && !report?.starting,
      pending: report?.transfer?.rebuild ? report.transfer.pending : [],
      uptime: report?.uptime_seconds,
      bytes: report?.store_bytes,
      keys: report?.keys,
      free: report?.disk?.free_bytes,
      diskFull: report?.disk_full,
      engine: report?.engine,
      certificateEnd: report?.certificate_end_seconds,
    };
  });
}

/**
 * Whether the dashboard is "loading", "live", "stale" or "signed-out". `reply` is the result of the latest look, with `trouble`
 * if that failed, and `ageSeconds` is its age.
 */
export function stateOf(reply, ageSeconds) {
  if (!reply) return "loading";
  if (reply.refusal || [401, 403].includes(reply.trouble?.status)) return "signed-out";
  return reply.health && ageSeconds < LIVE_SECONDS ? "live" : "stale";
}

/** The headline: { tone, word, sentence, next, advice }. `ways` is the advice if the dashboard's server is gone. */
export function verdictOf(state, reply, ways) {
  const headline = (tone, word, sentence, advice = []) => ({ tone, word, sentence: `${capital(sentence)}.`, next: "", advice });
  const advice = (reply?.advice ?? []).map(stepOf);
  if (state === "loading") return headline("unknown", "Loading", "waiting for the nodes to respond");
  if (reply.refusal) return headline("bad", "Token refused", `the cluster refuses the token of this dashboard: ${reply.refusal}`, advice);
  if (reply.trouble?.isSessionLost) {
    const sentence = "the dashboard was restarted, so this page is no longer signed in";
    return headline("unknown", "Not signed in", sentence, [["Open the new link that kvctl dashboard has printed"]]);
  }
  if (state === "signed-out") return headline("unknown", "Not signed in", "enter a token to see the cluster");
  if (reply.limited || reply.trouble?.status === 429) {
    const sentence = "the token of this page is over its rate limit, so the cluster's health is unknown";
    return headline("unknown", "Rate limited", sentence, [["Use a token with a higher rate limit, or with none"]]);
  }
  if (reply.trouble) return { ...headline("unknown", "Disconnected", reply.trouble.message, ways), next: "The cluster's health is unknown." };
  if (reply.ended === "stopped") return headline("warn", "Stopped", "every node is stopped", advice);
  if (reply.ended === "deleted") return headline("unknown", "Deleted", "the cluster was deleted, together with its data");
  if (!reply.health) return headline("bad", "No response", reply.error, advice);
  if (state === "stale") return headline("unknown", "Updating", "waiting for the nodes to respond");

  const { verdict, summary, next_failure: { summary: next } } = reply.health;
  const [tone, word] = VERDICTS[verdict] ?? ["unknown", verdict];
  const work = reply.work?.unfinished?.length ? ", with unfinished work" : "";
  return { tone, word: word + work, sentence: `${summary.replace(next && `; ${next}`, "")}.`, next: next && `${capital(next)}.`, advice };
}

/** Splits kvctl's "to do this: kvctl command" into [what, command]. */
function stepOf(text) {
  const [, what, command] = /^(.*?): (kvctl .*)$/.exec(text) ?? [text, text];
  return [capital(what), command];
}

/** The work that kvctl has begun and not finished: [{ summary, steps, done, total }], the numbers only for a roll. */
export function workOf(work) {
  const { done, left } = work?.unfinished_roll ?? {};
  return (work?.unfinished ?? []).map(({ kind, summary, advice }) => ({
    summary: capital(summary),
    steps: advice.split("; ").map(stepOf),
    ...(kind === "roll" && left?.length ? { done: done.length, total: done.length + left.length } : {}),
  }));
}

/** One bar for each rebuild, and one for the whole ring change: [{ name, noun, done, total, remaining, stalled }]. */
export function transfersOf(health, ring, history = []) {
  const rebuilds = health.transfers.filter((one) => one.rebuild).map(({ node, done, total, remaining_seconds: remaining, stalled }) => {
    return { name: `Rebuild of ${node}`, noun: "partition", done, total, remaining, stalled };
  });
  const moves = health.transfers.filter((one) => !one.rebuild);
  const moving = ring?.change?.moving.length;
  if (!moving) return rebuilds;

  // A change moves replicas in rounds. The history has the size of each, and how many replicas follow it.
  const before = history.findLastIndex(({ text }) => /ring change complete|rebalance aborted/.test(text));
  const rounds = history.slice(before + 1).map(({ text }) => /(\d+) partitions begin to move(?:, and (\d+) follow)?/.exec(text)).filter(Boolean);
  const begun = Math.max(moving, rounds.reduce((sum, round) => sum + Number(round[1]), 0));
  const later = Number(rounds.at(-1)?.[2] ?? 0);
  const done = begun - moving + moves.reduce((sum, one) => sum + (one.done ?? 0), 0);
  const estimates = moves.map((one) => one.remaining_seconds);
  const remaining = later || !moves.length || estimates.includes(undefined) ? undefined : Math.max(...estimates);
  return [...rebuilds, { name: "Ring change", noun: "replica", done, total: begun + later, remaining, stalled: moves.some((one) => one.stalled) }];
}

/** The conditions and an overdue backup, each with its tone and the seconds it has lasted by the cluster's clock. */
export function conditionsOf(health, command) {
  const conditions = health.conditions.map(({ severity, summary, cause, since, advice }) => ({
    tone: severity === "warning" ? "warn" : "unknown",
    summary,
    cause,
    seconds: Math.max(0, Math.floor((new Date(health.at) - new Date(since)) / 1000)),
    action: capital(advice.action),
    commands: advice.commands,
  }));
  return [...conditions, ...overdueBackup(health, command)];
}

/** Chooses the newest record as `HealthDocument::last_backup` does, which ignores those from a clock that is ahead. */
function overdueBackup(health, command) {
  const now = new Date(health.at) / 1000;
  const records = health.nodes.flatMap(({ report }) => report?.backup ?? []);
  const plausible = records.filter((one) => one.started_micros / 1e6 <= now + 60);
  const [newest] = plausible.sort((left, right) => right.started_micros - left.started_micros);
  if (!newest) return [];
  const started = Math.floor(newest.started_micros / 1e6);
  const seconds = Math.floor(now - started - newest.max_age_seconds);
  if (seconds < 0) return [];
  const cause = `the last complete backup started at ${new Date(started * 1000).toISOString().replace(".000", "")}`;
  const action = "Check the backup timer, and take a backup now";
  return [{ tone: "warn", summary: "the backup is overdue", cause, seconds, action, commands: [command("kvctl backup DIRECTORY")] }];
}

export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** Whole days until a node's certificate ends; undefined if it is not known. */
export function certificateDays(node, now = Date.now()) {
  return node.certificateEnd === undefined ? undefined : Math.floor((node.certificateEnd - now / 1000) / DAY);
}

export const endsSoon = (node) => (certificateDays(node) ?? Infinity) < CERTIFICATE_DAYS;

/** Hinted writes that wait to be delivered, in words. */
export function underway(nodes) {
  const waiting = nodes.reduce((sum, node) => sum + node.hints, 0);
  return waiting ? `${count(waiting, "hinted write")} waiting for delivery` : "";
}

/** What each replica of a key holds, beside the newest that any of them holds: [node, zone, held, milliseconds, tone]. */
export function heldOf(document) {
  const stampOf = (etag) => BigInt(`0x${/^"?([0-9a-f]+)/.exec(etag)?.[1] ?? 0}`);
  const stamps = document.replicas.filter((one) => one.etag).map((one) => stampOf(one.etag));
  const newest = stamps.reduce((most, one) => (one > most ? one : most), 0n);
  return document.replicas.map((one) => {
    const took = one.latency_micros === undefined ? "" : `${(one.latency_micros / 1000).toFixed(1)} ms`;
    const said = (held, tone) => [one.node, one.zone, held, took, tone];
    if (!one.answered) return said("no response", "bad");
    if (!one.etag) return said("nothing", newest ? "warn" : "good");
    if (stampOf(one.etag) < newest) return said("an older version", "warn");
    if (one.expired) return said("an expired value", "unknown");
    return said(one.tombstone ? "a tombstone" : "the newest value", "good");
  });
}

/** The cluster's events and the ring's epochs as one list, newest first: [{ at, tone, text }]. */
export function eventsOf(health, history) {
  // Each list is in order already, but its times may tie or come from different clocks, so they never step back.
  const ordered = (events, slack) => {
    let key = -Infinity;
    return events.map((one) => ({ ...one, key: (key = Math.max(key, one.at.getTime() + slack)) }));
  };
  const epochs = history.map(({ epoch, at, text }) => ({ at: new Date(at), tone: "good", text: `epoch ${epoch}: ${text}` }));
  const changes = health.events.map(({ at, severity, text }) => ({
    at: new Date(at),
    tone: severity === "warning" ? "bad" : "good",
    text,
  }));
  // A node forgets its events when it restarts, so the starts that it did not see come from the reports.
  const starts = (health.nodes ?? []).flatMap(({ name, version, report }) => {
    const at = new Date(report?.started);
    const seen = changes.some((one) => one.text.startsWith(`${name} was restarted`));
    if (seen || Number.isNaN(at.getTime())) return [];
    return [{ at, key: at.getTime(), tone: "good", text: `${name} was started with release ${version}` }];
  });
  // Epochs have whole seconds; within one, an epoch usually follows from the events.
  const all = [...starts, ...ordered(changes, 0), ...ordered(epochs, 999)];
  return all.sort((left, right) => left.key - right.key).reverse();
}

const KEY_OPERATIONS = new Set(["get", "put", "delete", "list", "batch"]);
const READS = new Set(["get", "list"]);
const REFUSALS = new Set(["401", "403", "429"]);
const COUNTERS = ["reads", "writes", "failed", "refused"];

/** Operations on keys since the node's start: { reads, writes, failed, refused, buckets: Map of bound to count }. */
export function requestsOf(metrics) {
  const sums = together([]);
  const batched = [...metrics.matchAll(/^kvnode_batch_operations_total\{kind="(\w+)",outcome="(\w+)"\} (\S+)/gm)];
  for (const [, kind, outcome, value] of batched) {
    sums[kind === "read" ? "reads" : "writes"] += Number(value);
    if (outcome === "failed") sums.failed += Number(value);
  }
  for (const line of metrics.split("\n")) {
    const parts = /^kvnode_http_(requests_total|request_duration_seconds_bucket)\{(.*)\} (\S+)/.exec(line);
    if (!parts) continue;
    const [, name, labels, value] = parts;
    const label = (wanted) => new RegExp(`(?:^|,)${wanted}="([^"]*)"`).exec(labels)?.[1];
    if (!KEY_OPERATIONS.has(label("op"))) continue;
    if (name === "requests_total") {
      if (batched.length && label("op") === "batch" && label("code") === "200") continue;
      sums[REFUSALS.has(label("code")) ? "refused" : READS.has(label("op")) ? "reads" : "writes"] += Number(value);
      if (label("code").startsWith("5")) sums.failed += Number(value);
    } else {
      const bound = label("le") === "+Inf" ? Infinity : Number(label("le"));
      sums.buckets.set(bound, (sums.buckets.get(bound) ?? 0) + Number(value));
    }
  }
  return sums;
}

/** What was added between two sums of one process. */
export const difference = (before, after) => together([after, before], [1, -1]);

/** The sum over nodes, or over any sums with these weights. */
export function together(parts, weights = []) {
  const sum = { reads: 0, writes: 0, failed: 0, refused: 0, buckets: new Map() };
  for (const [index, one] of parts.entries()) {
    const weight = weights[index] ?? 1;
    for (const name of COUNTERS) sum[name] += weight * one[name];
    for (const [bound, number] of one.buckets) sum.buckets.set(bound, (sum.buckets.get(bound) ?? 0) + weight * number);
  }
  return sum;
}

/**
 * The requests between two samples, which map each node's name to { started, sums }: { byNode, isComplete }. A node that
 * has just started or stopped has served requests that neither sample has. So has one of `serving` that is not in them.
 */
export function between(before, after, serving) {
  const same = [...after].filter(([node, { started }]) => before.get(node)?.started === started);
  const byNode = new Map(same.map(([node, { sums }]) => [node, difference(before.get(node).sums, sums)]));
  return { byNode, isComplete: [...before.keys(), ...after.keys(), ...serving].every((node) => byNode.has(node)) };
}

/**
 * The last hour in steps: [{ ago, seconds, sums, isComplete }], oldest first, from what nodes remember (`GET /v1/load`).
 * Their clocks may differ, so each step counts from its node's own now. A step is complete if all `nodes` remember it, and
 * it is within the `completeSeconds` since a node last left the ring.
 */
export function lastHour(loads, nodes, completeSeconds = Infinity, step = 10) {
  const steps = [];
  for (let ago = 3600 - step; ago >= 0; ago -= step) {
    const pairs = loads.map((load) => [sumsAt(load, ago + step), sumsAt(load, ago)]).filter((pair) => pair.every(Boolean));
    if (!pairs.length) continue;
    const sums = together(pairs.map(([before, after]) => difference(before, after)));
    steps.push({ ago, seconds: step, sums, isComplete: pairs.length >= nodes && ago + step <= completeSeconds });
  }
  return steps;
}

/** A node's sums some seconds ago, drawn between its samples; undefined outside of them. */
function sumsAt({ now_micros: now, bounds_micros: bounds, points }, ago) {
  const at = now - ago * 1e6;
  const next = points.findIndex((point) => point.at_micros >= at);
  const [from, to] = [points[points[next]?.at_micros === at ? next : next - 1], points[next]];
  if (!from) return undefined;
  const sumsOf = ({ reads, writes, failed, refused = 0, took }) => {
    let all = 0;
    const buckets = new Map(took.map((number, index) => [(bounds[index] ?? Infinity) / 1e6, (all += number)]));
    return { reads, writes, failed, refused, buckets };
  };
  const share = (at - from.at_micros) / (to.at_micros - from.at_micros || 1);
  return together([sumsOf(from), difference(sumsOf(from), sumsOf(to))], [1, share]);
}

/** The seconds since a node last left the ring, by the cluster's clock. Its requests are in no other node's history. */
export function secondsSinceRemoval(health, history) {
  const removal = history.findLast(({ text }) => /(^|; )removed /.test(text));
  return removal ? (new Date(health.at) - new Date(removal.at)) / 1000 : Infinity;
}

/** Seconds within which a share of the requests was answered, drawn between the bounds; undefined without requests. */
export function quantile(buckets, share) {
  const sorted = [...buckets].sort(([left], [right]) => left - right);
  const all = sorted.at(-1)?.[1] ?? 0;
  if (all < 0.5) return undefined;
  let [from, below] = [0, 0];
  for (const [bound, number] of sorted) {
    if (number >= all * share) {
      return bound === Infinity ? from : from + ((bound - from) * (all * share - below)) / (number - below || 1);
    }
    [from, below] = [bound, number];
  }
  return from;
}

export const count = (number, noun, nouns = `${noun}s`) => `${number} ${number === 1 ? noun : nouns}`;
