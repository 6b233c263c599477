// Asks the server of the dashboard: a node, which knows only its own rates, or `kvctl dashboard`, which asks every node.
//
// Only GETs, and nothing is kept but the token, which stays in this tab (sessionStorage) and goes to this address alone.

const TOKEN = "kvstore-token";
const LONGEST_MS = 10_000;
const byKvctl = document.documentElement.dataset.server === "kvctl";

/** An answer that is no success, or none at all. */
export class Refused extends Error {
  constructor(status, detail) {
    super(detail);
    this.status = status;
  }
}

/** Keeps the token for this tab; an empty one is forgotten. */
export function keepToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
}

/** `path` starts at the server's root, which is the parent of this page: a proxy may serve both under a path of its own. */
async function get(path) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  let answer;
  try {
    answer = await fetch(new URL(`..${path}`, document.baseURI), { headers, cache: "no-store", signal: AbortSignal.timeout(LONGEST_MS) });
  } catch {
    throw new Refused(0, byKvctl ? "kvctl dashboard is no longer running" : "this node does not respond");
  }
  if (answer.ok) return answer;
  const text = await answer.text();
  let detail = text.trim();
  try {
    detail = JSON.parse(text).detail ?? detail;
  } catch {
    // Not every refusal is a document.
  }
  // A token would not help: this browser has lost its way in, and the detail says how to get another.
  throw new Refused(byKvctl ? 0 : answer.status, detail);
}

const json = async (path) => (await get(path)).json();

/** What can be seen now: { name, health, error, looks }, see judge.js. */
export async function look() {
  if (byKvctl) return json("/looks.json");
  const [cluster, health] = await Promise.all(["/v1/cluster", "/v1/health"].map(json));
  const metrics = await (await get("/metrics")).text();
  return { name: undefined, health, looks: [{ cluster, metrics }] };
}

/** What each node was asked in the last hour; see judge.js. A refusal only leaves the history empty. */
export async function loads() {
  try {
    return byKvctl ? (await json("/loads.json")).loads : [await json("/v1/load")];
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
