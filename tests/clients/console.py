"""Uses the web console of a three-node cluster in headless Chromium.

Usage: console.py CHROMIUM URL ADMIN_KEY_FILE RESP_PORT NODE_1_PID NODE_3_PID

URL and RESP_PORT are the listeners of node 1. The last steps kill nodes 3 and 1.
"""

import contextlib
import http.client
import http.server
import json
import os
import re
import signal
import sys
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

import redis
from playwright.sync_api import expect, sync_playwright

CHROMIUM, URL, KEY_FILE, RESP_PORT, NODE_1_PID, NODE_3_PID = sys.argv[1:]
ADMIN_KEY = Path(KEY_FILE).read_text().strip()
TIMEOUT_S = 90
MARKUP = '<img src="x" onerror="document.title=1"><b>bold</b>'


def api(method, path, body=None):
    """Calls the REST API as the admin, and repeats a request that was not applied."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    headers = {
        "Authorization": f"Bearer {ADMIN_KEY}",
        "Accept": "application/json",
        "Content-Type": "application/json",
    }
    request = urllib.request.Request(f"{URL}/v1{path}", data, headers, method=method)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return json.loads(opener.open(request, timeout=TIMEOUT_S).read() or "null")
        except urllib.error.HTTPError as error:
            problem = json.load(error)
            if problem["code"] == "not_found":
                return problem
            assert error.code == 503 and time.monotonic() < deadline, problem
            time.sleep(0.2)


class PrefixProxy(http.server.BaseHTTPRequestHandler):
    """Serves node 1 under /store/ and /other/. Makes entity tags weak, as compression does."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        # The browser abandons requests when it leaves a page.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self):
        match = re.fullmatch("/(?:store|other)(/.*)", self.path)
        if not match:
            self.send_error(404)
            return
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        address = urllib.parse.urlsplit(URL).netloc
        with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as node:
            node.request(self.command, match[1], body or None, dict(self.headers))
            response = node.getresponse()
            content = response.read()
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name not in ("content-length", "transfer-encoding"):
                self.send_header(name, f"W/{value}" if name == "etag" else value)
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def do_HEAD(self):
        self.do_GET()

    def do_PUT(self):
        self.do_GET()


def put_keys(keyspace, keys):
    puts = [{"op": "put", "key": key, "value": ""} for key in keys]
    api("POST", f"/keyspaces/{keyspace}/batch", {"operations": puts})


def key_path(keyspace, key):
    return f"/keyspaces/{keyspace}/keys/{urllib.parse.quote(key, safe='')}"


def click(scope, name):
    scope.get_by_role("button", name=name, exact=True).click()


def fill(scope, label, text):
    scope.get_by_label(label, exact=True).fill(text)


def submit(page, action):
    """Submits the open dialog, and waits until it has closed."""
    dialog = page.get_by_role("dialog").filter(has=page.locator("form"))
    click(dialog, action)
    expect(dialog).to_have_count(0)


def visit(page, title):
    page.get_by_role("navigation").get_by_role("link", name=title, exact=True).click()
    expect(page).to_have_title(f"{title} · Evenkeel")


def open_key(page, keyspace, key):
    page.goto(f"{URL}/#/keys?{urllib.parse.urlencode({'keyspace': keyspace, 'key': key})}")
    detail = page.get_by_role("region", name="Selected key")
    expect(detail.get_by_role("heading", level=2)).to_have_text(key)
    return detail


def search(page, text):
    fill(page, "Key prefix or pattern", text)
    click(page, "Search")
    return page.get_by_role("region", name="Matching keys")


def value_of(detail):
    return detail.get_by_role("group", name="Value")


def sign_in(page, key):
    fill(page, "API key or token", key)
    page.keyboard.press("Enter")


def signs_in_only_with_a_valid_key(page):
    sign_in(page, "not-the-admin-key-0123456789-0123456789")
    expect(page.locator("form .notice.bad")).to_be_visible()
    sign_in(page, ADMIN_KEY)
    expect(page.get_by_role("heading", name="The cluster is healthy")).to_be_visible()
    throughput = page.get_by_role("region", name="Throughput")
    expect(throughput.get_by_role("listitem")).to_have_text([re.compile(r"^node-\d\d")] * 3)
    page.reload()
    expect(page.get_by_role("button", name="Sign out")).to_be_visible()


def edits_a_key_and_keeps_its_ttl(page):
    path = key_path("default", "greeting")
    api("PUT", f"{path}?ttl_ms=7200000", b"hello")
    expiry = api("GET", path)["expires_at_ms"]
    visit(page, "Keys")
    page.get_by_role("link", name="greeting").click()
    detail = page.get_by_role("region", name="Selected key")
    click(detail, "Edit")
    page.get_by_role("textbox", name="Value").fill('{"id":12345678901234567890}')
    submit(page, "Save")
    expect(value_of(detail)).to_have_text('{ "id": 12345678901234567890 }')
    # The browser's clock is an hour ahead.
    assert abs(api("GET", path)["expires_at_ms"] - expiry) < TIMEOUT_S * 1000

    click(detail, "Set TTL")
    page.get_by_label("Expires").select_option("Never")
    submit(page, "Save")
    assert api("GET", path).get("expires_at_ms") is None


