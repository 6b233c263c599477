"""Compares the verdicts of ring.py with the writes that random clusters would really lose.

Run it in playbooks/: PYTHONPATH=roles/kvnode/files python3 tests/test_ring.py
"""

import ast
import itertools
import json
import random
import unittest
from pathlib import Path

import ring

# Even a node that has lost half of its quorums reports "quorum ok".
INTACT = "[+]store ok\n[+]ring ok\n[+]rebuild ok\n[+]quorum ok"
REBUILDING = INTACT.replace("[+]rebuild ok", "[-]rebuild failed")
SILENT = "does not answer: timed out"


def ask(answers: "dict[str, str]", leaving: "list[str]", rings: "dict[str, ring.Ring]", replicas: int = 3) -> bool:
    """Returns whether the deletion is allowed. A node's name in the ring is that of its host in capitals."""
    zones = {name: name[0] for name in answers}
    names = {name: name.upper() for name in answers}
    question = ring.Question("deletable", leaving[0], "", {}, zones, names, leaving, str(replicas), 0, "", "")
    return not ring.find_data_loss(question, answers, rings)


def view(members: "list[str]", placement: "list[list[str]]", epoch: int = 2, **change: object) -> ring.Ring:
    # Gossip is slow to notice a death.
    nodes = [{"name": name.upper(), "state": "alive"} for name in members]
    partitions = [{"replicas": [name.upper() for name in names]} for names in placement]
    summary = {"epoch": epoch, "nodes": nodes, "change": change}
    parsed = ring.parse_ring(json.dumps(summary), json.dumps({"epoch": epoch, "partitions": partitions}))
    assert parsed
    return parsed


def loses_a_write(placement: "list[list[str]]", answers: "dict[str, str]", leaving: "list[str]") -> bool:
    """Whether some quorum that may have acknowledged a write loses a copy, and has no intact one left."""
    for nodes in placement:
        for quorum in itertools.combinations(nodes, len(nodes) // 2 + 1):
            staying = [name for name in quorum if name not in leaving]
            if len(staying) < len(quorum) and all(answers[name] != INTACT for name in staying):
                return True
    return False


class DeletableTest(unittest.TestCase):
    def test_random_clusters(self) -> None:
        for seed in range(5000):
            with self.subTest(seed=seed):
                self.check_random_cluster(random.Random(seed))

    def check_random_cluster(self, rng: random.Random) -> None:
        replicas = rng.choice([1, 2, 3, 3, 5])
        zones = [
            [zone + number for number in "123"[: rng.randint(1, 3)]]
            for zone in "abcdef"[: replicas + rng.randint(0, 1)]
        ]
        members = [name for zone in zones for name in zone]
        placement = [[rng.choice(zone) for zone in rng.sample(zones, replicas)] for _ in range(8)]

        answers = {name: rng.choice([INTACT] * 6 + [SILENT, SILENT, REBUILDING]) for name in members}
        for name in rng.sample(["a9", "b9", "z9"], rng.randint(0, 2)):
            answers[name] = rng.choice([SILENT, ring.NOT_A_MEMBER, ring.NO_RING])
        leaving = rng.sample(sorted(answers), rng.randint(1, min(3, len(answers))))
        rings = dict.fromkeys((name for name in members if answers[name] != SILENT), view(members, placement))

        if loses_a_write(placement, answers, leaving):
            self.assertFalse(ask(answers, leaving, {}, replicas))
            self.assertFalse(ask(answers, leaving, rings, replicas))
        elif len(rings) > len(members) / 2:
            self.assertTrue(ask(answers, leaving, rings, replicas))

    def test_one_zone_needs_no_token(self) -> None:
        self.assertTrue(ask({"a1": SILENT, "a2": INTACT, "b1": INTACT, "c1": INTACT}, ["a1", "a2"], {}))

    def test_wiped_member_has_no_copy(self) -> None:
        self.assertFalse(ask({"a1": INTACT, "b1": ring.NO_RING, "c1": INTACT}, ["a1"], {}))

    def test_old_ring_does_not_prove_that_a_node_has_left(self) -> None:
        answers = {"a1": INTACT, "a2": SILENT, "b1": SILENT, "c1": INTACT}
        old = view(["a1", "b1", "c1"], [["a1", "b1", "c1"]], epoch=1)
        new = view(list(answers), [["a2", "b1", "c1"]])
        self.assertFalse(ask(answers, ["a2"], {"a1": old}))
        self.assertFalse(ask(answers, ["a2"], {"a1": old, "c1": new}))

    def test_ring_change_counts(self) -> None:
        answers = dict.fromkeys(["a1", "a2", "b1", "c1"], INTACT)
        placement = [["a1", "b1", "c1"]]
        stable = view(list(answers), placement)
        moving = view(list(answers), placement, moving=[{"partition": 0, "from": "A1", "to": "A2"}])
        rebuilding = view(list(answers), placement, rebuilding=["C1"])
        verdicts = [ask(answers, ["a2", "b1"], dict.fromkeys(answers, one)) for one in (stable, moving, rebuilding)]
        self.assertEqual(verdicts, [True, False, False])


class OldPythonTest(unittest.TestCase):
    def test_scripts_of_hosts_avoid_what_python_3_6_lacks(self) -> None:
        for path in Path(ring.__file__).parent.glob("*.py"):
            text = path.read_text()
            self.assertNotRegex(text, r"__future__|dataclasses|:=|capture_output", path.name)
            for node in ast.walk(ast.parse(text)):
                annotation = getattr(node, "annotation", None) or getattr(node, "returns", None)
                self.assertNotIsInstance(annotation, (ast.Subscript, ast.BinOp), path.name)


if __name__ == "__main__":
    unittest.main()
