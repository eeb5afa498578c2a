"""Drives a node with grpcio: `grpc_client.py CASE HTTP_PORT [ARGUMENT...]`.

The stubs are generated from the published .proto files each time.
"""

import http.client
import json
import os
import signal
import sys
import time
from pathlib import Path

import grpc
import redis
from grpc import StatusCode
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

sys.path.append(str(Path(__file__).resolve().parents[2] / "proto" / "grpc"))
kv, kv_grpc = grpc.protos_and_services("evenkeel/v1/kv.proto")
admin, admin_grpc = grpc.protos_and_services("evenkeel/v1/admin.proto")

MIB = 1 << 20
PATIENCE_S = 60
Health = health_pb2.HealthCheckResponse


class Node:
    """The stubs of one node."""

    def __init__(self, port):
        self.port = int(port)
        options = [("grpc.enable_http_proxy", 0)]
        self.channel = grpc.insecure_channel(f"127.0.0.1:{port}", options)
        self.kv = kv_grpc.KvStub(self.channel)
        self.admin = admin_grpc.AdminStub(self.channel)
        self.health = health_pb2_grpc.HealthStub(self.channel)

    def get(self, key, **fields):
        return self.kv.Get(kv.GetRequest(key=key, **fields))

    def put(self, key, value, **fields):
        return self.kv.Put(kv.PutRequest(key=key, value=value, **fields))

    def delete(self, key, **fields):
        return self.kv.Delete(kv.DeleteRequest(key=key, **fields))

    def cas(self, key, value, **fields):
        request = kv.CompareAndSetRequest(key=key, value=value, **fields)
        return self.kv.CompareAndSet(request)

    def create(self, name, **settings):
        request = admin.CreateKeyspaceRequest(name=name, settings=settings)
        created = self.admin.CreateKeyspace(request)
        retry(lambda: self.delete(b"probe", keyspace=name))
        return created

    def status(self, service=""):
        request = health_pb2.HealthCheckRequest(service=service)
        return self.health.Check(request).status

    def watch(self, service=""):
        request = health_pb2.HealthCheckRequest(service=service)
        responses = self.health.Watch(request, timeout=PATIENCE_S)
        return (response.status for response in responses)

    def wait_until_serving(self):
        assert Health.SERVING in self.watch()

    def http(self, method, path, body=None, headers=None):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, PATIENCE_S)
        connection.request(method, path, body, headers or {})
        return connection.getresponse()

    def raw(self, method, body, **headers):
        """Sends bytes that grpcio would not. Returns the error's status and outcome."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers["content-type"] = "application/grpc"
        response = self.http("POST", f"/evenkeel.v1.Kv/{method}", body, headers)
        number = int(response.headers["grpc-status"])
        status = next(code for code in StatusCode if code.value[0] == number)
        return status, response.headers["evenkeel-outcome"]


def check(found, expected):
    assert found == expected, f"{found!r} is not {expected!r}"


def error_of(call):
    """Returns the status code, the two trailers and the message of a failed call."""
    try:
        response = call()
    except grpc.RpcError as error:
        trailers = dict(error.trailing_metadata())
        code, outcome = trailers.get("evenkeel-code"), trailers.get("evenkeel-outcome")
        return error.code(), code, outcome, error.details()
    raise AssertionError(f"the call returned {response!r}")


def refused(call, status, code, words=""):
    *found, message = error_of(call)
    assert found == [status, code, "not_applied"] and words in message, (found, message)


def invalid(call, words):
    refused(call, StatusCode.INVALID_ARGUMENT, "invalid_argument", words)


def aborted(call):
    refused(call, StatusCode.ABORTED, "condition_failed")


def retry(call):
    """Repeats a call that may meet an election."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            return call()
        except grpc.RpcError:
            if deadline < time.monotonic():
                raise
            time.sleep(0.05)


def frame(message):
    return b"\0" + len(message).to_bytes(4, "big") + message


def keys(node, resp_port):
    node.create("replicated", replication="primary-replica", replicas=1)
    for keyspace in ["", "cache", "replicated"]:
        single_keys(node, {"keyspace": keyspace})
    other_protocols(node, redis.Redis("127.0.0.1", int(resp_port)))
    batches(node)
    transactions(node)
    leases(node)
    scans(node)
    siblings(node)
    topology(node)
    named_settings(node)


