"""Uses redis-py's lock, pub/sub and client-side cache across nodes: `redis_py_locks.py PORT...`."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import redis
from redis.cache import CacheConfig


def wait_until(condition):
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def locks(clients):
    lock = clients[0].lock("lock", timeout=100)
    assert lock.acquire() and not clients[1].lock("lock").acquire(blocking=False)
    assert lock.extend(100) and clients[1].ttl("lock") > 100
    assert lock.reacquire() and clients[1].ttl("lock") <= 100
    lock.release()

    def count(client):
        for _ in range(10):
            with client.lock("lock"):
                client.set("count", int(client.get("count") or 0) + 1)

    with ThreadPoolExecutor() as pool:
        list(pool.map(count, clients))
    assert int(clients[0].get("count")) == 10 * len(clients)


def messages(first, second):
    script = first.register_script("return redis.call('publish', 'news', redis.call('incr', KEYS[1]))")
    with second.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=20)["type"] == "subscribe"
        pipeline = first.pipeline().set("n", 41)
        script(keys=["n"], client=pipeline)
        assert pipeline.execute() == [True, 1]
        assert subscriber.get_message(timeout=20)["data"] == b"42"


def cache(cached, writer):
    def read_count():
        return cached.info("commandstats")["cmdstat_get"]["calls"]

    keys = [f"cached:{index}" for index in range(20)]
    for value in (b"1", b"2", b"3"):
        writer.mset(dict.fromkeys(keys, value))
        wait_until(lambda value=value: all(cached.get(key) == value for key in keys))
    before = read_count()
    assert all(cached.get(key) == b"3" for key in keys * 10)
    assert read_count() - before < 100, "most reads are served from the cache"
    for key in keys:
        cached.set(key, "own")
        assert cached.get(key) == b"own"
    writer.flushdb()
    wait_until(lambda: not any(cached.get(key) for key in keys))


ports = [int(port) for port in sys.argv[1:]]
for database in (0, 2):
    nodes = [redis.Redis(port=port, db=database) for port in ports]
    locks(nodes)
    messages(nodes[0], nodes[1])
    cache(redis.Redis(port=ports[2], db=database, protocol=3, cache_config=CacheConfig()), nodes[0])
print("all passed")
