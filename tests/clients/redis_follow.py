"""Follows a server under random writes while a node is killed, and moves the keys back with DUMP.

Usage: redis_follow.py EVENKEEL_BINARY EVENKEEL_PORT SERVER_PROGRAM VICTIM_PORT KEY_COUNT

The import starts on the node at VICTIM_PORT, which this test kills.
"""

import json
import os
import random
import re
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from itertools import chain

from redis_import import HOST, TOMORROW_MS, Client, Fixture, compare, large_keys, small_keys, url, wait_until

DATABASES = ((5, "shared"), (0, "default"))
WRITES = """SET string:{k} {n}|APPEND string:{k} x|DEL string:{k} hash:{k}|PFADD string:sketch{k} {n}
    |SET string:{k} {n} PX 1|PEXPIREAT list:{k} {later}|PERSIST list:{k}|PEXPIRE set:{k} 1|COPY set:{k} set:{f} REPLACE
    |HSET hash:{k} {f} {n}|HDEL hash:{k} {f}|RPUSH list:{k} {n}|LPOP list:{k}|SADD set:{k} {n}|SPOP set:{k}
    |ZINCRBY zset:{k} {n} {f}|ZPOPMIN zset:{k}|GEOADD zset:{k} {f} {f} {n}|XADD stream:{k} MAXLEN 3 * {f} {n}
    |RPUSH list:busy {n}|XADD stream:jobs * job {n}|XREADGROUP GROUP workers w{f} COUNT 1 STREAMS stream:jobs >"""
FIELD_WRITES = "|HPEXPIREAT hash:{k} {later} FIELDS 1 {f}|HPERSIST hash:{k} FIELDS 1 {f}"


def fill(source, count):
    for database, _ in DATABASES:
        source("SELECT", database)
        source.pipeline(chain(small_keys(count), large_keys()))
        source("RPUSH", "list:busy", *[bytes(1000)] * 1500)
        source("XGROUP", "CREATE", "stream:jobs", "workers", 0, "MKSTREAM")
    # These sizes are at the boundaries of the encodings in a listpack.
    for size in (63, 64, 125, 126, 4095, 4096, 16377, 16378, 16379):
        source("XADD", "stream:sizes", "*", "field", bytes(size))


def write_until(source, is_done):
    generator = random.Random(1)
    templates = (WRITES + (FIELD_WRITES if source.has_field_ttls() else "")).split("|")

    def write():
        for database, _ in DATABASES:
            source("SELECT", database)
            for template in generator.choices(templates, k=20):
                k, f, n = (generator.randrange(*it) for it in ((10, 60), (5,), (10**6,)))
                source(*template.format(k=k, f=f, n=n, later=TOMORROW_MS + n).split())
        return is_done()

    wait_until(write)


def check_follow(fixture, source, victim):
    arguments = [url(source), "--follow=4", *(f"--database={number}={name}" for number, name in DATABASES)]
    fixture.target("SET", "string:extra", 1)
    assert "`default` has keys" in fixture.run_import(*arguments, code=2).stderr
    log = fixture.directory / "import.log"
    command = [fixture.binary, "import", f"--address={HOST}:{victim.port}", *arguments, "--replace", "--output=json"]
    with log.open("w") as errors:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, env={})
    fixture.stack.callback(process.kill)

    def has_copied(times):
        assert process.poll() is None, log.read_text()
        return log.read_text().count("all keys are copied; backlog") == times

    write_until(source, lambda: has_copied(1))
    source.pipeline([("CLIENT", "KILL", "TYPE", "normal"), ("DEL", "set:large")])
    write_until(source, lambda: has_copied(2))
    os.kill(int(re.search(rb"process_id:(\d+)", victim("INFO", "server"))[1]), signal.SIGKILL)
    end = time.monotonic() + 3
    write_until(source, lambda: end < time.monotonic())
    source("XACK", "stream:large", "workers", "4-1")
    report = json.loads(process.communicate(timeout=120)[0])
    print(f"finished {time.monotonic() - end:.1f} s after the last write: {report}")
    assert process.returncode == 0 and report["complete"] and report["followed"], log.read_text()
    for database, keyspace in DATABASES:
        source("SELECT", database)
        fixture.target("SELECT", keyspace)
        compare(fixture.target, source)


def move(source, target):
    target("FLUSHDB")
    keys = sorted(source.keys())
    times, payloads = (source.pipeline((name, key) for key in keys) for name in ("PEXPIRETIME", "DUMP"))
    rows = zip(keys, times, payloads, strict=True)
    target.pipeline(("RESTORE", key, max(at, 0), payload, "ABSTTL") for key, at, payload in rows)
    compare(target, source)


def main():
    binary, port, program, victim_port, count = sys.argv[1:]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with ExitStack() as stack:
        fixture = Fixture(stack, binary, int(port), program)
        source, other = (fixture.start_server({"sanitize-dump-payload": "yes"})[0] for _ in range(2))
        fill(source, int(count))
        check_follow(fixture, source, Client(int(victim_port)))
        for _, keyspace in DATABASES:
            fixture.target("SELECT", keyspace)
            move(fixture.target, other)
            move(source, fixture.target)
    print("all passed")


if __name__ == "__main__":
    main()
