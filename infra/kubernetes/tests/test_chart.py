"""Renders the chart with Helm 3 and checks its objects and error messages. It needs no cluster."""

import json
import re
import subprocess
import tempfile
import tomllib
import unittest
from functools import cache
from pathlib import Path

import yaml
from kube import CHART, HELM_3, PROJECT, ZONE_LABEL, Object, make_parent, name_of, run, selects

RULES = PROJECT / "playbooks/roles/prometheus/files/kvstore.rules.yml"
ALL_OPTIONS = """
zones: [eu-1a, Rack_2.b, 3]
nodesPerZone: 2
image: {repository: example.com/kvnode, tag: 20300131}
settings: {max-value-size: 1048576, trusted-proxy: [10.0.0.0/8, 10.1.0.0/16], log-filter: "$(A): #'", hint-age: null}
tls: {extraHosts: [kv.example.com, 10.0.0.9], certManager: {enabled: true, issuerRef: {name: company}}, apiSecret: api}
gossip: {existingSecret: own-gossip}
tokens: {admin: {existingSecret: own-admin}, shop: {role: write, prefix: 'a"b: #', rate: 2000000, pacing: false}}
backup: {enabled: true, s3: s3://bucket/kv, encryptTo: [age1abc], identitySecret: age, env: [{name: A, value: b}]}
monitoring: {podMonitor: true, prometheusRule: true, labels: {release: prometheus}}
networkPolicy: {monitoring: [{namespaceSelector: {}}]}
commonLabels: {team: shop}
nodeSelector: {pool: storage}
tolerations: [{key: storage, operator: Exists}]
imagePullSecrets: [{name: registry}]
"""


def template(values: str) -> subprocess.CompletedProcess[str]:
    merged = json.dumps({"zones": ["a", "b", "c"], **(yaml.safe_load(values) or {})})
    command = [str(HELM_3), "template", "kv", str(CHART), "--namespace=shop", "--kube-version=1.30.0", "--values=-"]
    return subprocess.run(command, input=merged, capture_output=True, text=True)


@cache
def render(values: str) -> list[Object]:
    return parse(template(values))


def template_parent(release: str, values: Object, own: str = "", *flags: str) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory() as directory:
        parent = make_parent(Path(directory), values, own)
        command = [str(HELM_3), "template", release, str(parent), "--kube-version=1.30.0", *flags]
        return subprocess.run(command, capture_output=True, text=True)


def parse(result: subprocess.CompletedProcess[str]) -> list[Object]:
    assert result.returncode == 0, result.stderr
    return list(filter(None, yaml.safe_load_all(result.stdout)))


def specs(kind: str, values: str = "") -> dict[str, Object]:
    return {name_of(it): it.get("spec", it) for it in render(values) if it["kind"] == kind}


def pod_templates(values: str) -> dict[str, Object]:
    jobs = {name: spec["jobTemplate"]["spec"] for name, spec in specs("CronJob", values).items()}
    owners = specs("StatefulSet", values) | specs("Deployment", values) | specs("Job", values) | jobs
    bare = {name_of(it): it for it in render(values) if it["kind"] == "Pod"}
    return {name: spec["template"] for name, spec in owners.items()} | bare


def container(name: str) -> Object:
    return dict(pod_templates(ALL_OPTIONS)[name]["spec"]["containers"][0])


