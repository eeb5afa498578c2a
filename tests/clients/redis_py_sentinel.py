"""Checks redis-py's Sentinel client against `evenkeel up --secure`, and kills the node that it uses.

Arguments: CA file, key file, and PORT:PROCESS_ID of each node.
"""

import os
import signal
import sys
import time
from pathlib import Path

import redis

ca_file, key_file, *nodes = sys.argv[1:]
process_ids = dict(map(int, node.split(":")) for node in nodes)
options = {
    "password": Path(key_file).read_text().strip(),
    "ssl": True,
    "ssl_ca_certs": ca_file,
    "socket_timeout": 10,
}
sentinels = [("127.0.0.1", port) for port in process_ids]
sentinel = redis.Sentinel(sentinels, sentinel_kwargs=options, **options)
master = sentinel.master_for("mymaster")


def eventually(action):
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            if action():
                return
        except redis.ConnectionError:
            pass
        time.sleep(0.1)
    sys.exit("the client has found no node")


eventually(lambda: len(sentinel.discover_slaves("mymaster")) == 2)
assert master.set("greeting", "hello")
assert sentinel.slave_for("mymaster").get("greeting") == b"hello"
_, first_port = sentinel.discover_master("mymaster")
os.kill(process_ids[first_port], signal.SIGKILL)
eventually(lambda: master.get("greeting") == b"hello")
eventually(lambda: sentinel.discover_master("mymaster")[1] != first_port)
print("all passed")
