// Counts through ioredis's cluster client, and runs BullMQ's jobs through others, until the key
// "over" exists. Argument: a port for cluster clients.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import path from "node:path";

// The packages are installed outside the source tree, in the current directory.
const require = createRequire(path.join(process.cwd(), "package.json"));
const { Cluster } = require("ioredis");
const { Queue, QueueEvents, Worker } = require("bullmq");

const WAIT_MS = 60_000;
const connect = () => new Cluster([{ host: "127.0.0.1", port: Number(process.argv[2]) }]);
const client = connect();

async function repeat(work) {
  let rounds = 0;
  while (!(await client.exists("over"))) await work(++rounds);
  return rounds;
}

function count(tag) {
  return repeat(async (round) => {
    assert.equal(await client.incr(`${tag}single`), round);
    const expected = [[null, round], [null, round]];
    assert.deepEqual(await client.multi().incr(`${tag}a`).incr(`${tag}b`).exec(), expected);
    assert.deepEqual(await client.pipeline().incr(`${tag}c`).incr(`${tag}d`).exec(), expected);
  });
}

async function runJobs(name) {
  const options = { connection: connect() };
  let runs = 0;
  const work = async (job) => (runs++, 2 * job.data.round);
  const parts = [new Queue(name, options), new QueueEvents(name, options), new Worker(name, work, options)];
  const [queue, events] = parts;
  const broken = [];
  for (const part of parts) part.on("error", (error) => broken.push(error));
  await Promise.all(parts.map((part) => part.waitUntilReady()));
  const rounds = await repeat(async (round) => {
    const job = await queue.add("double", { round }, { delay: round % 5 ? 0 : 30 });
    assert.equal(await job.waitUntilFinished(events, WAIT_MS), 2 * round);
  });
  assert.deepEqual(broken, []);
  assert.equal(runs, rounds);
  assert.equal(await queue.getCompletedCount(), rounds);
  return rounds;
}

async function main() {
  const each = (length, start) => Promise.all(Array.from({ length }, (_, number) => start(number)));
  const [counted, jobs] = await Promise.all([
    each(8, (number) => count(`{io${number}}`)),
    each(6, (number) => runJobs(`{jobs${number}}`)),
    client.incr("running"),
  ]);
  console.log("ioredis: rounds", counted.join(" "), "- BullMQ: jobs", jobs.join(" "));
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
