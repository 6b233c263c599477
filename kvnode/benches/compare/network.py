"""Delays, drops and counts packets between nodes, in a network namespace that holds only the benchmark.

The delay uses a tun device, because not every kernel has netem. It is accurate only for light loads.
"""

import contextlib
import fcntl
import os
import queue
import re
import struct
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from stores import output

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
MAX_PACKET = 65535


class Namespace:
    """The network namespace of this process. It must be new, so that the machine's own network is never changed."""

    def __init__(self) -> None:
        os.environ["PATH"] += ":/usr/sbin:/sbin"
        if output("ip", "-oneline", "link", "show", "up"):
            raise RuntimeError("this network namespace is in use; start the benchmark with: make bench-peers")
        output("ip", "link", "set", "lo", "up")

    def delay(self, ports: Iterable[int], round_trip_seconds: float) -> None:
        """Delays all packets from or to these ports, until this process exits."""
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"distance", IFF_TUN | IFF_NO_PI))
        in_flight: queue.Queue[tuple[float, bytes]] = queue.Queue(4096)

        def receive() -> None:
            while packet := os.read(device, MAX_PACKET):
                in_flight.put((time.monotonic() + round_trip_seconds / 2, packet))

        def deliver() -> None:
            while True:
                due, packet = in_flight.get()
                if (remaining := due - time.monotonic()) > 0:
                    time.sleep(remaining)
                os.write(device, packet)

        for work in (receive, deliver):
            threading.Thread(target=work, daemon=True).start()
        # By default, the kernel drops loopback addresses on any other device.
        settings = {"all/route_localnet": 1, "all/accept_local": 1, "all/rp_filter": 0, "distance/rp_filter": 0}
        for name, value in settings.items():
            Path("/proc/sys/net/ipv4/conf", name).write_text(str(value))
        # `iif lo` matches a packet only when it is sent. When it returns from the device, the local table delivers it.
        commands = [
            f"link set distance mtu {MAX_PACKET} up",
            "route add default dev distance src 127.0.0.1 table 1",
            *(f"rule add priority 1 iif lo {end} {port} table 1" for port in ports for end in ("sport", "dport")),
            "rule add priority 2 table local",
            "rule delete priority 0",
        ]
        output("ip", "-batch", "-", input="\n".join(commands))

    def count_between_zones(self, ports: list[int]) -> Callable[[], int]:
        """Returns a function that reads the bytes that have crossed zones from or to these ports."""
        table, listed = f"ip zones{ports[0]}", ", ".join(map(str, ports))
        zones = [f"127.0.{zone}.0/24" for zone in (1, 2, 3)]
        commands = [
            f"add table {table}",
            f"add chain {table} input {{ type filter hook input priority 0; }}",
            *(
                f"add rule {table} input th {end} {{ {listed} }} ip saddr {zone} ip daddr != {zone} counter accept"
                for end in ("sport", "dport")
                for zone in zones
            ),
        ]
        output("nft", "; ".join(commands))
        return lambda: sum(map(int, re.findall(r"bytes (\d+)", output("nft", f"list table {table}"))))

    @contextlib.contextmanager
    def dropping(self, ports: Iterable[int], matches: list[str]) -> Iterator[None]:
        """Drops the packets from or to these ports that meet one of the nftables expressions."""
        listed = ", ".join(map(str, ports))
        # On input, the sender gets no error. `goto` does not return, so no packet is drawn twice.
        commands = [
            "add table ip faults",
            "add chain ip faults peers",
            *(f"add rule ip faults peers {match} counter drop" for match in matches),
            "add chain ip faults input { type filter hook input priority 0; }",
            *(f"add rule ip faults input th {end} {{ {listed} }} goto peers" for end in ("sport", "dport")),
        ]
        output("nft", "; ".join(commands))
        try:
            yield
            if not re.search("packets [1-9]", output("nft", "list table ip faults")):
                raise RuntimeError(f"no packet matched {matches}")
        finally:
            output("nft", "delete table ip faults")
