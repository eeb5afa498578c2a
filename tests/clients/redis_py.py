"""Drives a cluster with redis-py: `redis_py.py single|cluster PORT`."""

import itertools
import sys
import threading
import time

import redis


def check(found, expected):
    assert found == expected, f"{found!r} is not {expected!r}"


def refused(call, *words):
    try:
        call()
    except redis.ResponseError as error:
        for word in words:
            assert word in str(error), f"{error} lacks {word}"
    else:
        raise AssertionError("not refused")


def strings(client):
    every_byte = bytes(range(256)) * 40
    check(client.set("bytes", every_byte), True)
    check(client.get("bytes"), every_byte)
    check(client.set("once", 1, nx=True), True)
    check(client.set("once", 2, nx=True), None)
    check(client.set("once", 3, xx=True, get=True), b"1")
    check(client.incr("once"), 4)
    check(client.incrby("once", -6), -2)
    check(float(client.incrbyfloat("fraction", 1.5)), 1.5)
    check(client.append("text", "ab"), 2)
    check(client.append("text", "cd"), 4)
    check(client.getrange("text", 1, -2), b"bc")
    check(client.setrange("text", 6, "x"), 7)
    check(client.get("text"), b"abcd\0\0x")
    check(client.strlen("text"), 7)
    check(client.getdel("text"), b"abcd\0\0x")
    check(client.get("text"), None)
    check(client.getset("once", "new"), b"-2")
    refused(lambda: client.incr("once"), "not an integer")


def expiry(client):
    check(client.set("brief", "x", px=150), True)
    started = time.monotonic()
    check(client.set("long", "x", ex=100), True)
    ttl, pttl = client.ttl("long"), client.pttl("long")
    # The slack of one second covers rounding.
    least = 99 - (time.monotonic() - started)
    assert least <= ttl <= 100 and least * 1000 <= pttl <= 100_000, f"TTL {ttl}, PTTL {pttl}"
    check(client.persist("long"), True)
    check(client.ttl("long"), -1)
    check(client.expire("long", 50, nx=True), True)
    check(client.expire("long", 60, lt=True), False)
    check(client.getex("long", persist=True), b"x")
    check(client.expiretime("long"), -1)
    check(client.ttl("nothing"), -2)
    time.sleep(0.2)
    check(client.get("brief"), None)
    check(client.exists("brief"), 0)


def many_keys(client):
    names = [f"many:{index}" for index in range(300)]
    for name in names:
        client.set(name, name)
    # A scan of all nodes returns a key twice if its shard's leader moves meanwhile.
    found = sorted(set(client.scan_iter(match="many:*", count=17)))
    check(found, sorted(name.encode() for name in names))
    check(client.exists("many:1"), 1)
    check(client.type("many:1"), b"string")
    check(client.delete("many:1"), 1)
    check(client.delete("many:1"), 0)


def across_slots(client):
    check(client.mset({f"m:{index}": index for index in range(50)}), True)
    values = client.mget([f"m:{index}" for index in range(51)])
    check(values, [str(index).encode() for index in range(50)] + [None])
    check(client.exists(*[f"m:{index}" for index in range(60)]), 50)
    check(client.delete(*[f"m:{index}" for index in range(60)]), 50)


def pipelines(client):
    pipe = client.pipeline(transaction=False)
    for index in range(500):
        pipe.set(f"p:{index}", index)
        pipe.get(f"p:{index}")
    answers = pipe.execute()
    check(answers[1::2], [str(index).encode() for index in range(500)])


def transactions(client):
    with client.pipeline(transaction=True) as pipe:
        pipe.watch("{t}:balance")
        pipe.multi()
        pipe.set("{t}:balance", 10)
        pipe.incr("{t}:balance")
        pipe.get("{t}:balance")
        check(pipe.execute(), [True, 11, b"11"])
    with client.pipeline(transaction=True) as pipe:
        pipe.watch("{t}:balance")
        client.set("{t}:balance", 0)
        pipe.multi()
        pipe.incr("{t}:balance")
        try:
            pipe.execute()
            raise AssertionError("a watched key had changed")
        except redis.WatchError:
            pass
    check(client.get("{t}:balance"), b"0")


