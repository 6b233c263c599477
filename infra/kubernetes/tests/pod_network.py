"""Stand-ins for the network plugin, kube-proxy and cluster DNS.

Like the real ones they lag behind the API. Packets to a deleted pod vanish, and its address soon belongs to another.
A pod's own policies apply before it starts, but those of its peers admit it only later.
"""

import socket
import struct
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from kube import HOST, RUN, Informer, Object, name_of, namespace_of, run, selects, spawn

RULE_DELAY_SECONDS = 1
DNS_CACHE_SECONDS = 10
# The scenario writes the third byte of new pods' addresses here.
SUBNET_FILE = RUN / "subnet"
# While this namespace exists, new pods use its resolver, which listens on port 5353 behind a Service.
OPENSHIFT_DNS = "openshift-dns"
OPENSHIFT_DNS_SERVICE = "10.96.0.10"
OPENSHIFT_DNS_POD = "10.244.0.2"


class DelayedView(NamedTuple):
    service_rules: list[str]
    peers: dict[str, Object]


def interface_of(address: str) -> str:
    return "pod" + address.removeprefix("10.244")


class PodNetwork:
    def __init__(self) -> None:
        self.services = Informer("/api/v1/services")
        self.namespaces = Informer("/api/v1/namespaces")
        self.slices = Informer("/apis/discovery.k8s.io/v1/endpointslices")
        self.policies = Informer("/apis/networking.k8s.io/v1/networkpolicies")
        self.pods: dict[str, Object] = {OPENSHIFT_DNS_POD: {"metadata": {"namespace": OPENSHIFT_DNS, "uid": ""}}}
        self.delayed = DelayedView([], {})
        self.applied = ""
        self.previous_address: dict[str, str] = {}
        self.lock = threading.Lock()
        SUBNET_FILE.write_text("1")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        run("ip", "route", "add", "10.96.0.0/24", "dev", "lo", "src", HOST)
        run("ip", "route", "add", "blackhole", "10.244.0.0/16")
        run("ip", "address", "add", f"{OPENSHIFT_DNS_POD}/32", "dev", "lo")
        spawn(self.follow_api)
        spawn(lambda: self.serve_dns(HOST, 53))
        spawn(lambda: self.serve_dns(OPENSHIFT_DNS_POD, 5353))

    def attach(self, pod: Object) -> str:
        """Creates the pod's network namespace, named after its uid, and returns its address."""
        with self.lock:
            taken = {*self.pods, self.previous_address.get(name_of(pod))}
            candidates = (f"10.244.{SUBNET_FILE.read_text()}.{number}" for number in range(1, 255))
            address = next(candidate for candidate in candidates if candidate not in taken)
            self.pods[address], self.previous_address[name_of(pod)] = pod, address
            uid, link = pod["metadata"]["uid"], interface_of(address)
            outside = [f"netns add {uid}", f"link add {link} up type veth peer name eth0 netns {uid}"]
            run("ip", "-batch", "-", stdin="\n".join([*outside, f"route add {address} dev {link} src {HOST}"]))
            self.apply_rules()
        inside = ["link set lo up", "link set eth0 up", f"address add {address}/32 dev eth0"]
        run("ip", "-n", uid, "-batch", "-", stdin="\n".join([*inside, f"route add default via {HOST} dev eth0 onlink"]))
        return address

    def update(self, pod: Object) -> None:
        """Follows the labels of a running pod."""
        with self.lock:
            for address, attached in self.pods.items():
                if attached["metadata"]["uid"] == pod["metadata"]["uid"]:
                    self.pods[address] = pod

    def detach(self, address: str) -> None:
        with self.lock:
            run("ip", "link", "delete", interface_of(address))
            run("ip", "netns", "delete", self.pods.pop(address)["metadata"]["uid"])

    def endpoints(self, service: Object) -> Iterator[tuple[str, Object]]:
        """Yields each ready address, with its port numbers by name."""
        for item in self.slices.items():
            owner = namespace_of(item), item["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in item["endpoints"] or []:
                if owner == (namespace_of(service), name_of(service)) and endpoint["conditions"]["ready"]:
                    yield endpoint["addresses"][0], {port["name"]: port["port"] for port in item["ports"]}

    def service_rules(self) -> Iterator[str]:
        yield f"ip daddr {OPENSHIFT_DNS_SERVICE} udp dport 53 dnat to {OPENSHIFT_DNS_POD}:5353"
        for service in self.services.items():
            spec, endpoints = service["spec"], list(self.endpoints(service))
            for port in spec["ports"] if spec["clusterIP"] != "None" else []:
                for index, (address, ports) in enumerate(endpoints):
                    match = f"ip daddr {spec['clusterIP']} tcp dport {port['port']}"
                    yield f"{match} numgen random mod {len(endpoints) - index} == 0 dnat to {address}:{ports[port['name']]}"

    def peer_addresses(self, peer: Object, namespace: str, pods: dict[str, Object]) -> list[str]:
        assert "ipBlock" not in peer, "the stand-in has no clients outside the cluster"
        spaces = [namespace]
        if "namespaceSelector" in peer:
            spaces = [
                name_of(it)
                for it in self.namespaces.items()
                if selects(peer["namespaceSelector"], it["metadata"]["labels"])
            ]
        return [
            address
            for address, pod in pods.items()
            if namespace_of(pod) in spaces and selects(peer.get("podSelector", {}), pod["metadata"].get("labels", {}))
        ]

    def policy_rules(self, direction: str) -> Iterator[str]:
        own, other, peers_key = ("daddr", "saddr", "from") if direction == "Ingress" else ("saddr", "daddr", "to")
        isolated = []
        for policy in self.policies.items():
            spec, namespace = policy["spec"], namespace_of(policy)
            selected = self.peer_addresses(spec, namespace, self.pods)
            if not selected or direction not in spec["policyTypes"]:
                continue
            match = f"ip {own} {{ {','.join(selected)} }}"
            isolated.append(f"{match} drop")
            for rule in spec.get(direction.lower(), []):
                peers = rule.get(peers_key, [])
                addresses = (
                    [it for peer in peers for it in self.peer_addresses(peer, namespace, self.delayed.peers)]
                    if peers
                    else ["0.0.0.0/0"]
                )
                ports = [f"{port['protocol'].lower()} dport {port['port']}" for port in rule.get("ports", [])] or [""]
                yield from (f"{match} ip {other} {address} {port} return" for address in addresses for port in ports)
        yield from isolated

    def ruleset(self) -> str:
        established, no_endpoints = "ct state established,related accept", "ip daddr 10.96.0.0/24 reject"
        chains = {
            "services": self.delayed.service_rules,
            "to_pods": list(self.policy_rules("Ingress")),
            "from_pods": list(self.policy_rules("Egress")),
            "pod_nat": ["type nat hook prerouting priority -100", "jump services"],
            "host_nat": ["type nat hook output priority -100", "jump services"],
            "routed": [
                "type filter hook forward priority 0",
                established,
                no_endpoints,
                "jump from_pods",
                "jump to_pods",
            ],
            "to_host": ["type filter hook input priority 0", established, "jump from_pods"],
            "from_host": ["type filter hook output priority 0", no_endpoints],
        }
        lines = [line for name, rules in chains.items() for line in (f"chain {name} {{", *rules, "}")]
        return "\n".join(["table ip pods", "flush table ip pods", "table ip pods {", *lines, "}\n"])

    def apply_rules(self) -> None:
        """The caller holds the lock."""
        rules = self.ruleset()
        if rules != self.applied:
            run("nft", "-f", "-", stdin=rules)
            self.applied = rules

    def follow_api(self) -> None:
        while True:
            with self.lock:
                view = DelayedView(list(self.service_rules()), dict(self.pods))
            time.sleep(RULE_DELAY_SECONDS)
            with self.lock:
                self.delayed = view
                self.apply_rules()

    def resolver(self) -> str:
        return OPENSHIFT_DNS_SERVICE if self.namespaces.find("", OPENSHIFT_DNS) else HOST

    def resolve(self, name: str) -> list[str]:
        for service in self.services.items():
            if name == f"{name_of(service)}.{namespace_of(service)}.svc.cluster.local":
                address = service["spec"]["clusterIP"]
                return [address] if address != "None" else [it for it, _ in self.endpoints(service)]
        return []

    def serve_dns(self, address: str, port: int) -> None:
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((address, port))
        cached: dict[str, tuple[float, list[str]]] = {}
        while True:
            query, client = server.recvfrom(512)
            labels, end = [], 12
            while length := query[end]:
                labels.append(query[end + 1 : end + 1 + length].decode())
                end += 1 + length
            name = ".".join(labels)
            if name not in cached or cached[name][0] < time.monotonic():
                cached[name] = time.monotonic() + DNS_CACHE_SECONDS, self.resolve(name)
            found = cached[name][1]
            answers = found if query[end + 1 : end + 3] == b"\0\1" else []
            # The flags of a recursive response, with NOERROR or NXDOMAIN. Each A record points to the question's name.
            header = query[:2] + struct.pack("!5H", 0x8580 if found else 0x8583, 1, len(answers), 0, 0)
            records = (
                struct.pack("!3HIH", 0xC00C, 1, 1, DNS_CACHE_SECONDS, 4) + socket.inet_aton(it) for it in answers
            )
            try:
                server.sendto(header + query[12 : end + 5] + b"".join(records), client)
            except OSError:
                continue  # The pod is gone.
