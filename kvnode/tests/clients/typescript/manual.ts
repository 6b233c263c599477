// Drives docs/examples/kvstore.ts, as described in kvnode/tests/it/clients/manual.rs. It then
// reads the result through the generated client, whose types must compile without casts.
import { strict as assert } from "node:assert";
import { setTimeout as sleep } from "node:timers/promises";

import { listKeys, watchKeys } from "./client";
import { client } from "./client/client.gen";
import { send, watch, withLock } from "./kvstore";

const prefix = "ts app/";
const call = (method: string, key: string, body?: string) => send(method, `/v1/kv/${key}`, body);
let watched = "";

async function repeatUntilStopped(step: (number: number) => Promise<unknown>) {
  let count = 0;
  for (; (await call("GET", "stop")).status === 404; await sleep(10)) await step(++count);
  return count;
}

async function increment(number: number) {
  assert.equal((await call("POST", "ts%20app/counter?op=increment")).text, String(number));
}

function takeTurn() {
  return withLock("lock", async () => call("PUT", "turns", String(Number((await call("GET", "turns")).text) + 1)));
}

async function follow() {
  for await (const event of watch(prefix)) if (event.type === "put") watched = atob(event.value!);
}

async function readThroughGeneratedClient() {
  client.setConfig({ baseUrl: process.env.KV_URLS!.split(",")[0], auth: () => process.env.KV_TOKEN });
  const { data } = await listKeys({ query: { prefix }, throwOnError: true });
  assert.deepEqual(data.items.map((item) => item.text), [`${prefix}counter`]);
  assert.equal((await listKeys({ query: { prefix, count: true } })).data?.count, 1);
  const values = [];
  for await (const event of (await watchKeys({ query: { prefix } })).stream) {
    if (event.type === "complete") break;
    if (event.type === "put") values.push(event.value);
  }
  assert.deepEqual(values, [btoa(watched)]);
}

async function main() {
  void follow();
  const turns = repeatUntilStopped(takeTurn);
  await withLock("ts leader", async () => {
    const last = String(await repeatUntilStopped(increment));
    while (watched !== last) await sleep(10);
  });
  console.log(await turns);
  const lost = withLock("ts leader", async (signal) => {
    await call("DELETE", "ts%20leader");
    while (!signal.aborted) await sleep(10);
  });
  await assert.rejects(lost, /the lock was lost/);
  await readThroughGeneratedClient();
  process.exit(0);
}

async function crowd() {
  const together = (step: () => Promise<unknown>) => Promise.all(Array.from({ length: 100 }, step));
  for (let round = 0; round < 10; round++) await together(() => call("POST", "calls?op=increment"));
  await together(takeTurn);
}

void (process.argv[2] === "crowd" ? crowd() : main());
