// Drives a server through @upstash/redis and @upstash/ratelimit. Arguments: the URL and the token.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import path from "node:path";

const [url, token] = process.argv.slice(2);
// The package is installed outside the source tree, in the current directory.
const require = createRequire(path.join(process.cwd(), "package.json"));
const { Redis } = require("@upstash/redis");
const { MultiRegionRatelimit, Ratelimit } = require("@upstash/ratelimit");

async function dataTypes(r) {
  for (const value of ["text", "OK", "", "grüße\n😀", 0.1 + 0.2, true, { a: [1, null] }]) {
    assert.equal(await r.set("value", value, { ex: 9000 }), "OK");
    assert.deepEqual(await r.get("value"), value);
    assert.deepEqual(await r.mget("value", "none"), [value, null]);
  }
  assert.ok((await r.ttl("value")) > 8000);
  assert.equal(await r.set("value", 1, { nx: true }), null);
  assert.equal(await r.zadd("ranks", { score: 1.5, member: "ada" }), 1);
  assert.deepEqual(await r.zrange("ranks", 0, 100, { withScores: true }), ["ada", 1.5]);
  assert.equal(await r.lpush("jobs", "a", "b"), 2);
  assert.deepEqual(await r.lrange("jobs", 0, 100), ["b", "a"]);
  assert.equal(await r.hset("user", { name: "ada", age: 36 }), 2);
  assert.equal(await r.hget("user", "name"), "ada");
  assert.deepEqual(await r.hgetall("user"), { name: "ada", age: 36 });
  assert.equal(await r.sadd("tags", "red"), 1);
  assert.deepEqual(await r.spop("tags", 1), ["red"]);
  const id = await r.xadd("log", "*", { event: "login" });
  assert.deepEqual(await r.xrange("log", "-", "+"), { [id]: { event: "login" } });
  assert.deepEqual(await r.scan(0, { match: "us*", count: 1000 }), ["0", ["user"]]);
  assert.equal(await r.type("log"), "stream");
  await r.scriptFlush();
  assert.equal(await r.createScript("return redis.call('INCRBY', KEYS[1], ARGV[1])").exec(["sum"], ["4"]), 4);
  await assert.rejects(r.incr("user"), /WRONGTYPE/);
}

async function batches(r) {
  for (const begin of [() => r.pipeline(), () => r.multi()]) {
    assert.deepEqual(await begin().set("n", 1).incr("n").get("n").lrange("none", 0, 1).exec(), ["OK", 2, 2, []]);
    const [failed, done] = await begin().lpop("n").incr("n").exec({ keepErrors: true });
    assert.match(failed.error, /WRONGTYPE/);
    assert.equal(done.result, 3);
  }
  const counts = await Promise.all(Array.from({ length: 20 }, () => r.incr("together")));
  assert.equal(new Set(counts).size, 20);
}

async function messages(r) {
  const next = (subscriber, event) => new Promise((resolve) => subscriber.on(event, resolve));
  const [byName, byPattern] = [r.subscribe("news"), r.psubscribe("n*")];
  await Promise.all([next(byName, "subscribe"), next(byPattern, "psubscribe")]);
  const received = Promise.all([next(byName, "message"), next(byPattern, "pmessage")]);
  const sent = { channel: "news", message: { text: "one,\ntwo" } };
  assert.equal(await r.publish(sent.channel, sent.message), 2);
  assert.deepEqual(await received, [sent, { pattern: "n*", ...sent }]);
  await Promise.all([byName.unsubscribe(), byPattern.unsubscribe()]);
}

async function rateLimits(redis) {
  // No window ends during the test. Without `timeout: 0`, a slow reply would count as permission.
  const long = "100000 d";
  const limiters = {
    fixed: Ratelimit.fixedWindow(3, long),
    sliding: Ratelimit.slidingWindow(3, long),
    bucket: Ratelimit.tokenBucket(1, long, 3),
  };
  const options = { timeout: 0, ephemeralCache: false };
  const limits = Object.entries(limiters).map(([prefix, limiter]) => new Ratelimit({ redis, limiter, prefix, ...options }));
  limits.push(new MultiRegionRatelimit({ redis: [redis], limiter: MultiRegionRatelimit.fixedWindow(3, long), ...options }));
  for (const limit of limits) {
    const granted = [];
    for (let i = 0; i < 5; i++) {
      const { success, pending } = await limit.limit("ada");
      await pending;
      granted.push(success);
    }
    assert.deepEqual(granted, [true, true, true, false, false]);
    assert.equal((await limit.getRemaining("ada")).remaining, 0);
    await limit.resetUsedTokens("ada");
    assert.equal((await limit.limit("ada")).success, true);
  }
}

setTimeout(() => assert.fail("a reply or a message is missing"), 120_000).unref();
for (const options of [{}, { responseEncoding: "base64" }, { enableAutoPipelining: false }]) {
  const r = new Redis({ url, token, ...options });
  await r.flushall();
  await dataTypes(r);
  await batches(r);
}
await messages(new Redis({ url, token }));
await rateLimits(new Redis({ url, token }));
await assert.rejects(new Redis({ url, token: "wrong" }).get("n"), /WRONGPASS/);
