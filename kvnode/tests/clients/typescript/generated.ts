// The client that @hey-api/openapi-ts generates from `docs/openapi.json`, by its typed calls. What it reads and writes is
// described in `kvnode/tests/it/clients.rs`.
import { readFile, writeFile } from "node:fs/promises";
import { createInterface } from "node:readline";

import { batch, deleteKey, getKey, headKey, listKeys, putKey } from "./client";
import type { BatchRequest } from "./client";
import { client } from "./client/client.gen";

client.setConfig({ baseUrl: process.env.KV_URL, auth: () => process.env.KV_TOKEN });

/** The call for a request. It gets plain keys and encodes them by itself. */
function call(method: string, path: string, body: Buffer<ArrayBuffer> | undefined) {
  if (path.startsWith("/v1/kv?prefix=")) {
    return listKeys({ query: { prefix: decodeURIComponent(path.slice(path.indexOf("=") + 1)) } });
  }
  if (path === "/v1/batch") {
    return batch({ body: JSON.parse(String(body)) as BatchRequest });
  }
  const key = decodeURIComponent(path.slice("/v1/kv/".length));
  switch (method) {
    case "PUT":
      return putKey({ path: { key }, body: new Blob([body!]) });
    case "DELETE":
      return deleteKey({ path: { key } });
    case "HEAD":
      return headKey({ path: { key } });
    default:
      return getKey({ path: { key } });
  }
}

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const [method, path, body, answer] = line.split(" ");
    const sent = body === "-" ? undefined : Buffer.from(await readFile(body));
    const { data, error, response } = await call(method, path, sent);
    const told = data instanceof Blob ? Buffer.from(await data.arrayBuffer()) : JSON.stringify(data ?? error ?? "");
    await writeFile(answer, told);
    // It does not tell the protocol.
    console.log(response!.status, "1.1", response!.headers.get("etag") ?? "");
  }
}

void main();