def refuses_to_overwrite_a_concurrent_change(page):
    detail = page.get_by_role("region", name="Selected key")
    expect(detail).to_contain_text("Never")
    click(detail, "Edit")
    api("PUT", key_path("default", "greeting"), b"theirs")
    click(page, "Save")
    expect(page.get_by_role("dialog")).to_contain_text("changed or deleted after you opened it")
    page.keyboard.press("Escape")
    expect(value_of(detail)).to_have_text("theirs")


def shows_markup_and_invisible_characters_as_text(page):
    key = MARKUP.encode() + b"\xff\n" + "\u202e".encode()
    api("PUT", key_path("default", key), MARKUP.encode())
    search(page, "<img")
    page.get_by_role("link", name=MARKUP + r"\xff\n\u{202e}").click()
    detail = page.get_by_role("region", name="Selected key")
    expect(value_of(detail)).to_have_text(MARKUP)
    expect(page.locator("main img, main b")).to_have_count(0)
    click(detail, "Delete")
    submit(page, "Delete")
    expect(detail).to_contain_text("This key does not exist")
    assert api("GET", key_path("default", key))["code"] == "not_found"


def creates_a_binary_key(page):
    click(page, "Create key")
    dialog = page.get_by_role("dialog")
    fill(dialog, "Key", r"..\x00")
    dialog.get_by_role("radio", name="Hex").check()
    dialog.get_by_role("textbox", name="Value").fill("ff 0d 0a 00")
    submit(page, "Create")
    expect(value_of(page)).to_contain_text("ff 0d 0a 00")
    assert api("GET", key_path("default", b"..\x00"))["value_base64"] == "/w0KAA=="


def pages_through_collections_and_deletes_them(page):
    client = redis.Redis("127.0.0.1", int(RESP_PORT), password=ADMIN_KEY)
    client.hset("c:hash", MARKUP, b"\xff")
    client.sadd("c:set", MARKUP)
    client.zadd("c:zset", {"a": 1.5, MARKUP: "-inf"})
    client.rpush("c:list", *range(50), "x" * 2048)
    types = search(page, "c:").locator("td[data-label='Type']")
    expect(types).to_have_text(["Hash", "List", "Set", "Sorted set"])
    detail = open_key(page, "default", "c:list")
    click(detail, "Next")
    click(detail, "x" * 160 + "… (2 KiB)")
    expect(value_of(page)).to_have_text("x" * 2048)
    click(page, "Close")
    click(detail, "Previous")
    expect(detail.get_by_role("status")).to_have_text("Page 1: 50 of 51 elements")
    rows = {"c:hash": [MARKUP, r"\xff", "None"], "c:set": [MARKUP], "c:zset": ["0", MARKUP, "-inf", "1", "a", "1.5"]}
    for key, cells in rows.items():
        expect(open_key(page, "default", key).locator("td:not(.buttons)")).to_have_text(cells)
        expect(detail.locator("header button")).to_have_text(["Reload", "Add element", "Set TTL", "Rename", "Delete"])
        click(detail, "Delete")
        submit(page, "Delete")
        assert not client.exists(key)


def create_and_edit(page, client, kinds):
    dialog, detail = page.get_by_role("dialog"), page.get_by_role("region", name="Selected key")
    for kind, other, read, expected in [
        ("hash", "Field", client.hgetall, {"2": "3"}),
        ("list", None, lambda key: client.lrange(key, 0, -1), ["3"]),
        ("set", None, client.smembers, {"3"}),
        ("zset", "Score", lambda key: client.zrange(key, 0, -1, withscores=True), [("2", 3)]),
        ("stream", "Field", lambda key: [it[1] for it in client.xrange(key)], [{"2": "2"}]),
    ]:
        if kind not in kinds:
            continue
        click(page, "Create key")
        fill(dialog, "Key", kind)
        dialog.get_by_label("Type").select_option(kind)
        dialog.get_by_label("Expires").select_option("after")
        fill(dialog, "TTL", "60")
        for text, action in [("1", "Create"), ("2", "Add")]:
            if action == "Add":
                click(detail, "Add element")
            for label in filter(None, ["Value", other]):
                fill(dialog, label, text)
            submit(page, action)
            expect(detail.get_by_role("heading", level=2)).to_have_text(kind)
            expect(detail.locator("tbody tr")).to_have_count(int(text))
        click(detail.locator("tbody tr").first, "Remove")
        submit(page, "Remove")
        expect(detail.locator("tbody tr")).to_have_count(1)
        if kind != "stream":
            click(detail, "Edit")
            fill(dialog, "Score" if kind == "zset" else "Value", "3")
            submit(page, "Save")
        assert read(kind) == expected and client.ttl(kind) > 3000, kind
        click(detail, "Set TTL")
        dialog.get_by_label("Expires").select_option("default")
        submit(page, "Save")
        assert client.ttl(kind) == -1


def connect(number):
    return redis.Redis("127.0.0.1", int(RESP_PORT), number, ADMIN_KEY, decode_responses=True, protocol=2)


def creates_and_edits_every_type(page):
    client, dialog = connect(0), page.get_by_role("dialog")
    create_and_edit(page, client, ["hash", "list", "set", "zset", "stream"])
    client.hexpire("hash", 900, "2")
    click(open_key(page, "default", "hash"), "Edit")
    client.hincrby("hash", "2", 1)
    click(dialog, "Save")
    expect(dialog).to_contain_text("changed or moved")
    client.hincrby("hash", "2", -1)
    submit(page, "Save")
    assert client.httl("hash", "2")[0] > 0


