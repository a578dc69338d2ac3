"""valkey-glide with its cache, messages and functions, through each node.

Arguments: "plain" or "cluster", and that port of each node.
"""

import asyncio
import sys

import glide

WAIT_SECONDS = 60
KEYS = ["{a}glide", "{b}glide", "{c}glide"]
LIBRARY = """#!lua name=glide
redis.register_function('read', function(keys) return redis.call('get', keys[1]) end)"""

if sys.argv[1] == "cluster":
    Client = glide.GlideClusterClient
    Configuration = glide.GlideClusterClientConfiguration
    Advanced = glide.AdvancedGlideClusterClientConfiguration
else:
    Client = glide.GlideClient
    Configuration = glide.GlideClientConfiguration
    Advanced = glide.AdvancedGlideClientConfiguration


async def connect(port):
    configuration = Configuration(
        [glide.NodeAddress("127.0.0.1", int(port))],
        request_timeout=WAIT_SECONDS * 1000,
        advanced_config=Advanced(connection_timeout=WAIT_SECONDS * 1000),
        client_side_cache=glide.ClientSideCache.create(4096, 0, server_assisted=True),
    )
    client = await Client.create(configuration)
    await client.subscribe({"glide"}, WAIT_SECONDS * 1000)
    return client


async def write_and_read(writer, readers, value):
    await writer.mset(dict.fromkeys(KEYS, value))
    await writer.function_load(LIBRARY)
    for key in KEYS:
        assert await writer.fcall("read", [key]) == value
    await writer.function_delete("glide")
    await writer.publish(value, "glide")
    for reader in readers:
        assert (await reader.get_pubsub_message()).message == value
        for key in KEYS:
            while await reader.get(key) != value:
                await asyncio.sleep(0.01)


async def main():
    clients = [await connect(port) for port in sys.argv[2:]]
    for number, writer in enumerate(clients):
        await asyncio.wait_for(write_and_read(writer, clients, b"%d" % number), WAIT_SECONDS)
    for client in clients:
        await client.close()


asyncio.run(main())
