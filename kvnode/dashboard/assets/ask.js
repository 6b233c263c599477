// Asks the server of the dashboard: a node, which knows only its own rates, or `kvctl dashboard`, which asks every node.
//
// Only GETs, and nothing is kept but the token, which stays in this tab (sessionStorage) and goes to this address alone.

const TOKEN = "kvstore-token";
const LONGEST_MS = 10_000;
export const byKvctl = document.documentElement.dataset.server === "kvctl";

/** The node whose requests a node's own page shows. A load balancer may lead to another one, which then relays. */
let observer;

/** An answer that is no success, or none at all. `isSessionLost` means that kvctl no longer knows this browser. */
export class Refused extends Error {
  constructor(status, detail, isSessionLost = false) {
    super(detail);
    this.status = status;
    this.isSessionLost = isSessionLost;
  }
}

/** Keeps the token for this tab; an empty one is forgotten. */
export function keepToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
}

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;

/** `path` starts at the server's root, which is the parent of this page: a proxy may serve both under a path of its own. */
async function get(path) {
  const token = sessionStorage.getItem(TOKEN);
  // A browser refuses to send most other characters, which would look like a node that does not respond.
  if (/[^!-~]/.test(token ?? "")) throw new Refused(401, "the token has a space, a curly quote or another special character; paste only the token");
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  let answer, text;
  try {
    answer = await fetch(new URL(`..${path}`, document.baseURI), { headers, cache: "no-store", signal: AbortSignal.timeout(LONGEST_MS) });
    text = await answer.text();
  } catch {
    throw new Refused(0, byKvctl ? "the kvctl that served this page does not respond" : "this node does not respond");
  }
  if (answer.ok) return text;
  let detail;
  try {
    detail = JSON.parse(text).detail;
  } catch {
    // kvctl's own refusals and a proxy's error pages are no documents.
  }
  const isSessionLost = byKvctl && answer.status === 403 && !detail;
  throw new Refused(answer.status, detail ?? `the server of this page responds with status ${answer.status}`, isSessionLost);
}

const json = async (path) => JSON.parse(await get(path));

const ofObserver = (path) => (observer ? `${path}?node=${encodeURIComponent(observer)}` : path);

/** Returns the observer's view. If that node cannot be reached any more, the one that responds takes its place. */
async function observerView() {
  try {
    return await json(ofObserver("/v1/cluster"));
  } catch (error) {
    if (!observer || !(error.status === 409 || error.status >= 500)) throw error;
    return json("/v1/cluster");
  }
}

/** What can be seen now: { name, health, looks }, and from kvctl { error, refusal, limited, ended, advice, work, commands }. */
export async function look() {
  if (byKvctl) return json("/looks.json");
  const cluster = await observerView();
  observer = cluster.this_node.name;
  const [health, metrics] = await Promise.all([json(ofObserver("/v1/health")), get(ofObserver("/metrics"))]);
  const name = cluster.name ?? (cluster.cluster && `cluster ${cluster.cluster.slice(0, 8)}`);
  return { name, health, looks: [{ cluster, metrics }] };
}

/** What each node was asked in the last hour; see judge.js. A refusal only leaves the history empty. */
export async function loads() {
  try {
    return byKvctl ? (await json("/loads.json")).loads : [await json(ofObserver("/v1/load"))];
  } catch (error) {
    if (error instanceof Refused) return [];
    throw error;
  }
}

/** The ring, who holds what, and the last epochs: all of them change with the epoch only. */
export async function ring() {
  const [ring, partitions, history] = await Promise.all(["/v1/ring", "/v1/partitions", "/v1/ring/history"].map(json));
  return { ring, partitions, history: history.epochs };
}

/** Where a key is and what each replica holds. */
export function explain(key) {
  if (key === "." || key === "..") throw new Refused(0, "a browser cannot request this key; use kvctl kv get");
  // A browser would take the segments `.` and `..` out of a path, so no `/` stays one.
  return json(`/v1/kv/${encodeURIComponent(key)}?explain=true`);
}