def shows_sets_and_removes_the_ttl_of_a_field(page):
    client, dialog = connect(0), page.get_by_role("dialog")
    client.hset("session", mapping={MARKUP: 1, "other": 2})
    row = open_key(page, "default", "session").get_by_role("row", name="bold")
    click(row, "TTL")
    fill(dialog, "TTL", "2970")
    submit(page, "Save")
    expect(row.locator("td[data-label='TTL']")).to_have_text("2 d 1 h")
    assert client.httl("session", "other") == [-1] and client.ttl("session") == -1
    click(row, "TTL")
    dialog.get_by_label("Expires").select_option("Never")
    submit(page, "Save")
    expect(row.locator("td[data-label='TTL']")).to_have_text("None")
    click(row, "TTL")
    fill(dialog, "TTL", "1")
    client.hdel("session", MARKUP)
    click(dialog, "Save")
    expect(dialog).to_contain_text("no longer exists")
    click(dialog, "Cancel")


def renames_a_key_and_replaces_another_only_on_request(page):
    client, dialog = connect(0), page.get_by_role("dialog")
    client.rpush("name:old", "kept")
    client.expire("name:old", 9000)
    client.set(f"name:{MARKUP}", "taken")
    listing = search(page, "name:")
    listing.get_by_role("link", name="name:old").click()
    click(page, "Rename")
    fill(dialog, "New name", f"name:{MARKUP}")
    click(dialog, "Rename")
    expect(dialog).to_contain_text("nothing was renamed")
    assert client.get(f"name:{MARKUP}") == "taken"
    dialog.get_by_role("checkbox").check()
    submit(page, "Rename")
    expect(page.get_by_role("region", name="Selected key").get_by_role("heading")).to_have_text(f"name:{MARKUP}")
    expect(listing.locator("td:nth-child(-n+2)")).to_have_text([f"name:{MARKUP}", "List"])
    assert client.lrange(f"name:{MARKUP}", 0, -1) == ["kept"] and client.ttl(f"name:{MARKUP}") > 8000


def shows_a_tree_of_prefixes_and_filters_by_type(page):
    client, odd = connect(0), f"t:{MARKUP}*:"
    client.mset(dict.fromkeys(["t:a:", "t:a:1", "t:a:deep:er:1", "t:a:deep:er:2", "t:b:only", odd + "1"], ""))
    for key in ["t:a:set", odd + "2"]:
        client.sadd(key, 1)
    listing = search(page, "t:")
    names = listing.locator("td[data-label='Key']")
    page.get_by_label("View").select_option("Tree")
    expect(names).to_have_text([odd, "t:a:", "t:b:only"])
    expect(listing.locator("td[data-label='Size']")).to_have_text(["2 keys", "5 keys", "0 B"])
    expect(listing.locator("td[data-label='Type']")).to_have_text(["", "", "String"])
    assert listing.bounding_box()["width"] == page.get_by_role("search").bounding_box()["width"]
    click(listing, "t:a:")
    click(listing, "t:a:deep:er:")
    deep = ["t:a:deep:er:", "t:a:deep:er:1", "t:a:deep:er:2"]
    expect(names).to_have_text([odd, "t:a:", "t:a:", "t:a:1", *deep, "t:a:set", "t:b:only"])
    expect(listing.locator(".table")).to_have_css("max-height", "none")
    expect(page.locator("main img, main b")).to_have_count(0)
    listing.get_by_role("link", name=f"Search {odd}").click()
    expect(names).to_have_text([odd + "1", odd + "2"])
    search(page, "t:")
    page.get_by_label("Type").select_option("Set")
    page.reload()
    expect(names).to_have_text([odd + "2", "t:a:set"])


def delete_all(page, keyspace, result):
    click(page, "Delete all")
    fill(page, f"Type {keyspace} to confirm", keyspace)
    submit(page, "Delete keys")
    expect(page.get_by_text(result)).to_be_visible()


def deletes_all_keys_of_a_type_or_a_pattern(page):
    client = connect(0)
    delete_all(page, "default", "Deleted 2 keys.")
    assert len(client.keys("t:*")) == 6 and not client.exists("t:a:set")
    client.mset({f"old:{number}:{end}": "" for number in range(600) for end in "ab"})
    page.goto(f"{URL}/#/keys?keyspace=default&prefix=old:*:a")
    expect(page.get_by_role("link", name=re.compile("^old:")).first).to_be_visible()
    fill(page, "Key prefix or pattern", "old:1:a")
    expect(page.get_by_role("button", name="Delete all")).to_have_count(0)
    fill(page, "Key prefix or pattern", "old:*:a")
    click(page, "Delete all")
    fill(page, "Type default to confirm", "yes")
    click(page, "Delete keys")
    expect(page.get_by_role("dialog")).to_contain_text("nothing was deleted")
    click(page, "Cancel")
    delete_all(page, "default", "Deleted 600 keys.")
    expect(page.get_by_text("No key matches")).to_be_visible()
    assert sorted(client.keys("old:*")) == sorted(f"old:{number}:b" for number in range(600))
    client.delete(*client.keys("old:*"))