def single_keys(node, at):
    key, value = b"\xff\0 /key", bytes(range(256))
    assert not node.get(key, **at).HasField("item")
    aborted(lambda: node.cas(key, value, expected_exists=True, **at))
    first = node.cas(key, value, expected_exists=False, **at).version
    check(node.get(key, **at).item, kv.Item(value=value, version=first))
    aborted(lambda: node.cas(key, b"other", expected_exists=False, **at))
    second = node.cas(key, b"", expected_version=first, **at).version
    aborted(lambda: node.cas(key, b"other", expected_version=first, **at))
    aborted(lambda: node.delete(key, expected_version=first, **at))
    check(node.get(key, **at).item, kv.Item(value=b"", version=second))
    assert node.delete(key, expected_version=second, **at).existed
    assert not node.delete(key, **at).existed
    before_ms = time.time() * 1000
    node.put(key, value, ttl_ms=3_600_000, **at)
    written_ms = node.get(key, **at).item.expires_at_ms - 3_600_000
    assert before_ms - 1000 <= written_ms <= time.time() * 1000 + 1000, written_ms


def other_protocols(node, resp):
    path = "/v1/keyspaces/default/keys/shared"
    version = node.put(b"shared", b"\x00\xfe", ttl_ms=3_600_000).version
    check(resp.get("shared"), b"\x00\xfe")
    check(resp.pexpiretime("shared"), node.get(b"shared").item.expires_at_ms)
    response = node.http("GET", path)
    check((response.read(), response.headers["etag"]), (b"\x00\xfe", f'"{version}"'))
    response = node.http("PUT", path, b"rest", {"if-match": f'"{version}"'})
    version = json.loads(response.headers["etag"])
    check(node.get(b"shared").item, kv.Item(value=b"rest", version=int(version)))
    resp.append("shared", "+resp")
    check(node.get(b"shared").item.value, b"rest+resp")
    aborted(lambda: node.cas(b"shared", b"late", expected_version=int(version)))
    node.put(b"large", b"x" * MIB)
    check(resp.strlen("large"), MIB)


def topology(node):
    stub = admin_grpc.TopologyStub(node.channel)
    check([it.liveness for it in stub.GetTopology(admin.GetStatusRequest()).members], ["alive"])
    settings = {"settings": {"replication": "raft"}, "partitioner": "range", "split_at": ["m"]}
    stub.CreatePartitionedKeyspace(admin.CreatePartitionedKeyspaceRequest(name="ranged", **settings))
    stub.SplitRange(admin.SplitRangeRequest(keyspace="ranged", key=b"\xff"))
    ranges = stub.GetPartitioning(admin.GetKeyspaceRequest(name="ranged")).ranges
    check([it.start for it in ranges], [b"", b"m", b"\xff"])


def named_settings(node):
    stub = admin_grpc.SettingsStub(node.channel)

    def request(**settings):
        return admin.NamedSettings(name="named", settings=settings)

    stub.CreateKeyspaceWithSettings(request(replication="local", ordered="true"))
    stub.AlterKeyspaceSettings(request(ttl_jitter_percent="10", eviction="lru"))
    found = stub.GetKeyspaceSettings(admin.GetKeyspaceRequest(name="named")).settings
    check([found["ordered"], found["ttl_jitter_percent"], found["eviction"]], ["true", "10", "lru"])
    invalid(lambda: stub.AlterKeyspaceSettings(request(jitter="10")), "`jitter: 10`")


def leases(node):
    stub, at = kv_grpc.LeasesStub(node.channel), {"keyspace": "replicated", "key": b"leased"}
    request = kv.GetLeaseRequest(lease_ms=600_000, **at)
    released = stub.GetLease(request).token
    check(stub.GetLease(request).state, "wait")
    assert stub.Release(kv.ReleaseRequest(token=released, **at)).released
    for token, is_stored in [(released, False), (stub.GetLease(request).token, True)]:
        check(stub.Fill(kv.FillRequest(token=token, value=b"v", **at)).stored, is_stored)
    check(stub.GetLease(request), kv.GetLeaseResponse(state="hit", value=b"v"))
    node.delete(**at)


