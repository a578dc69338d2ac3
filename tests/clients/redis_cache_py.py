"""redis-py's cache shows its own writes at once, and those made through another node soon.

Arguments: "plain" or "cluster", and that port of each node.
"""

import sys
import time

from redis import Redis, RedisCluster
from redis.cache import CacheConfig

WAIT_SECONDS = 60
KEYS = ["{a}cache", "{b}cache", "{c}cache"]
IS_CLUSTER = sys.argv[1] == "cluster"


def connect(port):
    return (RedisCluster if IS_CLUSTER else Redis)(
        host="127.0.0.1",
        port=int(port),
        protocol=3,
        cache_config=CacheConfig(),
        socket_timeout=WAIT_SECONDS,
        socket_connect_timeout=WAIT_SECONDS,
    )


def read(client):
    return {int(client.get(key)) for key in KEYS}


clients = [connect(port) for port in sys.argv[2:]]
for value, writer in enumerate(clients * 3):
    (writer.mset_nonatomic if IS_CLUSTER else writer.mset)(dict.fromkeys(KEYS, value))
    assert read(writer) == {value}
    deadline = time.monotonic() + WAIT_SECONDS
    while any(read(client) != {value} for client in clients):
        assert time.monotonic() < deadline, "a cache stays stale"
        time.sleep(0.01)
for client in clients:
    node = client.get_node_from_key(KEYS[0]).redis_connection if IS_CLUSTER else client
    assert node.get_cache().size > 0
