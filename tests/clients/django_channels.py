"""The Redis channel layer of Django Channels, with default settings, delivers messages between nodes.

Each port gets its own layer, as each process of an application does.

Usage: django_channels.py PORT PORT...
"""

import asyncio
import sys

import redis.asyncio
from channels_redis.core import RedisChannelLayer

URLS = [f"redis://127.0.0.1:{port}" for port in sys.argv[1:]]


async def expect(layer, channel, *types):
    received = [(await layer.receive(channel))["type"] for _ in types]
    assert received == list(types), (channel, received)


async def check_send(sender, receiver):
    for channel in ["tasks", await receiver.new_channel()]:
        await sender.send(channel, {"type": "first"})
        await sender.send(channel, {"type": "second"})
        await expect(receiver, channel, "first", "second")
        await asyncio.gather(expect(receiver, channel, "third"), sender.send(channel, {"type": "third"}))


async def check_groups(layers):
    members = [(layer, await layer.new_channel()) for layer in layers for _ in range(2)]
    members.append((layers[0], "archive"))
    for layer, channel in members:
        await layer.group_add("room", channel)
    await layers[0].group_send("room", {"type": "before"})

    layer, discarded = members.pop(0)
    await layers[-1].group_discard("room", discarded)
    await layers[-1].group_send("room", {"type": "after"})
    # Messages arrive in order, so this one shows that the channel did not get the previous one.
    await layers[-1].send(discarded, {"type": "direct"})
    await expect(layer, discarded, "before", "direct")
    for layer, channel in members:
        await expect(layer, channel, "before", "after")


async def check_flush(layer):
    async with redis.asyncio.from_url(URLS[-1]) as client:
        await client.set("unrelated", "kept")
        await layer.group_send("room", {"type": "unread"})
        assert len(await client.keys("asgi*")) > len(URLS)
        await layer.flush()
        assert await client.keys("asgi*") == []
        assert await client.get("unrelated") == b"kept"


async def main():
    layers = [RedisChannelLayer(hosts=[url]) for url in URLS]
    await check_send(layers[0], layers[-1])
    await check_groups(layers)
    await check_flush(layers[0])
    for layer in layers:
        await layer.close_pools()


asyncio.run(asyncio.wait_for(main(), 120))
print("all passed")