def searches_a_key_and_shows_consumer_groups_and_memory(page):
    client = redis.Redis("127.0.0.1", int(RESP_PORT), password=ADMIN_KEY)
    client.rpush("app:long:list", *(f"v{it}" for it in range(1200)))
    client.eval("for i = 0, 1199 do redis.call('xadd', KEYS[1], i .. '-1', 'field', 'v' .. i) end", 1, "app:jobs")
    client.xgroup_create("app:jobs", MARKUP, 0)
    client.xreadgroup(MARKUP, "worker", {"app:jobs": ">"}, count=2)
    for key, start in [("app:long:list", "From index"), ("app:jobs", "From ID")]:
        detail = open_key(page, "default", key)
        first = detail.locator("td[data-label='Value']").first
        detail.get_by_label("Order").select_option("Reverse")
        expect(first).to_have_text("v1199")
        click(detail, "Next")
        expect(first).to_have_text("v1149")
        for label, text, value in [(start, "1100", "v1100"), ("Contains", "v0", "v0")]:
            fill(detail, label, text)
            click(detail, "Find")
            expect(first).to_have_text(value)
    groups = page.get_by_role("region", name="Consumer groups")
    expect(groups.get_by_role("cell")).to_have_text([MARKUP, "1", "2", "1,198", "Show"])
    groups.get_by_role("button").click()
    expect(page.get_by_role("dialog").locator("td[data-label='ID']")).to_have_text(["0-1", "1-1"])
    click(page, "Close")
    visit(page, "Memory")
    page.get_by_role("link", name="app:", exact=True).click()
    expect(page.get_by_role("main").get_by_role("link")).to_have_text(["app:long:", "app:jobs", "app:long:list"])


def runs_commands(page):
    visit(page, "Commands")
    for line, reply in [
        (r"""RPUSH typed "a \"b\"\xff" '<b>\n'""", "(integer) 2"),
        ("lrange typed 0 -1", r'1) "a "b"\xff" 2) "<b>\\n"'),
        ("GET typed", "(error) WRONGTYPE"),
        ('GET "typed', "not closed"),
        ("INFO server", "redis_version:"),
    ]:
        fill(page, "Command", line)
        page.keyboard.press("Enter")
        expect(page.locator("samp").first).to_contain_text(reply)
    page.keyboard.press("ArrowUp")
    expect(page.get_by_label("Command", exact=True)).to_have_value(line)


def asks_before_a_flush(page):
    api("PUT", key_path("cache", "flushed"), b"")
    page.goto(f"{URL}/#/commands?keyspace=cache")
    for line, name in [("'flushall' async", "all"), ("evenkeel keyspace drop shared", "shared"), ("FlushDb", "cache")]:
        fill(page, "Command", line)
        page.keyboard.press("Enter")
        fill(page, f"Type {name} to confirm", name)
        assert "value" in api("GET", key_path("cache", "flushed"))
        if name == "cache":
            submit(page, "Run command")
        else:
            click(page, "Cancel")
        expect(page.locator("samp").first).to_have_text("OK" if name == "cache" else "(cancelled)")
    assert api("GET", key_path("cache", "flushed"))["code"] == "not_found" and connect(0).exists("typed")
    visit(page, "Keys")


def sorts_keys_across_pages_and_continues_a_paused_search(page):
    keys = sorted(f"item:{number}" for number in range(1001))
    put_keys("cache", keys[:500])
    put_keys("cache", keys[500:])
    page.get_by_label("Keyspace", exact=True).select_option("cache")
    listing = page.get_by_role("region", name="Matching keys")
    status = listing.get_by_role("status")
    expect(status).to_contain_text("Search paused")
    while status.inner_text() != "1,001 keys":
        click(listing, "Continue")
        expect(status).not_to_contain_text("Searching")
    expect(listing.get_by_role("link")).to_have_text(keys[:50])
    click(listing, "Next")
    expect(listing.get_by_role("link")).to_have_text(keys[50:100])


def finds_keys_by_pattern_and_shows_their_ttl_and_size(page):
    put_keys("cache", ["user:*", "user:2:cart", "users?[1]"])
    api("PUT", key_path("cache", "user:1") + "?ttl_ms=178200000", b"x" * 2048)
    for text, keys in [("user:?", ["user:*", "user:1"]), ("user:[12]", ["user:1"])]:
        listing = search(page, text)
        listing.get_by_role("link", name="Search as a pattern").click()
        expect(listing.get_by_role("link")).to_have_text(keys)
    for text, keys in [
        (r"user:\*", ["user:*"]),
        ("*:cart", ["user:2:cart"]),
        ("u*:?", ["user:*", "user:1"]),
        ("users?[", ["users?[1]"]),
        ("user:[0-9]*", ["user:1", "user:2:cart"]),
        (r"user[^:]\?\[*", ["users?[1]"]),
        (r"user:[*\-0]*", ["user:*"]),
        ("user:*", ["user:*", "user:1", "user:2:cart"]),
    ]:
        listing = search(page, text)
        expect(listing.get_by_role("link")).to_have_text(keys)
    cells = listing.get_by_role("row", name="user:1").get_by_role("cell")
    expect(cells).to_have_text(["user:1", "String", "2 d 1 h", "2 KiB"])

    cells = listing.get_by_role("row", name="user:*").get_by_role("cell")
    expect(cells).to_have_text(["user:*", "String", "None", "0 B"])
    click(page, "Open exact key")
    click(page, "Edit")
    page.get_by_role("textbox", name="Value").fill("star")
    submit(page, "Save")
    expect(cells).to_have_text(["user:*", "String", "None", "4 B"])


