// One Socket.IO server with one user for each node; each server must reach all users.
// Arguments: "plain" or "cluster", and that port of each node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import path from "node:path";

// The packages are installed outside the source tree, in the current directory.
const require = createRequire(path.join(process.cwd(), "package.json"));
const { createAdapter } = require("@socket.io/redis-adapter");
const { Cluster, Redis } = require("ioredis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");

const WAIT_MS = 60_000;
const host = "127.0.0.1";
const [mode, ...ports] = process.argv.slice(2);

async function connect(port) {
  const seed = { host, port: Number(port) };
  const client = mode === "cluster" ? new Cluster([seed], { slotsRefreshTimeout: WAIT_MS }) : new Redis(seed);
  await once(client, "ready");
  return client;
}

async function serve(port) {
  const [publisher, subscriber] = [await connect(port), await connect(port)];
  const adapter = createAdapter(publisher, subscriber, { key: mode, requestsTimeout: WAIT_MS });
  const http = createServer();
  const server = new Server(http, { adapter });
  // The adapter does not wait for its subscriptions; this one is confirmed after them.
  await subscriber.subscribe("ready");
  await once(http.listen(0, host), "listening");
  const user = io(`http://${host}:${http.address().port}`, { transports: ["websocket"] });
  user.on("who", (answer) => answer(port));
  const [socket] = await once(server, "connection");
  socket.data.port = port;
  return server;
}

setTimeout(() => assert.fail("not finished in time"), 2 * WAIT_MS);
for (const server of await Promise.all(ports.map(serve))) {
  // Both wait for as many servers as PUBSUB NUMSUB counts.
  const sockets = await server.fetchSockets();
  assert.deepEqual(sockets.map((socket) => socket.data.port).sort(), ports.toSorted());
  const answers = await server.timeout(WAIT_MS).emitWithAck("who");
  assert.deepEqual(answers.sort(), ports.toSorted());
}
process.exit(0);
