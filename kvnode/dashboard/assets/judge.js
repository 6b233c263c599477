// Turns documents of the API into plain values for the dashboard. It knows neither the DOM nor the network.
//
// The verdict, the conditions and the advice are the cluster's own (`GET /v1/health`); nothing is decided here. A "look"
// is one node's { cluster, metrics }, from which its rates come.

const DAY = 24 * 60 * 60;
const CERTIFICATE_DAYS = 30;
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

/** The headline: { tone, word, sentence, next, advice }. Without a health document, `why` says why nobody answered. */
export function verdictOf(health, why) {
  if (!health) {
    const advice = [
      ["Start the nodes (their data is kept)", "kvctl cluster up"],
      ["Read their logs", "kvctl logs"],
    ];
    return { tone: "bad", word: "No response", sentence: `${capital(why ?? "no node responds")}.`, next: "", advice };
  }
  const [tone, word] = VERDICTS[health.verdict] ?? ["unknown", health.verdict];
  const next = health.next_failure.summary;
  const sentence = `${health.summary.replace(next && `; ${next}`, "")}.`;
  const advice = nodesOf(health).some((node) => endsSoon(node)) ? [["Renew the certificates", "kvctl certs renew"]] : [];
  return { tone, word, sentence, next: next && `${capital(next)}.`, advice };
}

/** The conditions and an overdue backup, each with its tone and the seconds it has lasted by the cluster's clock. */
export function conditionsOf(health) {
  const conditions = health.conditions.map(({ severity, summary, cause, since, advice }) => ({
    tone: severity === "warning" ? "warn" : "unknown",
    summary,
    cause,
    seconds: Math.max(0, Math.floor((new Date(health.at) - new Date(since)) / 1000)),
    action: capital(advice.action),
    commands: advice.commands,
  }));
  return [...conditions, ...overdueBackup(health)];
}

/** Chooses the newest record as `HealthDocument::last_backup` does, which ignores those from a clock that is ahead. */
function overdueBackup(health) {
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
  return [{ tone: "warn", summary: "the backup is overdue", cause, seconds, action, commands: ["kvctl backup DIRECTORY"] }];
}

const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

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

/** Operations on keys since the node's start: { reads, writes, failed, buckets: Map of bound to count }. */
export function requestsOf(metrics) {
  const sums = { reads: 0, writes: 0, failed: 0, buckets: new Map() };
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

export const count = (number, noun, nouns = `${noun}s`) => `${number} ${number === 1 ? noun : nouns}`;