class ChartTest(unittest.TestCase):
    def test_lint_passes_and_versions_match_the_workspace(self) -> None:
        run(HELM_3, "lint", "--strict", CHART, "--kube-version=1.30.0", "--values=-", stdin=ALL_OPTIONS)
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        version = tomllib.loads((PROJECT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        self.assertEqual((chart["version"], chart["appVersion"]), (version, version))

    def test_rendering_is_repeatable_and_contains_no_secret(self) -> None:
        self.assertEqual(render(""), render("{}"))
        self.assertEqual(specs("Secret"), {})

    def test_a_key_without_entries_means_none(self) -> None:
        empty = "{settings:, nodeSelector:, podLabels:, commonLabels:, tokens:, extraEnv:, jobs: {podLabels: }}"
        self.assertEqual(render(empty), render(""))

    def test_each_zone_is_tied_to_its_label(self) -> None:
        for zone, label in {"eu-1a": "eu-1a", "rack-2-b": "Rack_2.b", "3": "3"}.items():
            pod = pod_templates(ALL_OPTIONS)[f"kv-{zone}"]["spec"]
            self.assertEqual(pod["nodeSelector"], {ZONE_LABEL: label, "pool": "storage"})
            self.assertIn({"name": "KVNODE_ZONE", "value": zone}, container(f"kv-{zone}")["env"])

    def test_one_budget_governs_all_nodes_and_their_upgrades(self) -> None:
        (budget,) = specs("PodDisruptionBudget", ALL_OPTIONS).values()
        sets, pods = specs("StatefulSet", ALL_OPTIONS), pod_templates(ALL_OPTIONS)
        self.assertEqual(budget["minAvailable"], 5)
        self.assertEqual({spec["updateStrategy"]["type"] for spec in sets.values()}, {"OnDelete"})
        for selector in (budget["selector"], {"matchLabels": specs("Service")["kv"]["selector"]}):
            self.assertEqual(
                {name for name, pod in pods.items() if selects(selector, pod["metadata"]["labels"])}, set(sets)
            )

    def test_resizing_and_new_credentials_restart_no_pod(self) -> None:
        changed = (
            "{zones: [d, c, b, a], nodesPerZone: 4, tokens: {shop: {role: read}}, tls: {extraHosts: [kv.example]}}"
        )
        self.assertEqual(specs("StatefulSet", changed)["kv-a"], specs("StatefulSet")["kv-a"] | {"replicas": 4})

    def test_every_pod_is_restricted_and_has_the_common_values(self) -> None:
        pods, policies = pod_templates(ALL_OPTIONS), specs("NetworkPolicy", ALL_OPTIONS).values()
        self.assertEqual(len(pods), 9)
        for pod in pods.values():
            spec, labels = pod["spec"], pod["metadata"]["labels"]
            self.assertEqual(sum(selects(policy["podSelector"], labels) for policy in policies), 1)
            self.assertEqual((labels["team"], spec["nodeSelector"]["pool"]), ("shop", "storage"))
            self.assertTrue(
                spec["tolerations"] and spec["imagePullSecrets"] and spec["securityContext"]["runAsNonRoot"]
            )
            self.assertIn(spec["serviceAccountName"], specs("ServiceAccount", ALL_OPTIONS))
            for each in spec["containers"] + spec.get("initContainers", []):
                self.assertEqual(each["image"], "example.com/kvnode:20300131")
                self.assertEqual(each["securityContext"]["capabilities"], {"drop": ["ALL"]})

    def test_values_reach_the_programs_unchanged(self) -> None:
        expected = ["--log-filter=$$(A): #'", "--max-value-size=1048576", "--trusted-proxy=10.0.0.0/8"]
        self.assertEqual(container("kv-3")["args"], ["--container", *expected, "--trusted-proxy=10.1.0.0/16"])
        token = json.loads(container("kv-prepare")["args"][0], parse_float=str)["tokens"]["shop"]
        self.assertEqual((token["prefix"], token["rate"], token["pacing"]), ('a"b: #', 2000000, False))
        self.assertEqual(specs("Certificate", ALL_OPTIONS)["kv"]["ipAddresses"], ["10.0.0.9"])

    def test_jobs_cannot_change_the_users_secrets(self) -> None:
        rules = [rule for role in specs("Role", ALL_OPTIONS).values() for rule in role["rules"]]
        rules = [rule for rule in rules if "secrets" in rule["resources"] and rule["verbs"] != ["create"]]
        self.assertTrue(all(rule["resourceNames"] for rule in rules))
        self.assertEqual([rule["resourceNames"] for rule in rules if rule["verbs"] != ["get"]], [["kv-tokens"]] * 2)

    def test_only_restores_get_the_admin_token_and_the_private_key(self) -> None:
        for name, expected in {"kv-backup": ["kv-token-backup"], "kv-restore": ["own-admin", "age"]}.items():
            sources = pod_templates(ALL_OPTIONS)[name]["spec"]["volumes"][0]["projected"]["sources"]
            self.assertEqual([source["secret"]["name"] for source in sources], ["kv-certificate", *expected])
        self.assertIn("--encrypt-to=age1abc", container("kv-backup")["args"])

    def test_restore_job_takes_the_name_of_a_file(self) -> None:
        for location, directory in {"s3: s3://b/p": "s3://b/p/", "existingClaim: vault": "/backups/kv/"}.items():
            job = specs("CronJob", f"backup: {{enabled: true, {location}}}")["kv-restore"]["jobTemplate"]["spec"]
            restore = job["template"]["spec"]["containers"][0]
            self.assertEqual(restore["args"][0], f"{directory}$(FILE)")
            self.assertIn({"name": "FILE", "value": ""}, restore["env"])

    def test_an_empty_client_list_admits_only_the_release(self) -> None:
        for rule in specs("NetworkPolicy", "networkPolicy: {clients: []}")["kv"]["ingress"]:
            self.assertEqual(
                [it["podSelector"]["matchLabels"]["app.kubernetes.io/instance"] for it in rule["from"]], ["kv"]
            )

    def test_alerts_are_the_playbooks_rules_for_one_cluster(self) -> None:
        copy = CHART / "files" / RULES.name
        self.assertTrue(copy.read_text() == RULES.read_text(), f"run: cp {RULES} {copy}")
        scoped, plain = (
            [rule["expr"] for group in rules["groups"] if group["name"] != "kvstore-backups" for rule in group["rules"]]
            for rules in (specs("PrometheusRule", ALL_OPTIONS)["kv"], yaml.safe_load(RULES.read_text()))
        )
        for expression, original in zip(scoped, plain, strict=True):
            self.assertEqual(re.sub('kvstore_cluster="shop/kv",?', "", expression).replace("{}", ""), original)
            self.assertEqual(expression.count("shop/kv"), original.count("node_") + original.count("up{"))

    def test_missing_pods_and_missing_backups_raise_alerts(self) -> None:
        def alerts(values: str) -> dict[str, Object]:
            monitoring = "monitoring: {podMonitor: true, prometheusRule: true}\nnetworkPolicy: {enabled: false}\n"
            groups = specs("PrometheusRule", monitoring + values)["kv"]["groups"]
            return {rule["alert"]: rule for group in groups for rule in group["rules"]}

        down = alerts("")["KvstoreClusterDown"]
        self.assertEqual(down["expr"], 'absent(up{kvstore_cluster="shop/kv",job="kvnode"} == 1)')
        self.assertEqual(down["labels"], {"severity": "critical", "kvstore_cluster": "shop/kv", "namespace": "shop"})
        self.assertNotIn("KvstoreBackupMissing", alerts(""))
        missing = alerts("backup: {enabled: true, s3: s3://bucket/kv, warnAfter: 30m1d}")["KvstoreBackupMissing"]
        self.assertEqual((missing["for"], missing["expr"].count("shop/kv")), ("88200s", 2))

    def test_only_await_restore_closes_a_new_cluster_and_lets_the_restore_open_it(self) -> None:
        for is_set in (False, True):
            values = f"{{awaitRestore: {json.dumps(is_set)}, backup: {{enabled: true, existingClaim: vault}}}}"
            release = json.loads(pod_templates(values)["kv-rollout"]["spec"]["containers"][0]["args"][0])
            restore = specs("CronJob", values)["kv-restore"]["jobTemplate"]["spec"]["template"]["spec"]
            self.assertEqual(
                (release["awaitRestore"], "--finish" in restore["containers"][0]["args"]), (is_set, is_set)
            )

    def test_rollout_job_knows_the_backups_and_may_start_empty(self) -> None:
        values = "{startEmpty: '0123', backup: {enabled: true, existingClaim: vault}}"
        release = json.loads(pod_templates(values)["kv-rollout"]["spec"]["containers"][0]["args"][0])
        self.assertEqual(release["startEmpty"], "0123")
        self.assertEqual(release["backups"], {"location": "the claim vault", "restoreJob": "kv-restore"})
        self.assertIn("kv-restore", specs("CronJob", values))

    def test_the_hooks_input_is_also_in_an_ordinary_object(self) -> None:
        (reconciler,) = (it for it in render(ALL_OPTIONS) if it["kind"] == "Deployment")
        self.assertNotIn("annotations", reconciler["metadata"])
        for key in ("args", "resources", "image"):
            self.assertEqual(container("kv-reconciler")[key], container("kv-rollout")[key])

    def test_only_provided_tokens_have_a_grace_period_by_default(self) -> None:
        values = (
            "tokens: {own: {role: read, existingSecret: a}, leak: {role: read, existingSecret: b, graceSeconds: 0}}"
        )
        tokens = json.loads(pod_templates(values)["kv-reconciler"]["spec"]["containers"][0]["args"][0])["tokens"]
        self.assertEqual({key: it["graceSeconds"] for key, it in tokens.items()}, {"admin": 0, "own": 86400, "leak": 0})

    def test_a_dependency_only_warns_of_a_name_that_may_be_taken(self) -> None:
        store: Object = {"zones": ["a", "b", "c"]}
        helper = '{{ define "shop.fullname" }}{{ .Values.fullnameOverride | default .Release.Name }}{{ end }}'
        self.assertIn("is also named kv", template_parent("kv", {"kvstore": store, "cache": store}).stderr)
        for release, values, warns in (
            ("my-shop", {"kvstore": store}, True),
            ("shop", {"kvstore": store, "fullnameOverride": "shop-web"}, True),
            ("shop", {"kvstore": store | {"fullnameOverride": "shop"}}, False),
            ("prod", {"kvstore": store}, False),
        ):
            result = template_parent(release, values, helper)
            services = [name_of(it) for it in parse(result) if it["kind"] == "Service"]
            self.assertEqual(services, [release, f"{release}-peers"])
            self.assertEqual(bool(re.search("# Warning: .*kvstore.fullnameOverride", result.stdout)), warns)
            # The revision changes with every upgrade, so only the prepare Job and its role may depend on it.
            readers = [f"{it['kind']}/{name_of(it)}" for it in parse(result) if "sh.helm.release" in str(it)]
            self.assertEqual(readers, [f"Role/{release}-prepare", f"Job/{release}-prepare"] if warns else [])

    def test_two_stores_of_one_release_select_only_their_own_pods(self) -> None:
        def selectors(item: object) -> list[Object]:
            if isinstance(item, dict):
                return [item] if "app.kubernetes.io/instance" in item else selectors(list(item.values()))
            return [found for each in item for found in selectors(each)] if isinstance(item, list) else []

        stores = {name: yaml.safe_load(ALL_OPTIONS) | {"fullnameOverride": name} for name in ("kv", "cache")}
        checked = set()
        for it in parse(template_parent("shop", stores)):
            if it["kind"] == "StatefulSet":
                # Kubernetes would refuse the upgrade of an installation to another selector.
                keys = {key.split("/")[1] for key in it["spec"].pop("selector")["matchLabels"]}
                self.assertEqual(keys, {"name", "instance", "component", "zone"})
            for labels in selectors(it.get("spec")):
                self.assertEqual(labels["kvstore/cluster"], name_of(it).split("-")[0])
                checked.add(it["kind"])
        self.assertLessEqual({"Service", "PodDisruptionBudget", "NetworkPolicy", "PodMonitor", "StatefulSet"}, checked)

    def test_bad_values_are_named(self) -> None:
        for values, message in {
            "startEmpty: true": "startEmpty",
            "zones: []": "kubectl get nodes -L topology.kubernetes.io/zone",
            "zones: [a, b]": "one zone would hold 2 of 3 replicas",
            "zones: [a, b, c, A]": "listed twice",
            "ring: {replicas: 5}": "nodesPerZone: 5 replicas need as many nodes; set it to at least 2",
            "ring: {partitions: 100}": "ring.partitions",
            "nodesPerZone: 0": "nodesPerZone",
            "replicaCount: 3": "replicaCount",
            "fullnameOverride: my.kv": "fullnameOverride",
            f"zones: [a, b, {'c' * 50}]": "more than 52 characters",
            "settings: {bootstrap: kv-a-0}": "settings.bootstrap",
            "settings: {storage-engine: memory}": "loses a node's data",
            "extraEnv: [{name: KVNODE_ZONE, value: a}]": "move KVNODE_ZONE",
            "podLabels: {app.kubernetes.io/name: x}": "podLabels: remove",
            "tokens: {shop: {}}": "tokens.shop.role",
            "tokens: {shop: {role: read, prefix: shop/*}}": "tokens.shop.prefix: a prefix has no wildcards",
            "tokens: {admin: {role: read}}": "tokens.admin",
            "tls: {certManager: {enabled: true}}": "issuerRef.name",
            "backup: {enabled: true}": "either s3 or existingClaim",
            "monitoring: {podMonitor: true}": "networkPolicy.monitoring",
            "service: {type: LoadBalancer}": "networkPolicy.clients",
            "shutdownDelaySeconds: 60": "at least 85",
        }.items():
            with self.subTest(values):
                result = template(values)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(message, result.stderr)


if __name__ == "__main__":
    unittest.main()
