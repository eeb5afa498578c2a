"""Drives a node with Apache Thrift's Python client.

Usage: `thrift_client.py SCENARIO binary|compact THRIFT_PORT RESP_PORT HTTP_PORT [KEY]`,
with the code that is generated from `evenkeel.thrift` on `PYTHONPATH`.
"""

import json
import sys
import time
import urllib.request

import redis
from evenkeel import Kv
from evenkeel import ttypes as t
from thrift.protocol.TBinaryProtocol import TBinaryProtocol
from thrift.protocol.TCompactProtocol import TCompactProtocol
from thrift.Thrift import TApplicationException, TMessageType, TType
from thrift.transport import TSocket, TTransport

SCENARIO, PROTOCOL = sys.argv[1:3]
THRIFT_PORT, RESP_PORT, HTTP_PORT = map(int, sys.argv[3:6])
ADMIN_KEY = sys.argv[6] if len(sys.argv) > 6 else None
Code = t.ErrorCode


def open_protocol(wrap=TTransport.TFramedTransport):
    socket = TSocket.TSocket("127.0.0.1", THRIFT_PORT)
    socket.setTimeout(60_000)
    transport = wrap(socket)
    transport.open()
    return {"binary": TBinaryProtocol, "compact": TCompactProtocol}[PROTOCOL](transport)


def connect():
    return Kv.Client(open_protocol())


def rest(method, path, body=None):
    headers = {"Accept": "application/json", "Content-Type": "application/json"}
    if ADMIN_KEY:
        headers["Authorization"] = f"Bearer {ADMIN_KEY}"
    data = None if body is None else json.dumps(body).encode()
    url = f"http://127.0.0.1:{HTTP_PORT}/v1/{path}"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(url, data, headers, method=method)) as reply:
        return json.loads(reply.read() or "null")


def check(found, expected):
    assert found == expected, f"{found!r} is not {expected!r}"


def raised(kind, call, *arguments):
    try:
        call(*arguments)
    except kind as error:
        return error
    raise AssertionError(f"no {kind.__name__}")


def refused(code, call, request):
    error = raised(t.RequestError, call, request)
    assert (error.code, error.outcome) == (code, t.Outcome.NOT_APPLIED), error
    assert error.message


def single_keys(client, keyspace):
    key, value = b"\x00\xff key", bytes(range(256))
    get = t.GetRequest(key=key, keyspace=keyspace)

    def put(**fields):
        return t.PutRequest(key=key, value=value, keyspace=keyspace, **fields)

    def swap(version):
        return t.CompareAndSetRequest(key=key, value=b"", keyspace=keyspace, expected_version=version)

    def remove(condition=None):
        return t.RemoveRequest(key=key, keyspace=keyspace, condition=condition)

    check(client.get(get), t.GetResponse(siblings=[]))
    refused(Code.CONDITION_FAILED, client.put, put(condition=t.Condition(exists=True)))
    first = client.put(put(condition=t.Condition(exists=False))).version
    check(client.get(get).item, t.Item(value=value, version=first))
    refused(Code.CONDITION_FAILED, client.compare_and_set, swap(None))
    second = client.compare_and_set(swap(first)).version
    check(client.get(get).item, t.Item(value=b"", version=second))
    refused(Code.CONDITION_FAILED, client.compare_and_set, swap(first))
    refused(Code.CONDITION_FAILED, client.remove, remove(t.Condition(version=first)))
    check(client.remove(remove(t.Condition(version=second))).existed, True)
    check(client.remove(remove()).existed, False)
    assert client.compare_and_set(swap(None)).version is not None
    client.put(put(ttl_ms=3_600_000))
    left_s = client.get(get).item.expires_at_ms / 1000 - time.time()
    assert 3000 < left_s < 4000, left_s
    refused(Code.INVALID_ARGUMENT, client.put, put(ttl_ms=-1))


def other_protocols(client):
    resp = redis.Redis(host="127.0.0.1", port=RESP_PORT)
    value = "héllo " * 100_000
    version = client.put(t.PutRequest(key=b"shared", value=value.encode())).version
    assert resp.get("shared") == value.encode()
    item = rest("GET", "keyspaces/default/keys/shared")
    assert item["value"] == value
    check(int(item["version"]), version % 2**64)
    resp.set("shared", "from RESP")
    item = client.get(t.GetRequest(key=b"shared")).item
    check(item.value, b"from RESP")
    assert item.version != version
    rest_version = rest("GET", "keyspaces/default/keys/shared")["version"]
    check(int(rest_version), item.version % 2**64)


