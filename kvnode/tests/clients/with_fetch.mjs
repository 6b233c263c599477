// Node's own fetch as a client. What it reads and writes is described in `kvnode/tests/it/clients.rs`.
import { readFile, writeFile } from "node:fs/promises";
import { createInterface } from "node:readline";

const headers = { authorization: `Bearer ${process.env.KV_TOKEN}` };
for await (const line of createInterface({ input: process.stdin })) {
  const [method, path, body, answer] = line.split(" ");
  const sent = body === "-" ? undefined : await readFile(body);
  const got = await fetch(process.env.KV_URL + path, { method, headers, body: sent });
  await writeFile(answer, Buffer.from(await got.arrayBuffer()));
  // It speaks HTTP/1.1 and does not tell.
  console.log(got.status, "1.1", got.headers.get("etag") ?? "");
}