def works_behind_a_proxy_with_a_path_prefix_and_weak_entity_tags(page):
    proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), PrefixProxy)
    # The browser opens more connections at once than the default backlog holds.
    proxy.socket.listen(64)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    origin = f"http://127.0.0.1:{proxy.server_port}"
    api("PUT", key_path("default", "proxied"), b"old")
    for path in ["/store/", "/store/console", "/store/console/"]:
        page.goto(origin + path)
        if path == "/store/":
            sign_in(page, ADMIN_KEY)
        visit(page, "Keys")
        expect(page).to_have_url(f"{origin}{path}#/keys")
    with page.expect_response(re.compile("/keys/~")) as read:
        page.get_by_role("link", name="proxied").click()
    version = page.get_by_role("definition").get_by_text(read.value.json()["version"], exact=True)
    expect(version).to_be_visible()
    click(page, "Edit")
    page.get_by_role("textbox", name="Value").fill("new")
    with page.expect_request(lambda request: request.method == "PUT") as write:
        submit(page, "Save")
    assert write.value.headers["if-match"] == read.value.headers["etag"]
    expect(value_of(page)).to_have_text("new")

    # Another prefix may be another cluster, which must not get the credential.
    page.goto(f"{origin}/other/")
    expect(page).to_have_title("Sign in · Evenkeel")
    page.route("**/v1/auth/whoami", lambda route: route.fulfill(status=502))
    sign_in(page, ADMIN_KEY)
    expect(page.get_by_text("The proxy got no answer from the node")).to_be_visible()
    page.unroute_all(behavior="wait")
    page.goto(URL)


def creates_and_alters_a_keyspace(page):
    visit(page, "Keyspaces")
    click(page, "Create keyspace")
    dialog = page.get_by_role("dialog")
    fill(dialog, "Name", "carts")
    expect(dialog.get_by_label("Consistency")).to_have_count(0)
    replication = dialog.get_by_label("Replication", exact=True)
    dialog.get_by_role("radio", name="Cache in memory").check()
    expect(replication.locator("option")).to_have_text(["primary-replica", "local"])
    replication.select_option("local")
    expect(dialog.get_by_label("Partitioner")).to_have_count(0)
    dialog.get_by_role("radio", name="Store").check()
    replication.select_option("multi-master")
    dialog.get_by_label("Partitioner").select_option("ring")
    fill(dialog, "Shards", "2")
    submit(page, "Create")
    click(page, "Alter carts")
    dialog.get_by_label("Consistency").select_option("all")
    expect(dialog.get_by_label("Partitioner")).to_have_count(0)
    submit(page, "Save")
    expect(page.get_by_role("row", name="carts")).to_contain_text("siblings, all")
    expect(page.get_by_role("row", name="carts")).to_contain_text("ring")


def lists_unused_redis_databases_on_request(page):
    put_keys("default-3", ["job"])
    visit(page, "Keyspaces")
    databases = page.get_by_role("row", name="Redis database")
    expect(databases).to_have_count(1)
    expect(databases).to_contain_text("Redis database 3")
    click(page, "Show all Redis databases")
    expect(databases).to_have_count(15)
    click(page, "Show fewer Redis databases")
    expect(databases).to_have_count(1)


def resolves_siblings(page):
    path = key_path("carts", "cart")
    context = api("GET", path)["context"]
    for value in [b"apples", b"bread"]:
        api("PUT", f"{path}?context={context}", value)
    detail = open_key(page, "carts", "cart")
    expect(detail).to_contain_text("This key has 2 siblings")
    click(detail.get_by_role("region").filter(has_text="apples"), "Keep this one")
    submit(page, "Keep")
    expect(value_of(detail)).to_have_text(["apples"])
    assert [sibling["value"] for sibling in api("GET", path)["siblings"]] == ["apples"]


def creates_and_edits_the_types_that_merge(page):
    client = connect(api("GET", "/keyspaces/carts")["number"])
    create_and_edit(page, client, ["hash", "set", "zset"])
    expect(page.get_by_role("button", name="Rename")).to_have_count(0)
    expect(search(page, "*set").get_by_role("link")).to_have_text(["set", "zset"])
    delete_all(page, "carts", "Deleted 2 keys.")
    assert sorted(client.keys()) == ["cart", "hash"]


def drops_a_keyspace_only_after_its_name_is_typed(page):
    visit(page, "Keyspaces")
    click(page, "Drop carts")
    fill(page, "Type carts to confirm", "cart")
    click(page, "Drop keyspace")
    expect(page.get_by_role("dialog")).to_contain_text("nothing was dropped")
    fill(page, "Type carts to confirm", "carts")
    submit(page, "Drop keyspace")
    expect(page.get_by_role("row", name="carts")).to_have_count(0)


def lists_and_splits_key_ranges(page):
    click(page, "Create keyspace")
    dialog = page.get_by_role("dialog")
    fill(dialog, "Name", "orders")
    dialog.get_by_role("radio", name="Cache on disk").check()
    expect(dialog).to_contain_text("This keyspace will delete keys")
    dialog.get_by_label("Replication", exact=True).select_option("raft")
    dialog.get_by_role("radio", name="Store").check()
    dialog.get_by_label("Partitioner").select_option("range")
    fill(dialog, "Split keys", MARKUP)
    submit(page, "Create")
    expect(page.get_by_role("row", name="orders")).to_contain_text("Storeraft")
    for key in ["1", "a", "b", "z"]:
        api("PUT", key_path("orders", key), b"value")
    click(page, "Ranges of orders")
    starts, states, counts = (page.locator(f"td[data-label='{title}']") for title in ["Begins at", "State", "Keys"])
    expect(starts).to_have_text(["The lowest key", MARKUP])
    expect(counts).to_have_text(["1", "3"])
    click(page, "Split")
    fill(dialog, "Split key", r"m\xff")
    submit(page, "Split")
    expect(starts).to_have_text(["The lowest key", MARKUP, r"m\xff"])
    expect(states).to_have_text(["Ready"] * 3)
    expect(counts).to_have_text(["1", "2", "1"])
    visit(page, "Nodes")
    api("DELETE", "/keyspaces/orders")