def transactions(node):
    txn = kv_grpc.TransactionsStub(node.channel).Txn
    keys = [b"{a}txn", b"{b}txn"]
    puts = [{"put": {"key": key, "value": key}} for key in keys]
    request = kv.TxnRequest(operations=puts, checks=[{"key": keys[0], "expected_exists": False}])
    check(len(txn(request).results), 2)
    check(txn.future(request).code(), grpc.StatusCode.ABORTED)
    items = [node.get(key).item for key in keys]
    operations = [{kind: {"key": key}} for kind in ["get", "delete"] for key in keys]
    checks = [{"key": keys[1], "expected_version": items[1].version}]
    results = txn(kv.TxnRequest(operations=operations, checks=checks)).results
    check([result.get.item for result in results[:2]], items)
    invalid(lambda: txn(kv.TxnRequest(checks=[{"key": b"a"}])), "checks[0]")


def batches(node):
    operations = [
        {"put": {"key": b"a", "value": b"1"}},
        {"compare_and_set": {"key": b"a", "value": b"2", "expected_exists": False}},
        {"compare_and_set": {"key": b"b", "value": b"3", "expected_exists": False}},
        {"get": {"key": b"a"}},
        {"delete": {"key": b"a"}},
        {"get": {"key": b"a"}},
    ]
    results = node.kv.Batch(kv.BatchRequest(operations=operations)).results
    kinds = ["put", "error", "compare_and_set", "get", "delete", "get"]
    check([result.WhichOneof("response") for result in results], kinds)
    error = results[1].error
    check((error.status, error.code), (10, "condition_failed"))
    check(results[2].compare_and_set.version, node.get(b"b").item.version)
    check(results[3].get.item, kv.Item(value=b"1", version=results[0].put.version))
    assert results[4].delete.existed and not results[5].get.HasField("item")
    elsewhere = [operations[0], {"get": {"keyspace": "cache", "key": b"a"}}]
    request = kv.BatchRequest(operations=elsewhere)
    invalid(lambda: node.kv.Batch(request), "operations[1]")
    assert not node.get(b"a").HasField("item")


def scans(node):
    written = {b"scan/%d" % number: b"%d" % number for number in range(250)}
    puts = [{"put": {"key": key, "value": value}} for key, value in written.items()]
    node.kv.Batch(kv.BatchRequest(operations=puts))
    request = kv.ScanRequest(prefix=b"scan/", limit=40, with_values=True)
    found = {}
    while True:
        page = node.kv.Scan(request)
        assert len(page.entries) <= 40
        found |= {entry.key: entry.item.value for entry in page.entries}
        if not page.next_page_token:
            break
        request.page_token = page.next_page_token
    check(found, written)
    invalid(lambda: node.kv.Scan(kv.ScanRequest(page_token="?")), "token")


def siblings(node):
    node.create("carts", replication="multi-master", replicas=1, conflicts="siblings")
    at = {"keyspace": "carts", "consistency": kv.CONSISTENCY_ALL}
    context = node.get(b"cart", **at).context
    assert not node.put(b"cart", b"milk", context=context, **at).HasField("version")
    node.put(b"cart", b"eggs", context=context, **at)
    both = node.get(b"cart", **at)
    check(sorted(sibling.value for sibling in both.siblings), [b"eggs", b"milk"])
    check(both.item.value, both.siblings[0].value)
    node.put(b"cart", b"eggs,milk", context=both.context, **at)
    merged = node.get(b"cart", **at)
    check([sibling.value for sibling in merged.siblings], [b"eggs,milk"])
    node.delete(b"cart", context=merged.context, **at)
    assert not node.get(b"cart", **at).HasField("item")
    invalid(
        lambda: node.cas(b"cart", b"", expected_exists=False, keyspace="carts"),
        "multi-master",
    )
    invalid(lambda: node.put(b"cart", b"", context=merged.context), "multi-master")