def single(port):
    for protocol in (2, 3):
        client = redis.Redis(port=port, protocol=protocol, client_name="test")
        client.flushall()
        check(client.ping(), True)
        strings(client)
        expiry(client)
        many_keys(client)
        across_slots(client)
        pipelines(client)
        transactions(client)
        check(client.client_getname() in (b"test", "test"), True)
        assert client.info("server")["redis_version"].startswith("7.")
        assert client.dbsize() > 0
        cache = redis.Redis(port=port, db=1, protocol=protocol)
        check(cache.set("only", "here"), True)
        check(cache.get("only"), b"here")
        check(client.get("only"), None)
        refused(lambda: redis.Redis(port=port, db=9).ping(), "DB index")
        refused(lambda: client.fcall("name", 0), "unknown command")


def replicas(port, protocol):
    """Whatever node is asked, the answer is what was written last."""
    client = redis.RedisCluster(
        host="127.0.0.1", port=port, protocol=protocol, read_from_replicas=True
    )
    for index in range(100):
        key = f"r:{index % 10}"
        check(client.set(key, index), True)
        check(client.get(key), str(index).encode())
        for node in client.get_nodes():
            found = client.execute_command("GET", key, target_nodes=node)
            check(found, str(index).encode())
    check(len(set(client.scan_iter(match="r:*"))), 10)


def when_spread(port, protocol):
    """A client of a cluster where every node leads: soon after the start, one may still lead nothing."""
    deadline = time.monotonic() + 15
    while True:
        client = redis.RedisCluster(host="127.0.0.1", port=port, protocol=protocol)
        if len(client.get_nodes()) >= 3:
            return client
        check(time.monotonic() < deadline, True)
        client.close()
        time.sleep(0.1)


def cluster(port):
    for protocol in (2, 3):
        client = when_spread(port, protocol)
        client.flushall(target_nodes="primaries")
        strings(client)
        expiry(client)
        many_keys(client)
        check(client.mset_nonatomic({f"m:{index}": index for index in range(20)}) is not None, True)
        check(client.mget_nonatomic([f"m:{index}" for index in range(20)])[7], b"7")
        check(client.mset({"{a}1": 1, "{a}2": 2}), True)
        check(client.mget("{a}1", "{a}2"), [b"1", b"2"])
        pipe = client.pipeline()
        for index in range(200):
            pipe.set(f"p:{index}", index)
        check(pipe.execute(), [True] * 200)
        replicas(port, protocol)


def ranges(port):
    """Keys that stay are seen once and in order, whatever others write between them."""
    client = redis.Redis(port=port)
    stays = [f"stays:{index:03}".encode() for index in range(300)]
    client.mset({key: key for key in stays})
    is_over = threading.Event()

    def write():
        writer = redis.Redis(port=port)
        for index in itertools.cycle(range(300)):
            if is_over.is_set():
                return
            writer.set(f"stays:{index:03}:goes", "x")
            writer.delete(f"stays:{index * 7 % 300:03}:goes")

    thread = threading.Thread(target=write)
    thread.start()
    for _ in range(20):
        seen, start = [], "-"
        while page := client.execute_command("KEYRANGE", start, "+", "COUNT", 23):
            seen += page
            start = b"(" + page[-1]
        check(seen, sorted(set(seen)))
        check([key for key in seen if not key.endswith(b"goes")], stays)
    is_over.set()
    thread.join()
    found = client.execute_command("KEYRANGE", "[stays:007", "(stays:008", "WITHVALUES")
    check(found[:2], [b"stays:007", b"stays:007"])
    refused(lambda: client.execute_command("KEYRANGE", "a", "b"), "not valid string range item")


{"single": single, "cluster": cluster, "ranges": ranges}[sys.argv[1]](int(sys.argv[2]))
print("all passed")
