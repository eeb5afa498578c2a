"""Celery and Django use three databases of the Redis port, through a round-robin load balancer.

Usage: balanced_databases.py EVENKEEL BACKUP_FILE RESP_PORT REDIS_PORT...
"""

import contextlib
import itertools
import socket
import subprocess
import sys
import threading

import redis
from celery import Celery
from celery.contrib.testing.worker import start_worker
from django.core.cache.backends.redis import RedisCache

binary, backup, resp_port, *redis_ports = sys.argv[1:]
listener = socket.create_server(("127.0.0.1", 0))
URL = f"redis://127.0.0.1:{listener.getsockname()[1]}"
app = Celery(broker=f"{URL}/3", backend=f"{URL}/4")


def copy(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def balance():
    for port in itertools.cycle(redis_ports):
        pair = (listener.accept()[0], socket.create_connection(("127.0.0.1", int(port))))
        for direction in (pair, pair[::-1]):
            threading.Thread(target=copy, args=direction, daemon=True).start()


def cache():
    """Returns Django's cache on a new connection, which reaches the next node."""
    return RedisCache(f"{URL}/1", {"TIMEOUT": None})


def database(number):
    return redis.Redis.from_url(f"{URL}/{number}")


def sizes():
    return {number: database(number).dbsize() for number in range(16)}


def snapshot(*words):
    subprocess.run([binary, "snapshot", *words, f"--address=127.0.0.1:{resp_port}"], check=True)


@app.task
def square(number):
    cache().incr("jobs")
    return number * number


def work_off(results):
    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        assert [result.get(timeout=60) for result in results] == [number * number for number in range(10)]


threading.Thread(target=balance, daemon=True).start()
cache().set("jobs", 0)
done = [square.delay(number) for number in range(10)]
work_off(done)
waiting = [square.delay(number) for number in range(10)]
expected = sizes()
assert [number for number, size in expected.items() if size] == [1, 3, 4], expected

snapshot("create", "--to", backup)
for number, flush in [(1, cache().clear), (4, database(4).flushdb), (3, database(3).flushdb)]:
    flush()
    expected[number] = 0
    assert sizes() == expected
snapshot("restore", backup)
assert all(database(4).exists(f"celery-task-meta-{result.id}") for result in done)
work_off(waiting)
assert [cache().get("jobs") for _ in redis_ports] == [20] * 3
print("all passed")
