"""RQ with default settings runs plain, dependent, failing and scheduled jobs.

Usage: rq_jobs.py CLIENT_PORT WORKER_PORT...
"""

import subprocess
import sys
import time
from datetime import UTC, datetime, timedelta

import redis
from rq import Queue, Worker
from rq.job import Job, JobStatus

client_port, *worker_ports = sys.argv[1:]
client = redis.Redis("127.0.0.1", int(client_port))
queue = Queue(connection=client)


def run_workers():
    """Runs one worker on each port, all at once, until the queue is empty."""
    command = [sys.executable, "-m", "rq.cli", "worker", "--burst", "--with-scheduler"]
    workers = [
        subprocess.Popen([*command, f"--name={number}", f"--url=redis://127.0.0.1:{port}"], stdout=sys.stderr)
        for number, port in enumerate(worker_ports)
    ]
    deadline = time.monotonic() + 120
    try:
        # After a worker has recorded its end, its Pub/Sub thread can delay the exit by a minute, also with Valkey.
        for number, worker in enumerate(workers):
            while not client.hexists(f"rq:worker:{number}", "death"):
                assert not worker.poll(), f"worker {number} failed"
                assert time.monotonic() < deadline, f"worker {number} did not finish"
                time.sleep(0.05)
    finally:
        for worker in workers:
            worker.kill()
            worker.wait()


def check_registry(registry, status, jobs):
    assert sorted(registry.get_job_ids()) == sorted(job.id for job in jobs), registry.key
    for job in jobs:
        assert job.get_status() == status, (job, job.get_status())


squares = [queue.enqueue("operator.mul", number, number) for number in range(6)]
child = queue.enqueue("operator.add", 1, 2, depends_on=squares[0])
grandchild = queue.enqueue("operator.add", 3, 4, depends_on=[squares[0], child])
failing = queue.enqueue("operator.truediv", 1, 0)
blocked = queue.enqueue("operator.neg", 1, depends_on=failing)
due = queue.enqueue_at(datetime.now(UTC) - timedelta(days=1), "operator.neg", 2)
future = queue.enqueue_in(timedelta(days=1), "operator.neg", 3)
assert queue.job_ids == [job.id for job in [*squares, failing]]
check_registry(queue.deferred_job_registry, JobStatus.DEFERRED, [child, grandchild, blocked])
check_registry(queue.scheduled_job_registry, JobStatus.SCHEDULED, [due, future])

run_workers()
finished = [*squares, child, grandchild, due]
check_registry(queue.finished_job_registry, JobStatus.FINISHED, finished)
check_registry(queue.failed_job_registry, JobStatus.FAILED, [failing])
check_registry(queue.deferred_job_registry, JobStatus.DEFERRED, [blocked])
check_registry(queue.scheduled_job_registry, JobStatus.SCHEDULED, [future])
check_registry(queue.started_job_registry, JobStatus.STARTED, [])
# A job that ran twice would have two results.
values = [result.return_value for job in finished for result in job.results()]
assert values == [0, 1, 4, 9, 16, 25, 3, 7, -2], values
assert "ZeroDivisionError" in failing.latest_result().exc_string
assert Worker.count(connection=client) == 0

waiting = [failing.requeue(), *(queue.enqueue("operator.neg", number) for number in range(10))]
assert queue.job_ids == [job.id for job in waiting]
assert queue.empty() == len(waiting)
assert queue.is_empty()
assert not any(Job.exists(job.id, connection=client) for job in waiting)
print("all passed")
