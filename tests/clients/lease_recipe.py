"""Runs the recipe for leases in 20 threads, of which the first to compute fails.

Usage: lease_recipe.py PORT RECIPE
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import redis

client, recipe, calls = redis.Redis("127.0.0.1", int(sys.argv[1]), 2), {}, []
exec(sys.argv[2], recipe)  # noqa: S102 (the recipe is from the manual)


def compute():
    calls.append(None)
    time.sleep(0.1)
    if len(calls) == 1:
        raise TimeoutError
    return b"value"


with ThreadPoolExecutor(20) as pool:
    results = [pool.submit(recipe["get_or_fill"], client, "python", 60_000, compute) for _ in range(20)]
assert [it.result() for it in results if not it.exception()] == [b"value"] * 19
assert len(calls) == 2 and 0 < client.pttl("python") <= 60_000