def administration(node, backup_path):
    stub = node.admin
    status = stub.GetStatus(admin.GetStatusRequest())
    check((status.nodes, status.nodes_connected), (1, 1))
    shards = stub.ListShards(admin.ListShardsRequest()).shards
    check([shard.leader for shard in shards], [status.node] * 4)
    check((shards[0].first_slot, shards[3].last_slot), (0, 16383))

    created = node.create("orders", replication="paxos", shards=2, number=7)
    check((created.number, created.shards, created.replication), (7, 2, "paxos"))
    exists = StatusCode.ALREADY_EXISTS, "already_exists"
    refused(lambda: node.create("orders", replication="local"), *exists)
    invalid(lambda: node.create("x", replication="local", number=300), "`number`")
    settings = {"memory_max_bytes": 32 * MIB}
    stub.AlterKeyspace(admin.AlterKeyspaceRequest(name="orders", settings=settings))
    altered = stub.GetKeyspace(admin.GetKeyspaceRequest(name="orders"))
    check(altered.memory_max_bytes, 32 * MIB)
    listed = stub.ListKeyspaces(admin.ListKeyspacesRequest()).keyspaces
    assert {"default", "cache", "orders"} <= {keyspace.name for keyspace in listed}
    stub.DropKeyspace(admin.DropKeyspaceRequest(name="orders"))
    missing = StatusCode.NOT_FOUND, "keyspace_not_found"
    refused(lambda: node.get(b"key", keyspace="orders"), *missing)

    # More than a client accepts in one message.
    for number in range(6):
        node.put(b"{backup}%d" % number, os.urandom(MIB))
    chunks = stub.Backup(admin.BackupRequest())
    Path(backup_path).write_bytes(b"".join(chunk.data for chunk in chunks))

    def states():
        nodes = stub.ListNodes(admin.ListNodesRequest()).nodes
        return {member.name: member.state for member in nodes}

    added = stub.AddNode(admin.AddNodeRequest(name="second"))
    check(states(), {status.node: "up", "second": "pending"})
    removed = stub.RemoveNode(admin.RemoveNodeRequest(name="second"))
    assert added.epoch < removed.epoch
    check(states(), {status.node: "up"})
    check(stub.Rebalance(admin.RebalanceRequest()).replicas_moved, 0)
    request = admin.DrainNodeRequest(name="third")
    refused(lambda: stub.DrainNode(request), StatusCode.NOT_FOUND, "not_found", "third")


def bad_requests(node):
    def send(path, message, **options):
        return lambda: node.channel.unary_unary(path)(message, **options)

    unimplemented = StatusCode.UNIMPLEMENTED, "not_found"
    for service in ["evenkeel.v1.Kv", "other.Service", "grpc.reflection.v2.Other"]:
        refused(send(f"/{service}/Nothing", b""), *unimplemented, service)
    for method in ["Kv/Put", "Kv/Batch", "Admin/AddNode"]:
        invalid(send(f"/evenkeel.v1.{method}", b"\x0a\x7f"), "decode")
    invalid(lambda: node.get(b"key", consistency=9), "consistency")
    invalid(lambda: node.cas(b"key", b"value"), "expected_version")

    too_large = StatusCode.INVALID_ARGUMENT, "too_large"
    refused(lambda: node.put(b"k" * 4097, b""), *too_large, "4096")
    refused(lambda: node.put(b"key", b"v" * (8 * MIB + 1)), *too_large, str(8 * MIB))
    empty_operations = b"\x12\x00" * 500_000
    refused(send("/evenkeel.v1.Kv/Batch", empty_operations), *too_large, "500000")
    exhausted = StatusCode.RESOURCE_EXHAUSTED, "too_large"
    refused(lambda: node.put(b"key", b"v" * (13 * MIB)), *exhausted)
    names = admin.RebalanceRequest(without=[""] * 10_000)
    refused(lambda: node.admin.Rebalance(names), *exhausted, "16384")

    put = kv.PutRequest(key=b"key", value=b"v" * 1000).SerializeToString()
    compressed = send("/evenkeel.v1.Kv/Put", put, compression=grpc.Compression.Gzip)
    refused(compressed, StatusCode.UNIMPLEMENTED, "invalid_argument", "compression")
    malformed = StatusCode.INVALID_ARGUMENT, "not_applied"
    whole = frame(put)
    for body in [b"", whole[:3], whole[:-1], whole * 2, b"\x07" + whole[1:]]:
        check(node.raw("Put", body), malformed)
    check(node.raw("Put", whole, grpc_timeout="soon"), malformed)
    expired = StatusCode.DEADLINE_EXCEEDED, "not_applied"
    check(node.raw("Put", whole, grpc_timeout="0n"), expired)
    assert not node.get(b"key").HasField("item")


def reflection_stream(node):
    """Returns the names of the services, and a call that stays open."""

    def requests():
        yield reflection_pb2.ServerReflectionRequest(list_services="")
        time.sleep(PATIENCE_S)

    stub = reflection_pb2_grpc.ServerReflectionStub(node.channel)
    call = stub.ServerReflectionInfo(requests())
    return {it.name for it in next(call).list_services_response.service}, call