def groups_the_conditions_of_all_nodes(page):
    def condition(number, kind, message, peer=None):
        node = f"node-{number}"
        return {"node": node, "kind": kind, "peer": peer, "message": message, "duration_ms": 5000}

    conditions = [condition(number, "peer_down", "silent", "node-1") for number in range(2, 33)]
    conditions += [condition(number, "certificate_expiring", "renew it") for number in [10, 4]]
    conditions.append(condition(5, "disk_full", MARKUP))
    status = api("GET", "/status") | {"healthy": False, "conditions": conditions}
    status["shards_with_leader"] = status["shards"]
    page.route("**/v1/status", lambda route: route.fulfill(json=status))
    visit(page, "Overview")
    problems = page.get_by_role("region", name="Health").get_by_role("listitem")
    expect(problems).to_contain_text(
        ["31 nodes have no link to node-1", "A certificate is about to expire", "A disk is full"]
    )
    expect(problems).to_contain_text(["by 31 nodes.", "Reported by node-4, node-10.", f"{MARKUP}. Reported by node-5."])
    names = problems.get_by_text("node-31, node-32")
    expect(names).to_be_hidden()
    problems.get_by_text("All 31 reports").click()
    conditions.pop()
    expect(problems).to_have_count(2)
    expect(names).to_be_visible()
    page.unroute_all(behavior="wait")


def rebalances_the_leaders(page):
    visit(page, "Nodes")
    outcome = page.get_by_role("dialog").locator(".notice")
    deadline = time.monotonic() + TIMEOUT_S
    text = ""
    # An election can make a transfer fail.
    while "The cluster is balanced" not in text:
        assert time.monotonic() < deadline, text
        click(page, "Rebalance")
        submit(page, "Rebalance")
        text = outcome.inner_text()
        click(page, "Close")


def pauses_configures_and_resumes_the_rebalancer(page):
    card = page.get_by_role("region", name="Rebalancer")
    click(card, "Pause")
    expect(card.get_by_role("button", name="Resume")).to_be_focused()
    click(card, "Settings")
    fill(page, "Delay", "2")
    page.get_by_label("Unit of the delay").select_option("hours")
    fill(page, "Concurrent moves", "3")
    submit(page, "Save")
    expect(card).to_contain_text("At most 3")
    status = api("GET", "/rebalancer")
    assert (status["state"], status["delay_ms"]) == ("paused", 7_200_000), status
    click(card, "Resume")
    expect(card.get_by_role("button", name="Pause")).to_be_visible()


def shows_128_nodes_with_a_blocked_or_failing_rebalancer(page):
    member = api("GET", "/nodes")["nodes"][0]
    nodes = [member | {"name": f"node-{number}", "zone": "abc"[number % 3]} for number in range(1, 129)]
    for node in nodes[::3]:
        node.update(state="down", liveness="dead")
    nodes[-1] |= {"state": "down", "liveness": "alive"}
    blocked = api("GET", "/rebalancer") | {"state": "blocked", "message": MARKUP}
    page.route("**/v1/nodes", lambda route: route.fulfill(json={"nodes": nodes}))
    page.route("**/v1/rebalancer", lambda route: route.fulfill(json=blocked))
    visit(page, "Overview")
    expect(page.get_by_role("main")).to_contain_text(f"The rebalancer is blocked: {MARKUP}")
    expect(page.get_by_role("region", name="Throughput")).to_contain_text("All nodes")
    problems = page.get_by_role("region", name="Health").get_by_role("listitem")
    expect(problems).to_contain_text(["43 of 43 in zone b: node-1, node-4,", "no link to node-128"])
    expect(problems.filter(has_text="is down")).to_have_count(0)

    page.route("**/v1/rebalancer", lambda route: route.fulfill(status=503))
    visit(page, "Nodes")
    expect(page.get_by_role("region", name="Rebalancer")).to_contain_text("Retrying")
    table = page.get_by_role("region", name="Nodes", exact=True)
    expect(table.locator("tr.down")).to_have_count(32)
    table.get_by_role("button", name="Next").click()
    expect(page.get_by_role("row", name="node-128")).to_contain_text("No link")
    expect(page.locator(".shard-rows svg")).to_have_count(128)
    page.unroute_all(behavior="wait")
    expect(page.locator(".shard-rows svg")).to_have_count(3)


