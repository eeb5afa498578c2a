"""Checks redis-py against `evenkeel up --secure`. Arguments: port, CA file, key file."""

import sys
from pathlib import Path

import redis

port, ca_file, key_file = sys.argv[1:]
key = Path(key_file).read_text().strip()


def connect(password, protocol):
    return redis.Redis(
        host="localhost",
        port=int(port),
        password=password,
        protocol=protocol,
        ssl=True,
        ssl_ca_certs=ca_file,
        ssl_check_hostname=True,
        retry=None,
    )


for protocol in (2, 3):
    client = connect(key, protocol)
    assert client.set("greeting", f"hello {protocol}")
    assert client.get("greeting") == f"hello {protocol}".encode()

for password in (None, "wrong"):
    try:
        connect(password, 2).get("greeting")
    except redis.AuthenticationError:
        continue
    sys.exit(f"the node accepted the password {password}")