def shutdown(node, process_id):
    for service in ["", "evenkeel.v1.Kv", "evenkeel.v1.Admin"]:
        check(node.status(service), Health.SERVING)
    refused(lambda: node.status("other"), StatusCode.NOT_FOUND, "not_found")
    known, unknown = node.watch("evenkeel.v1.Kv"), node.watch("other")
    check((next(known), next(unknown)), (Health.SERVING, Health.SERVICE_UNKNOWN))
    services, reflection = reflection_stream(node)
    assert {"evenkeel.v1.Kv", "evenkeel.v1.Admin", "grpc.health.v1.Health"} < services
    os.kill(int(process_id), signal.SIGTERM)
    # A stream that the node does not end with OK raises an error here.
    check(list(known), [Health.NOT_SERVING])
    check((list(unknown), list(reflection)), ([], []))


def authentication(node, key):
    denied = StatusCode.UNAUTHENTICATED, "unauthenticated"
    put = kv.PutRequest(key=b"key", value=b"value")
    refused(lambda: node.kv.Put(put), *denied)
    refused(lambda: node.put(b"key", b"v" * MIB), *denied)
    refused(lambda: node.admin.GetStatus(admin.GetStatusRequest()), *denied)
    refused(lambda: next(node.admin.Backup(admin.BackupRequest())), *denied)
    # The login is checked before the message is decoded.
    refused(lambda: node.channel.unary_unary("/evenkeel.v1.Kv/Put")(b"\xff"), *denied)
    wrong = [("authorization", f"Bearer {key}x")]
    refused(lambda: node.kv.Put(put, metadata=wrong), *denied)
    assert "evenkeel.v1.Kv" in reflection_stream(node)[0]
    login = [("authorization", f"Bearer {key}")]
    assert not node.kv.Get(kv.GetRequest(key=b"key"), metadata=login).HasField("item")
    assert node.kv.Put(put, metadata=login).HasField("version")
    # The login of one call does not apply to the next.
    refused(lambda: node.get(b"key"), *denied)


def quorum_loss(node, *other_process_ids):
    def signal_others(number):
        for process_id in other_process_ids:
            os.kill(int(process_id), number)

    name = node.admin.GetStatus(admin.GetStatusRequest()).node
    lead = admin.TransferLeaderRequest(shard=0, to=name)
    try:
        # The write is proposed only if it arrives before the leader notices the loss.
        for _ in range(10):
            signal_others(signal.SIGCONT)
            retry(lambda: node.admin.TransferLeader(lead))
            retry(lambda: node.put(b"before", b"1"))
            signal_others(signal.SIGSTOP)
            write = node.kv.Put.future(kv.PutRequest(key=b"during", value=b"2"))
            if write.code() == StatusCode.UNKNOWN:
                break
        unknown = StatusCode.UNKNOWN, "outcome_unknown", "unknown"
        check(error_of(write.result)[:3], unknown)

        assert Health.NOT_SERVING in node.watch()
        unavailable = StatusCode.UNAVAILABLE, "unavailable"
        refused(lambda: node.put(b"refused", b"3"), *unavailable)
        refused(lambda: node.get(b"before"), *unavailable)
        # grpcio reports a deadline by itself, so only a raw request shows that the node does.
        put = frame(kv.PutRequest(key=b"late", value=b"4").SerializeToString())
        get = frame(kv.GetRequest(key=b"before").SerializeToString())
        expired = StatusCode.DEADLINE_EXCEEDED
        check(node.raw("Put", put, grpc_timeout="500m"), (expired, "unknown"))
        check(node.raw("Get", get, grpc_timeout="100m"), (expired, "not_applied"))
    finally:
        signal_others(signal.SIGCONT)
    node.wait_until_serving()
    check(retry(lambda: node.get(b"before")).item.value, b"1")
    assert not retry(lambda: node.get(b"refused")).HasField("item")


def main(case, port, *arguments):
    cases = [keys, administration, bad_requests, shutdown, authentication, quorum_loss]
    node = Node(port)
    node.wait_until_serving()
    {function.__name__: function for function in cases}[case](node, *arguments)
    print("ok")


if __name__ == "__main__":
    main(*sys.argv[1:])