def groups_the_members_of_a_node_and_counts_their_memory_pool_once(page):
    names = [f"node-{number}{suffix}" for suffix in ("~1", "") for number in (1, 2, 3)]
    member = api("GET", "/nodes")["nodes"][0] | {"state": "up", "liveness": "alive"}
    nodes = [member | {"name": name} for name in names]
    for node in nodes[2::3]:
        node.update(state="down", liveness="dead")
    figures = api("GET", "/stats")["nodes"][0] | {"age_ms": 0, "memory_used_bytes": 2**20, "memory_max_bytes": 2**23}
    status = api("GET", "/status") | {"nodes": 6, "nodes_connected": 4, "healthy": False, "conditions": []}
    keyspaces = [it | {"memory_auto": True} for it in api("GET", "/keyspaces")["keyspaces"]]
    stats = [figures | {"name": name} for name in names]
    page.route("**/v1/nodes", lambda route: route.fulfill(json={"nodes": nodes}))
    page.route("**/v1/stats", lambda route: route.fulfill(json={"nodes": stats}))
    page.route("**/v1/status", lambda route: route.fulfill(json=status))
    page.route("**/v1/keyspaces", lambda route: route.fulfill(json={"keyspaces": keyspaces}))
    visit(page, "Overview")
    health = page.get_by_role("region", name="Health")
    expect(health).to_contain_text("2 of 3 nodes and 4 of 6 members are up")
    expect(health.get_by_role("listitem")).to_have_text([re.compile("^node-3 is down")])
    expect(page.locator(".figures")).to_contain_text("of 16 MiB")
    visit(page, "Keyspaces")
    expect(page.locator("td[data-label='Memory']").first).to_contain_text("Automatic budget")

    visit(page, "Nodes")
    table = page.get_by_role("region", name="Nodes", exact=True)
    expect(table.locator("tbody tr")).to_have_count(9)
    expect(table.locator("tbody tr")).to_contain_text(["2 members", "node-1", "node-1~1", "node-2"])
    expect(table.get_by_role("button")).to_have_count(3)
    expect(table.locator("tbody tr").first).to_contain_text("2 MiB of 8 MiB")
    expect(page.locator(".shard-rows svg")).to_have_count(3)
    for keyspace in keyspaces:
        keyspace["memory_auto"] = False
    expect(table.locator("tbody tr").first).to_contain_text("2 MiB of 16 MiB")
    page.unroute_all(behavior="wait")
    expect(table.locator("tbody tr")).to_have_count(3)


def fits_every_page_into_400_pixels(page):
    page.set_viewport_size({"width": 400, "height": 800})
    for title in ["Overview", "Nodes", "Keyspaces", "Keys", "Memory", "Commands", "Activity", "Access"]:
        visit(page, title)
        expect(page.locator(".spinner, main .notice.bad")).to_have_count(0)
        assert page.evaluate("document.documentElement.scrollWidth") <= 400, title
    page.set_viewport_size({"width": 1280, "height": 720})


def warns_of_a_star_in_a_grant_and_lists_keys_that_a_user_cannot_read(page):
    visit(page, "Access")
    click(page, "Create role")
    dialog = page.get_by_role("dialog")
    fill(dialog, "Name", "star")
    fill(dialog, "Keyspace", "cache")
    fill(dialog, "Key prefix", "user:*")
    submit(page, "Create")
    expect(dialog.locator(".notice.warn")).to_contain_text(["*"])
    click(dialog, "Close")

    grant = {"permissions": ["scan"], "keyspace": "cache", "prefix": "user:"}
    api("PUT", "/auth/roles/lister", {"grants": [grant]})
    click(page, "Reload")
    expect(page.get_by_role("row", name="lister")).to_be_visible()
    user = "repo:shop/api"
    click(page, "Create user")
    fill(dialog, "Name", user)
    for role in ["star", "lister"]:
        dialog.get_by_role("checkbox", name=role).check()
    submit(page, "Create")
    click(page, "Sign out")
    sign_in(page, api("POST", "/auth/keys", {"user": user})["secret"])
    visit(page, "Keys")
    unknown = ["\N{EN DASH}"] * 3
    expect(search(page, "user:*").get_by_role("cell")).to_have_text(
        ["user:*", "String", "None", "4 B", "user:1", *unknown, "user:2:cart", *unknown]
    )
    click(page, "Sign out")
    sign_in(page, ADMIN_KEY)
    visit(page, "Access")
    click(page, f"Delete user {user}")
    submit(page, "Delete")
    expect(page.get_by_role("row", name=user)).to_have_count(0)


def gives_a_reader_no_admin_controls_and_signs_it_out_when_revoked(page):
    visit(page, "Access")
    click(page, "Create user")
    fill(page, "Name", "reader")
    page.get_by_role("checkbox", name="read-only").check()
    page.get_by_role("checkbox", name="monitor").check()
    submit(page, "Create")
    click(page, "Create API key")
    submit(page, "Create")
    secret = page.locator(".secret").inner_text()
    click(page, "Close")
    expect(page.get_by_text(secret)).to_have_count(0)
    click(page, "Sign out")
    assert page.evaluate("sessionStorage.length") == 0

    sign_in(page, secret)
    expect(page.get_by_text("Your roles do not allow this page")).to_be_visible()
    expect(page.get_by_role("link", name="Access")).to_have_count(0)
    controls = page.get_by_role(
        "button",
        name=re.compile("Add|Alter|Create|Delete|Drain|Drop|Edit|Pause|Rebalance|Rename|Settings|TTL|Transfer"),
    )
    expect(value_of(open_key(page, "default", "greeting"))).to_have_text("theirs")
    expect(controls).to_have_count(0)
    for title, text in [("Keyspaces", "Number 2"), ("Nodes", "Hash slots"), ("Nodes", "Delay")]:
        visit(page, title)
        expect(page.get_by_role("main")).to_contain_text(text)
        expect(controls).to_have_count(0)

    [key] = api("GET", "/auth/keys")["keys"]
    api("DELETE", f"/auth/keys/{key['id']}")
    expect(page.get_by_text("has expired or was revoked")).to_be_visible()
    sign_in(page, ADMIN_KEY)


