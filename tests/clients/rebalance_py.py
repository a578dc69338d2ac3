"""Counts through redis-py's cluster client until the key "over" exists, and checks each answer.

Argument: a port for cluster clients.
"""

import sys

from redis.cluster import RedisCluster

TAGS = [f"{{py{number}}}" for number in range(40)]

r = RedisCluster(host="127.0.0.1", port=int(sys.argv[1]))
add = r.register_script("redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])")
r.incr("running")
rounds = 0
while not r.exists("over"):
    rounds += 1
    pipeline = r.pipeline()
    for tag in TAGS:
        assert r.incr(f"{tag}single") == rounds
        assert add(keys=[f"{tag}a", f"{tag}b"]) == rounds
        transaction = r.pipeline(transaction=True)
        assert transaction.incr(f"{tag}c").get(f"{tag}a").execute() == [rounds, b"%d" % rounds]
        pipeline.incr(f"{tag}piped")
    assert pipeline.execute() == [rounds] * len(TAGS)
# The client learns of a moved slot only by using it, and lists by the masters that it knows.
r.nodes_manager.initialize()
assert len(list(r.scan_iter(match="{py*"))) == 5 * len(TAGS)
print("redis-py:", rounds, "rounds with", len(r.get_primaries()), "masters")
