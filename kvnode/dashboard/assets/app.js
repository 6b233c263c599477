// The page's clock: looks at the cluster every two seconds, remembers the last hour, and has it drawn.
//
// `turn` only changes `seen`. `draw` derives one state from that, and everything that is shown from that state.

import { Refused, byKvctl, explain, hasToken, keepToken, loads as askLoads, look, ring as askRing } from "./ask.js";
import {
  byId,
  clock,
  drawChart,
  drawConditions,
  drawEvents,
  drawKey,
  drawNodes,
  drawRing,
  drawVerdict,
  drawWork,
  duration,
  fill,
  make,
  moment,
  perSecond,
  write,
} from "./draw.js";
import {
  between,
  capital,
  conditionsOf,
  eventsOf,
  heldOf,
  lastHour,
  nodesOf,
  quantile,
  requestsOf,
  secondsSinceRemoval,
  stateOf,
  together,
  transfersOf,
  underway,
  verdictOf,
  workOf,
} from "./judge.js";

const EVERY_MS = 2000;
/** Nobody looks at a hidden page, but its title and its charts stay current. */
const HIDDEN_MS = 10_000;
/** How much time the charts show: as much as is known. */
const SPANS = [60, 120, 300, 600, 1800, 3600];
/** Looks that are further apart, as after a laptop's sleep, give no point. Browsers wake a hidden page once a minute. */
const LONGEST_STEP_SECONDS = 90;
/** Latencies are those of as many looks together: a single one may see too few requests. */
const LOOKS_TOGETHER = 5;

/** `reply` is the result of the latest look, and `cluster` the last that was known of the cluster. */
const seen = { reply: undefined, repliedAt: 0, cluster: undefined, name: undefined, commands: {}, lookup: undefined };
let timer;
let turns = 0;

/** The wall clock, because `performance.now` stands still while a laptop sleeps. */
const seconds = () => Date.now() / 1000;
const command = (text) => seen.commands[text] ?? text;

async function turn() {
  clearTimeout(timer);
  const own = (turns += 1);
  let reply, cluster, at;
  try {
    reply = await look();
    at = seconds();
    if (reply.health) cluster = await see(reply, at);
  } catch (trouble) {
    [reply, at] = [{ trouble }, seconds()];
  }
  // A later turn has begun meanwhile, perhaps with another token.
  if (own !== turns) return;

  const state = stateOf(reply, 0);
  const kept = state === "stale" && reply.ended !== "deleted" && seen.cluster ? { ...seen.cluster, sample: undefined, recent: [] } : undefined;
  Object.assign(seen, { reply, repliedAt: at, cluster: cluster ?? kept });
  seen.name = reply.name ?? (byKvctl || state !== "signed-out" ? seen.name : undefined);
  seen.commands = reply.commands ?? seen.commands;
  if (state !== "live" || seen.lookup?.id !== cluster.id) seen.lookup = undefined;

  // Without a token that is good, asking a node again would change nothing. kvctl reads its own token again.
  if (byKvctl || state !== "signed-out") timer = setTimeout(turn, document.hidden ? HIDDEN_MS : EVERY_MS);
  draw();
}

/** Returns what is known of the cluster after this reply. */
async function see({ health, looks }, at) {
  // A node knows its own requests only, and another one takes its place if it fails behind a load balancer.
  const id = `${looks[0].cluster.cluster} ${byKvctl ? "" : health.observer}`;
  const before = seen.cluster?.id === id ? seen.cluster : { recent: [] };

  const isCurrent = before.placement?.ring.epoch === health.epoch;
  const placement = isCurrent ? before.placement : health.epoch ? await askRing() : undefined;
  const points = before.points ?? (await pastPoints(health, placement?.history ?? [], at));
  return { id, at, health, placement, ...measure({ ...before, points }, looks, health, at) };
}

async function pastPoints(health, history, now) {
  const loads = await askLoads();
  const steps = byKvctl ? lastHour(loads, health.nodes.length, secondsSinceRemoval(health, history)) : lastHour(loads, 1);
  return steps.map(({ ago, seconds, sums, isComplete }) => pointOf(now - ago - seconds, now - ago, isComplete, sums, sums.buckets));
}

/** Takes a sample of the nodes' counters. With the one before, it gives each node's rate and a point of the charts. */
function measure({ at: from, sample: before, recent, points }, looks, health, now) {
  const counted = looks.filter((one) => one.metrics);
  const sample = new Map(counted.map(({ cluster: { this_node: node }, metrics }) => [node.name, { started: node.started, sums: requestsOf(metrics) }]));
  const isNext = before && now > from && now - from < LONGEST_STEP_SECONDS;
  const serving = byKvctl ? health.nodes.filter((node) => node.report).map((node) => node.name) : [];
  const { byNode, isComplete } = between(isNext ? before : new Map(), sample, serving);

  const rates = new Map([...byNode].map(([node, { reads, writes }]) => [node, (reads + writes) / (now - from)]));
  const kept = points.filter(({ to }) => to <= now && now - to < SPANS.at(-1));
  if (!byNode.size) return { sample, rates, recent: [], points: kept };
  const all = together([...byNode.values()]);
  const latest = [...recent, all].slice(-LOOKS_TOGETHER);
  return { sample, rates, recent: latest, points: [...kept, pointOf(from, now, isComplete, all, together(latest).buckets)] };
}

/** What the charts show of the requests between two times; the latencies are those of these buckets. */
function pointOf(from, to, isComplete, sums, buckets) {
  const [middle, slow] = [0.5, 0.99].map((share) => quantile(buckets, share)).map((value) => value && value * 1000);
  const [reads, writes, failed, refused] = [sums.reads, sums.writes, sums.failed, sums.refused].map((sum) => sum / (to - from));
  return { from, to, isComplete, reads, writes, failed, refused, middle, slow };
}