def shows_a_killed_node_in_red_without_moving_the_focus(page):
    row = page.get_by_role("region", name="Nodes").get_by_role("row", name="node-3")
    expect(row).to_contain_text("Up")
    drain = page.get_by_role("button", name="Drain node-2")
    drain.focus()
    os.kill(int(NODE_3_PID), signal.SIGKILL)
    expect(row.get_by_text("Down", exact=True)).to_have_css("background-color", "rgb(196, 43, 43)")
    expect(row).to_contain_text("Gossip: dead")
    expect(drain).to_be_focused()
    visit(page, "Overview")
    problems = page.get_by_role("region", name="Health").get_by_role("listitem")
    down = problems.filter(has_text="node-3 is down")
    expect(down).to_contain_text(re.compile("Reported by node-1.*node-2"))


def says_when_its_own_node_is_unreachable_and_recovers(page):
    banner = page.get_by_role("alert").filter(has_text="is unreachable")
    page.context.set_offline(True)
    expect(banner).to_be_visible()
    page.context.set_offline(False)
    expect(banner).to_have_count(0)
    os.kill(int(NODE_1_PID), signal.SIGKILL)
    expect(banner).to_be_visible()


def escapes_any_key_reversibly_and_computes_rates_across_restarts(page):
    changed = page.evaluate(
        """async () => {
            const { escapeKey, parseKey } = await import("/console/lib/bytes.js");
            const bytes = [0, 10, 32, 48, 92, 110, 117, 120, 0x80, 0xa0, 0xbb, 0xbf, 0xc2, 0xe0,
                0xe2, 0xed, 0xef, 0xf0, 0xf4, 0xff];
            const extend = (keys) => keys.flatMap((key) => bytes.map((byte) => [...key, byte]));
            return extend(extend(extend([[], [0xf0], [92]]))).filter((key) =>
                parseKey(escapeKey(Uint8Array.from(key))).join() !== key.join());
        }"""
    )
    assert changed == [], changed[:10]
    rates = page.evaluate(
        """async () => {
            const { record } = await import("/console/lib/history.js");
            const samples = [];
            const reports = [[0, 1000, 10], [0, 3000, 30], [1000, 3000, 30], [9000, 3000, 30],
                [0, 500, 1], [0, 1500, 4], [0, 2500, 2]];
            for (const [age_ms, uptime_ms, requests_total] of reports) {
                record(samples, [{ name: "a", age_ms, uptime_ms, requests_total }], 0);
            }
            return samples.map(({ nodes }) => nodes[0]?.rates?.requests ?? null);
        }"""
    )
    assert rates == [None, 10, 10, None, None, 3, None], rates


STEPS = [
    signs_in_only_with_a_valid_key,
    escapes_any_key_reversibly_and_computes_rates_across_restarts,
    edits_a_key_and_keeps_its_ttl,
    refuses_to_overwrite_a_concurrent_change,
    shows_markup_and_invisible_characters_as_text,
    creates_a_binary_key,
    pages_through_collections_and_deletes_them,
    creates_and_edits_every_type,
    shows_sets_and_removes_the_ttl_of_a_field,
    renames_a_key_and_replaces_another_only_on_request,
    shows_a_tree_of_prefixes_and_filters_by_type,
    deletes_all_keys_of_a_type_or_a_pattern,
    searches_a_key_and_shows_consumer_groups_and_memory,
    runs_commands,
    asks_before_a_flush,
    sorts_keys_across_pages_and_continues_a_paused_search,
    finds_keys_by_pattern_and_shows_their_ttl_and_size,
    works_behind_a_proxy_with_a_path_prefix_and_weak_entity_tags,
    creates_and_alters_a_keyspace,
    lists_unused_redis_databases_on_request,
    resolves_siblings,
    creates_and_edits_the_types_that_merge,
    drops_a_keyspace_only_after_its_name_is_typed,
    lists_and_splits_key_ranges,
    groups_the_conditions_of_all_nodes,
    rebalances_the_leaders,
    pauses_configures_and_resumes_the_rebalancer,
    shows_128_nodes_with_a_blocked_or_failing_rebalancer,
    groups_the_members_of_a_node_and_counts_their_memory_pool_once,
    fits_every_page_into_400_pixels,
    warns_of_a_star_in_a_grant_and_lists_keys_that_a_user_cannot_read,
    gives_a_reader_no_admin_controls_and_signs_it_out_when_revoked,
    shows_a_killed_node_in_red_without_moving_the_focus,
    says_when_its_own_node_is_unreachable_and_recovers,
]


def main():
    errors = []

    def on_message(message):
        # Chromium logs every API response with an error status, and the steps cause some.
        is_api_failure = "Failed to load" in message.text and "/v1/" in message.location["url"]
        if message.type == "error" and not is_api_failure:
            errors.append(message.text)

    expect.set_options(timeout=TIMEOUT_S * 1000)
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=CHROMIUM).new_page()
        page.set_default_timeout(TIMEOUT_S * 1000)
        # Violations of the content security policy are console errors too.
        page.on("console", on_message)
        page.on("pageerror", lambda error: errors.append(error.stack))
        page.add_init_script("{ const { now } = Date; Date.now = () => now() + 3_600_000; }")
        page.goto(URL)
        for step in STEPS:
            print(step.__name__, flush=True)
            try:
                step(page)
            except Exception:
                print(errors, page.locator("body").inner_text(), sep="\n")
                raise
            assert errors == [], errors
    print("all steps passed")


main()