def batches_and_scans(client):
    keys = [b"page/%02d" % number for number in range(25)]
    puts = [t.Operation(put=t.PutOperation(key=key, value=key)) for key in keys]
    absent = t.Condition(exists=False)
    others = [
        t.Operation(get=t.GetOperation(key=keys[0])),
        t.Operation(put=t.PutOperation(key=keys[0], value=b"", condition=absent)),
        t.Operation(remove=t.RemoveOperation(key=keys.pop())),
    ]
    results = client.batch(t.BatchRequest(operations=puts + others)).results
    check(results[25].get.item, t.Item(value=keys[0], version=results[0].put.version))
    check(results[26].error.code, Code.CONDITION_FAILED)
    check(results[27].remove.existed, True)

    request = t.TxnRequest(operations=puts[:24] + others[:1], checks=[t.Check(b"none", absent)])
    check(client.txn(request).results[24].get.item, t.Item(value=keys[0]))
    request = t.TxnRequest(operations=puts, checks=[t.Check(keys[0], absent)])
    refused(Code.CONDITION_FAILED, client.txn, request)

    request = t.ScanRequest(prefix=b"page/", limit=7, with_values=True)
    found = {}
    while True:
        page = client.scan(request)
        assert len(page.entries) <= 7
        found.update({entry.key: entry.item.value for entry in page.entries})
        request.page_token = page.next_page_token
        if request.page_token is None:
            break
    check(found, {key: key for key in keys})
    refused(Code.INVALID_ARGUMENT, client.scan, t.ScanRequest(limit=-1))
    refused(Code.TOO_LARGE, client.batch, t.BatchRequest(operations=puts[:1] * 1001))


def siblings(client):
    settings = {"replication": "multi-master", "conflicts": "siblings", "replicas": 1}
    rest("POST", "keyspaces", {"name": "carts", "shards": 1, **settings})
    where = {"key": b"cart", "keyspace": "carts", "consistency": t.Consistency.ALL}
    empty = t.Condition(context=client.get(t.GetRequest(**where)).context)
    for value in [b"apples", b"pears"]:
        client.put(t.PutRequest(value=value, condition=empty, **where))
    both = client.get(t.GetRequest(**where))
    check({sibling.value for sibling in both.siblings}, {b"apples", b"pears"})
    merged = t.Condition(context=both.context)
    check(client.put(t.PutRequest(value=b"both", condition=merged, **where)).version, None)
    check([it.value for it in client.get(t.GetRequest(**where)).siblings], [b"both"])


def protocol_errors():
    protocol = open_protocol()
    client = Kv.Client(protocol)
    protocol.writeMessageBegin("increment", TMessageType.CALL, 0)
    protocol.writeStructBegin("arguments")
    protocol.writeFieldStop()
    protocol.writeStructEnd()
    protocol.writeMessageEnd()
    protocol.trans.flush()
    error = raised(TApplicationException, client.recv_get)
    check(error.type, TApplicationException.UNKNOWN_METHOD)

    # A later release of the client may send more arguments.
    protocol.writeMessageBegin("authenticate", TMessageType.CALL, 0)
    protocol.writeStructBegin("arguments")
    for number in [1, 2]:
        protocol.writeFieldBegin("field", TType.STRING, number)
        protocol.writeString("anything")
        protocol.writeFieldEnd()
    protocol.writeFieldStop()
    protocol.writeStructEnd()
    protocol.writeMessageEnd()
    protocol.trans.flush()
    client.recv_authenticate()

    refused(Code.KEYSPACE_NOT_FOUND, client.get, t.GetRequest(key=b"", keyspace="no"))
    refused(Code.INVALID_ARGUMENT, client.get, t.GetRequest(key=b"", consistency=9))
    refused(Code.TOO_LARGE, client.put, t.PutRequest(key=b"k", value=bytes(9 << 20)))
    huge = t.PutRequest(key=b"k", value=bytes(13 << 20))
    assert "limits.query_max" in raised(TApplicationException, client.put, huge).message
    unframed = Kv.Client(open_protocol(TTransport.TBufferedTransport))
    assert "framed" in raised(TApplicationException, unframed.authenticate, "").message


def data():
    client = connect()
    client.authenticate("any credential")
    single_keys(client, None)
    single_keys(client, "cache")
    other_protocols(client)
    batches_and_scans(client)
    siblings(client)
    protocol_errors()


def authentication():
    get = t.GetRequest(key=b"k")
    put = t.PutRequest(key=b"k", value=bytes(100_000))
    error = raised(TApplicationException, connect().put, put)
    assert "call `authenticate` first" in error.message, error.message
    admin = connect()
    refused(Code.UNAUTHENTICATED, admin.get, get)
    refused(Code.UNAUTHENTICATED, admin.authenticate, "wrong")
    admin.authenticate(ADMIN_KEY)
    admin.put(put)

    rest("PUT", "auth/users/ada", {"roles": ["read-only"]})
    key = rest("POST", "auth/keys", {"user": "ada"})
    reader = connect()
    reader.authenticate(key["secret"])
    assert reader.get(get).item.value == put.value
    refused(Code.PERMISSION_DENIED, reader.put, put)
    rest("DELETE", f"auth/keys/{key['id']}")

    def read_until_refused():
        for _ in range(1200):
            reader.get(get)
            time.sleep(0.05)

    check(raised(t.RequestError, read_until_refused).code, Code.UNAUTHENTICATED)


{"data": data, "authentication": authentication}[SCENARIO]()
print("ok")
