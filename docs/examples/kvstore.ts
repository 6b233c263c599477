// Retries, a lock and a watch for kvstore. docs/usage/other-languages.md has the variables that they need.
import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

const urls = process.env.KV_URLS!.split(",");
const authorization = `Bearer ${process.env.KV_TOKEN}`;
let current = 0;

/** Applies a request at most once. 404 and 412 are results. After an error, a write may have been applied. */
export function send(method: string, path: string, body?: string, extra: Record<string, string> = {}) {
  const time = Date.now().toString(16).padStart(12, "0");
  const uuidV7 = `${time.slice(0, 8)}-${time.slice(8)}-7${randomUUID().slice(15)}`;
  return sendRepeatable(method, path, body, method === "GET" ? extra : { ...extra, "idempotency-key": uuidV7 });
}

/** Is cheaper than `send`, but may apply a write twice, even after a later one. */
export async function sendRepeatable(method: string, path: string, body?: string, extra: Record<string, string> = {}) {
  const headers = { ...extra, authorization };
  for (const deadline = performance.now() + 30_000; ; await sleep(250)) {
    const node = current;
    let status = 0;
    try {
      const response = await fetch(urls[node] + path, { method, body, headers, signal: AbortSignal.timeout(3000) });
      const text = await response.text();
      status = response.status;
      if (status < 400 || status === 404 || status === 412) return { status, headers: response.headers, text };
      throw new Error(text);
    } catch (error) {
      if (isRefusal(status) || performance.now() > deadline) throw error;
      current = (node + 1) % urls.length;
    }
  }
}

const isRefusal = (status: number) => status >= 400 && status < 500 && status !== 429;

/** Waits for a lock and runs work, whose signal is aborted if the lock is lost. */
export async function withLock<T>(name: string, work: (lost: AbortSignal, token: string) => Promise<T>) {
  const ttl = 15_000;
  const path = `/v1/kv/${encodeURIComponent(name)}`;
  let held: Awaited<ReturnType<typeof send>>;
  let sent = 0; // A lease counts from the first attempt.
  const left = () => sent + ttl - performance.now();

  for (; ; await sleep(250)) {
    // A refused write needs the disks of the replicas, and a read does not.
    if ((await send("GET", path)).status !== 404) continue;
    sent = performance.now();
    held = await send("PUT", `${path}?ttl=${ttl}ms`, `${hostname()}:${process.pid}`, { "if-none-match": "*" });
    if (held.status === 201 && left() > 0) break;
  }

  const lease = new AbortController();
  const mine = () => ({ "if-match": held.headers.get("etag")!, "kv-priority": "lease" });
  const result = work(lease.signal, held.headers.get("kv-version")!);
  const done = Promise.allSettled([result]);
  try {
    while (!(await Promise.race([done, sleep(Math.max(0, left() - (2 * ttl) / 3), false, { ref: false })]))) {
      const expiry = setTimeout(() => lease.abort(), left());
      sent = performance.now();
      held = await send("POST", `${path}?op=renew&ttl=${ttl}ms`, "", mine()).finally(() => clearTimeout(expiry));
      if (held.status !== 204 || lease.signal.aborted) throw new Error("the lock was lost");
    }
    if ((await send("DELETE", path, undefined, mine())).status !== 204) throw new Error("the lock was lost");
    return await result;
  } finally {
    lease.abort();
    await done;
  }
}

/** Yields the values under a prefix and then their changes. `text` is the key, and `value` is in base64. */
export async function* watch(prefix: string): AsyncGenerator<{ type: string; text?: string; value?: string }> {
  const path = `/v1/kv-watch?${new URLSearchParams({ prefix, plus: "space" })}`;
  const headers = { authorization, "last-event-id": "" };
  for (let node = current; ; node++, await sleep(250)) {
    const stream = new AbortController();
    const silence = setTimeout(() => stream.abort(), 25_000); // A node sends a line at least every 10 s.
    let status = 0;
    try {
      const response = await fetch(urls[node % urls.length] + path, { headers, signal: stream.signal });
      if ((status = response.status) !== 200) throw new Error(await response.text());
      const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
      for (let rest = "", chunk; !(chunk = await reader.read()).done; silence.refresh()) {
        const events = (rest + chunk.value).split("\n\n");
        rest = events.pop()!;
        for (const event of events) {
          for (const line of event.split("\n")) {
            if (line.startsWith("id: ")) headers["last-event-id"] = line.slice(4);
            if (line.startsWith("data: ")) yield JSON.parse(line.slice(6));
          }
        }
      }
    } catch (error) {
      if (isRefusal(status)) throw error;
      console.warn("kvstore: retrying after:", String(error));
    } finally {
      clearTimeout(silence);
      stream.abort();
    }
  }
}