function draw() {
  const now = seconds();
  const { reply, cluster } = seen;
  const state = stateOf(reply, now - seen.repliedAt);
  const live = state === "live" ? cluster : undefined;
  document.body.dataset.state = state;
  document.body.classList.toggle("empty", !cluster);

  const verdict = verdictOf(state, reply, waysBack(cluster?.health));
  const nodes = cluster ? nodesOf(cluster.health) : [];
  document.title = `${verdict.word} – ${seen.name ?? "kvstore"}`;
  write(byId("cluster"), seen.name ?? "kvstore");
  drawVerdict(verdict, live ? underway(nodes) : "");
  drawSession(state);
  drawWhereToRun(verdict, live);

  // Advice and progress are shown only while they are known to hold.
  const { ring, partitions, history = [] } = cluster?.placement ?? {};
  drawWork(workOf(reply?.work));
  drawConditions(live ? conditionsOf(live.health, command) : [], live ? transfersOf(live.health, ring, history) : []);
  drawNodes(nodes, live?.rates ?? new Map(), Boolean(live));
  drawCharts(cluster, live?.at, now);
  drawRing(nodes, ring, partitions, cluster?.health.availability.usable_replicas, Boolean(live));
  drawEvents(cluster ? eventsOf(cluster.health, history) : []);
  drawLookup(live && seen.lookup);
}

/** The age of the data, and the means to sign in and out. */
function drawSession(state) {
  const last = seen.cluster && moment(new Date(seen.cluster.at * 1000));
  const freshness = {
    loading: "loading",
    live: `as of ${clock(new Date(seen.repliedAt * 1000))}`,
    stale: last ? `last response at ${last}` : "no response yet",
    "signed-out": "signed out",
  };
  write(byId("freshness"), freshness[state]);
  byId("old").hidden = state !== "stale" || !last;
  write(byId("old"), byId("old").hidden ? "" : `Everything below is old. It is from the last response, at ${last}.`);

  byId("sign-in").hidden = byKvctl || state !== "signed-out";
  byId("sign-out").hidden = !hasToken();
  write(byId("sign-out"), state === "signed-out" ? "Forget the token" : "Sign out");
  const reason = state === "signed-out" && hasToken() && seen.reply.trouble?.message;
  write(byId("sign-in-trouble"), reason ? `${capital(reason)}.` : "");
}

/** A node does not know kvctl's contexts, so its commands act on whichever cluster is current where they are pasted. */
function drawWhereToRun({ advice }, live) {
  const hasCommand = advice.some(([, how]) => typeof how === "string") || (live && conditionsOf(live.health, command).some((one) => one.commands.length));
  const text = `Run the commands on this page on a machine that manages ${seen.name ?? "this cluster"}, with its context selected. To check that, run kvctl context list.`;
  write(byId("where"), !byKvctl && hasCommand ? text : "");
}

/** The advice if the server of this page is gone: [what, command or link]. */
function waysBack(health) {
  const others = byKvctl || !health ? [] : health.nodes.filter((node) => node.reachable && node.name !== health.observer);
  return [
    ...others.slice(0, 2).map(({ name, api }) => [`Open the page of ${name}`, new URL(`${location.protocol}//${api}/ui/`)]),
    [byKvctl ? "Get a new link" : "Open the dashboard through kvctl", command("kvctl dashboard")],
    ["Check from a terminal", command("kvctl cluster status")],
  ];
}

/** `liveAt` is the time of the latest sample, if the dashboard is live. */
function drawCharts(cluster, liveAt, now) {
  const points = cluster?.points ?? [];
  const span = SPANS.find((span) => span >= now - (points[0]?.from ?? now)) ?? SPANS.at(-1);
  const chart = { points, now, span, latest: points.findLast(({ to }) => to === liveAt) };
  const of = byKvctl || !cluster ? "" : ` of ${cluster.health.observer}`;
  const rates = [["reads", "one", "reads"], ["writes", "two", "writes"], ["failed", "three", "failed"], ["refused", "four", "refused"]];
  drawChart(byId("rates"), `Rate${of}`, perSecond, rates, chart);
  drawChart(byId("latencies"), `Latency${of}`, duration, [["p50", "one", "middle"], ["p99", "two", "slow"]], chart);
}

function drawLookup(lookup) {
  if (lookup?.found) return drawKey(lookup.key, lookup.found.partition, heldOf(lookup.found), new Date(lookup.at));
  fill(byId("key-answer"), [make("p", { class: "quiet" }, lookup?.trouble ?? "Shows the key's replicas and the version on each.")]);
}

function useToken(token) {
  keepToken(token);
  byId("token").value = "";
  Object.assign(seen, { reply: undefined, cluster: undefined, name: undefined, lookup: undefined });
  draw();
  turn();
}

byId("sign-in").addEventListener("submit", (event) => {
  event.preventDefault();
  useToken(byId("token").value.trim());
});
byId("sign-out").addEventListener("click", () => useToken(""));

byId("key-form").addEventListener("submit", async (event) => {
  event.preventDefault();
  const lookup = { key: byId("key").value, id: seen.cluster?.id, at: Date.now() };
  try {
    seen.lookup = { ...lookup, found: await explain(lookup.key) };
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    seen.lookup = { ...lookup, trouble: error.message };
  }
  draw();
});

document.addEventListener("visibilitychange", () => {
  if (document.hidden) return;
  draw();
  if (byId("sign-in").hidden) turn();
});
draw();
turn();
