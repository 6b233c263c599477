"""One process of `test_contention`: `contender.py lock|election NAME TTL`.

It reports each step as one line, `STEP TENURE TOKEN TIME`, to a pipe that all contenders share. Like any real program,
it can be paused between its check of the lease and its write. Locks use the blocking client, and elections asyncio.
"""

import asyncio
import logging
import os
import random
import sys
import time
import uuid
from contextlib import suppress

import kvstore

WORK_SECONDS = 0.2


def check(tenure: str, lock: kvstore.Lock | kvstore.AsyncLock) -> None:
    # The time is read first, so the lease was running at that time if the check passes.
    at = time.monotonic()
    lock.check()
    os.write(1, f"check {tenure} {lock.token} {at}\n".encode())


def write(tenure: str, token: str) -> None:
    os.write(1, f"write {tenure} {token} {time.monotonic()}\n".encode())


def hold_locks(name: str, ttl: float, endpoints: list[str]) -> None:
    kv = kvstore.Client(endpoints)
    while True:
        tenure = f"{os.getpid()}-{uuid.uuid4().hex}"
        with suppress(kvstore.LockLost), kv.lock(name, ttl=ttl) as lock:
            for _ in range(random.randint(3, 8)):
                check(tenure, lock)
                time.sleep(WORK_SECONDS)
                write(tenure, lock.token)
        time.sleep(WORK_SECONDS)


async def lead(name: str, ttl: float, endpoints: list[str]) -> None:
    kv = kvstore.AsyncClient(endpoints)
    while True:
        tenure = f"{os.getpid()}-{uuid.uuid4().hex}"
        with suppress(kvstore.LockLost):
            async with kv.election(name, tenure, ttl=ttl) as leadership:
                while True:
                    check(tenure, leadership)
                    await asyncio.sleep(WORK_SECONDS)
                    write(tenure, leadership.token)


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    kind, name, ttl = sys.argv[1:]
    endpoints = random.sample(os.environ["KVCTL_ENDPOINT"].split(","), 3)
    if kind == "lock":
        hold_locks(name, float(ttl), endpoints)
    else:
        asyncio.run(lead(name, float(ttl), endpoints))
