"""Celery with default settings works off a backlog. With process ids, the leader of its queue is killed meanwhile.

Usage: celery_jobs.py JOB_COUNT PORT[:PID] PORT[:PID] PORT[:PID]
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis
from celery import Celery

app = Celery("celery_jobs")


@app.task(name="record")
def record(path, number):
    with open(path, "a") as file:
        file.write(f"{number}\n")


def wait_for_jobs(path, count):
    done, progress_time = [], time.monotonic()
    while len(done) < count:
        time.sleep(0.05)
        before, done = done, path.read_text().split()
        if len(before) < len(done):
            progress_time = time.monotonic()
        assert time.monotonic() - progress_time < 120, f"only {len(done)} jobs ran"
    return done


def take_leader(client, nodes):
    """Removes the leader of the queue from `nodes`, and returns its process id."""
    slot = client.execute_command("CLUSTER", "KEYSLOT", "celery")
    shards = client.execute_command("CLUSTER", "SLOTS")
    return int(nodes.pop(next(it[2][1] for it in shards if it[0] <= slot <= it[1])))


def main(directory):
    count, path = int(sys.argv[1]), Path(directory) / "done"
    nodes = {int(port): pid for port, _, pid in (node.partition(":") for node in sys.argv[2:])}
    client = redis.Redis(port=min(nodes))
    victim = take_leader(client, nodes) if all(nodes.values()) else None
    os.environ["CELERY_BROKER_URL"] = f"redis://127.0.0.1:{min(nodes)}"
    path.touch()
    for number in range(count):
        record.delay(str(path), number)
    assert client.llen("celery") == count

    command = [sys.executable, "-B", "-m", "celery", "-A", "celery_jobs", "worker"]
    worker = subprocess.Popen(command, cwd=Path(__file__).parent, stdout=sys.stderr)
    start_time = time.monotonic()
    try:
        if victim:
            wait_for_jobs(path, count // 4)
            os.kill(victim, signal.SIGKILL)
        assert sorted(map(int, wait_for_jobs(path, count))) == list(range(count))
        print(f"{count} jobs in {time.monotonic() - start_time:.0f} s")
    finally:
        worker.terminate()
        worker.wait()
    print("all passed")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(directory)
