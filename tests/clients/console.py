"""Uses the web console of a three-node cluster in headless Chromium.

Usage: console.py CHROMIUM URL ADMIN_KEY_FILE NODE_1_PID NODE_3_PID

URL is the HTTP listener of node 1. The last steps kill nodes 3 and 1.
"""

import json
import os
import re
import signal
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

CHROMIUM, URL, KEY_FILE, NODE_1_PID, NODE_3_PID = sys.argv[1:]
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
    fill(page, "Key prefix", "<img")
    click(page, "Search")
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


def pages_through_keys(page):
    keys = [f"item:{number}" for number in range(70)]
    puts = [{"op": "put", "key": key, "value": ""} for key in keys]
    api("POST", "/keyspaces/cache/batch", {"operations": puts})
    page.get_by_label("Keyspace", exact=True).select_option("cache")
    listing = page.get_by_role("region", name="Matching keys")
    links = listing.get_by_role("link")
    expect(listing.get_by_role("status")).to_have_text("50 keys")
    seen = links.all_inner_texts()
    click(listing, "Next")
    expect(listing.get_by_role("status")).to_have_text("20 keys")
    assert sorted(seen + links.all_inner_texts()) == sorted(keys)


def creates_and_alters_a_keyspace(page):
    visit(page, "Keyspaces")
    click(page, "Create keyspace")
    dialog = page.get_by_role("dialog")
    fill(dialog, "Name", "carts")
    expect(dialog.get_by_label("Consistency")).to_have_count(0)
    dialog.get_by_role("radio", name="local").check()
    expect(dialog.get_by_label("Partitioner")).to_have_count(0)
    dialog.get_by_role("radio", name="multi-master").check()
    dialog.get_by_label("Partitioner").select_option("ring")
    fill(dialog, "Shards", "2")
    submit(page, "Create")
    click(page, "Alter carts")
    dialog.get_by_label("Consistency").select_option("all")
    expect(dialog.get_by_label("Partitioner")).to_have_count(0)
    submit(page, "Save")
    expect(page.get_by_role("row", name="carts")).to_contain_text("siblings, all")
    expect(page.get_by_role("row", name="carts")).to_contain_text("ring")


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


def drops_a_keyspace_only_after_its_name_is_typed(page):
    visit(page, "Keyspaces")
    click(page, "Drop carts")
    fill(page, "Type carts to confirm", "cart")
    click(page, "Drop keyspace")
    expect(page.get_by_role("dialog")).to_contain_text("nothing was dropped")
    fill(page, "Type carts to confirm", "carts")
    submit(page, "Drop keyspace")
    expect(page.get_by_role("row", name="carts")).to_have_count(0)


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


def shows_32_nodes_with_a_blocked_or_failing_rebalancer(page):
    member = api("GET", "/nodes")["nodes"][0]
    nodes = [member | {"name": f"node-{number}"} for number in range(1, 33)]
    nodes[-1] |= {"state": "down", "liveness": "alive"}
    blocked = api("GET", "/rebalancer") | {"state": "blocked", "message": MARKUP}
    page.route("**/v1/nodes", lambda route: route.fulfill(json={"nodes": nodes}))
    page.route("**/v1/rebalancer", lambda route: route.fulfill(json=blocked))
    visit(page, "Overview")
    expect(page.get_by_role("main")).to_contain_text(f"The rebalancer is blocked: {MARKUP}")
    expect(page.get_by_role("region", name="Throughput")).to_contain_text("All nodes")

    page.route("**/v1/rebalancer", lambda route: route.fulfill(status=503))
    visit(page, "Nodes")
    expect(page.get_by_role("region", name="Rebalancer")).to_contain_text("Retrying")
    expect(page.get_by_role("row", name="node-32")).to_contain_text("No link")
    expect(page.locator(".shard-rows svg")).to_have_count(32)
    page.unroute_all(behavior="wait")
    expect(page.locator(".shard-rows svg")).to_have_count(3)


def fits_every_page_into_400_pixels(page):
    page.set_viewport_size({"width": 400, "height": 800})
    for title in ["Overview", "Nodes", "Keyspaces", "Keys", "Activity", "Access"]:
        visit(page, title)
        expect(page.locator(".spinner, main .notice.bad")).to_have_count(0)
        assert page.evaluate("document.documentElement.scrollWidth") <= 400, title
    page.set_viewport_size({"width": 1280, "height": 720})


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
        name=re.compile("Add|Alter|Create|Delete|Drain|Drop|Edit|Pause|Rebalance|Settings|TTL|Transfer"),
    )
    expect(value_of(open_key(page, "default", "greeting"))).to_have_text("theirs")
    expect(controls).to_have_count(0)
    for title, text in [("Keyspaces", "Database 2"), ("Nodes", "Hash slots"), ("Nodes", "Delay")]:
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
    expect(page.get_by_role("region", name="Health")).to_contain_text("node-3 is down")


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
    pages_through_keys,
    creates_and_alters_a_keyspace,
    resolves_siblings,
    drops_a_keyspace_only_after_its_name_is_typed,
    rebalances_the_leaders,
    pauses_configures_and_resumes_the_rebalancer,
    shows_32_nodes_with_a_blocked_or_failing_rebalancer,
    fits_every_page_into_400_pixels,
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
