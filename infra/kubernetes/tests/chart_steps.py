"""The life of a release on a real control plane. The arguments name steps; without any, all run in order.

Helm acts as the administrator of one namespace, which enforces the restricted standard and denies all traffic.
"""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import yaml
from client_load import LEDGER, ServiceClient, check_ledger, read_secret, under_load
from kube import (
    CHART,
    HELM_3,
    HOST,
    LOGS,
    PREVIOUS_CHART,
    RUN,
    ZONE_LABEL,
    ApiError,
    Informer,
    Object,
    api,
    make_certificate,
    make_parent,
    name_of,
    run,
    wait_for,
)
from pod_network import OPENSHIFT_DNS, SUBNET_FILE

SHOP = "/api/v1/namespaces/shop"
NODES = "app.kubernetes.io/component=node"
SECOND_PODS = ("kv-a-1", "kv-b-1", "kv-c-1")
# The prefix would change if the kubelet expanded it.
ODD_PREFIX = "$$(KUBERNETES_SERVICE_PORT)"
APPLICATION = Path(__file__).with_name("application.yaml")
VALUES: Object = {
    "zones": ["a", "b", "c"],
    "persistence": {"size": "1Gi"},
    "settings": {"worker-threads": 1, "cache-size": "16MiB"},
    "tokens": {"shop": {"role": "write", "prefix": "shop/"}},
    "networkPolicy": {"clients": [{"podSelector": {"matchLabels": {"role": "client"}}}]},
}


def kubectl(arguments: str, stdin: str = "", namespace: str = "shop") -> str:
    return run("kubectl", "-n", namespace, *arguments.split(), stdin=stdin)


def helm(*arguments: str | Path, program: str | Path = "helm", error: str = "") -> str:
    command = [program, "--kube-token=tenant", "--namespace=shop", *arguments, "--timeout=10m"]
    result = subprocess.run(command, input=json.dumps(VALUES), capture_output=True, text=True)
    output = result.stdout + result.stderr
    assert bool(result.returncode) == bool(error) and error in output, f"{arguments}:\n{output}"
    return output


def upgrade(values: str = "", *flags: str, error: str = "") -> None:
    helm("upgrade", "kv", CHART, "--reset-then-reuse-values", "--wait", f"--set={values}", *flags, error=error)


def restart_value() -> str:
    return f"podAnnotations.restarted=at-{time.time_ns()}"


def node_pods(namespace: str = "shop") -> dict[str, Object]:
    return {
        name_of(pod): pod for pod in api("GET", f"/api/v1/namespaces/{namespace}/pods?labelSelector={NODES}")["items"]
    }


def pod_ids() -> set[str]:
    return {pod["metadata"]["uid"] for pod in node_pods().values()}


def is_serving(pod: Object) -> bool:
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def kvctl(arguments: str, namespace: str = "shop") -> str:
    """Runs kvctl with the files and variables of a node's container."""
    pod = next(filter(is_serving, node_pods(namespace).values()))
    return run("sh", RUN / "pods" / pod["metadata"]["uid"] / "kvnode.sh", "kvctl", *arguments.split())


def fetch(path: str) -> Object:
    status, body = ServiceClient("admin").call("GET", path)
    return dict(json.loads(body)) if status == 200 else {}


def await_healthy(count: int = 3) -> None:
    wait_for(f"{count} ready pods", lambda: list(map(is_serving, node_pods().values())) == [True] * count)
    wait_for("a healthy cluster", lambda: fetch("/v1/health").get("verdict") == "healthy")
    zones = {name_of(node): node["metadata"]["labels"][ZONE_LABEL] for node in api("GET", "/api/v1/nodes")["items"]}
    actual = {name: zones[pod["spec"]["nodeName"]] for name, pod in node_pods().items()}
    ring = fetch("/v1/ring")
    assert {node["name"]: node["zone"] for node in ring["nodes"] if node["partitions"]} == actual, ring


@contextmanager
def planned(leaving: tuple[str, ...] = ()) -> Iterator[None]:
    """Checks that no request fails, and that no version of the pods has two nodes out of service."""
    serving: dict[str, bool] = {}
    violations = []

    def observe(pod: Object) -> None:
        if name_of(pod) not in leaving and pod["metadata"].get("labels", {}).get("kvstore/zone"):
            if is_serving(pod) or name_of(pod) in serving:
                serving[name_of(pod)] = is_serving(pod)
            if list(serving.values()).count(False) > 1:
                violations.append(dict(serving))

    Informer(f"{SHOP}/pods", observe)
    with under_load():
        yield
    assert len(serving) >= 3 and not violations, violations


def try_evict(pod: str) -> bool:
    try:
        api(
            "POST",
            f"{SHOP}/pods/{pod}/eviction",
            {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}},
        )
    except ApiError as error:
        assert error.status in (404, 429), error
        return False
    return True


def latest_log(job: str, container: str = "") -> str:
    return max(LOGS.glob(f"shop.kv-{job}-*.{container or job}.log"), key=lambda it: it.stat().st_mtime).read_text()


def create_namespace(name: str) -> None:
    """Replaces the namespace of an earlier step."""
    kubectl(f"delete namespace {name} --ignore-not-found")
    LEDGER.write_text("")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    api("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    deny = {"metadata": {"name": "deny"}, "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}}
    api("POST", f"/apis/networking.k8s.io/v1/namespaces/{name}/networkpolicies", deny)
    kubectl("create rolebinding tenant --clusterrole=admin --user=tenant", namespace=name)
    wait_for("the controller manager", lambda: api("GET", f"/api/v1/namespaces/{name}/serviceaccounts")["items"])


def run_job(cron_job: str) -> None:
    name = f"{cron_job}-{int(time.time())}"
    kubectl(f"create job {name} --from=cronjob/{cron_job}")
    kubectl(f"wait job/{name} --for=condition=Complete --timeout=3m")


def versions(kinds: str, field: str) -> Object:
    """Returns a field of the metadata of all such objects, except for Helm's history."""
    items = json.loads(kubectl(f"get {kinds} -l owner!=helm -o json"))["items"]
    return {f"{it['kind']}/{name_of(it)}": it["metadata"][field] for it in items}


def selected_pods(service: str) -> set[str]:
    slices = json.loads(kubectl(f"get endpointslices -l kubernetes.io/service-name={service} -o json"))["items"]
    return {endpoint["targetRef"]["name"] for it in slices for endpoint in it["endpoints"] or []}


def token_statuses(token: str, key: str = "shop/schema") -> set[int]:
    """Reads a key from each node."""
    statuses = set()
    for pod in node_pods().values():
        with closing(ServiceClient()) as client:
            client.host = pod["status"]["podIP"]
            client.token = token
            statuses.add(client.call("GET", f"/v1/kv/{key}?timeout=10s")[0])
    return statuses


def assert_image_of(chart: Path) -> None:
    version = yaml.safe_load((chart / "Chart.yaml").read_text())["appVersion"]
    assert {pod["spec"]["containers"][0]["image"] for pod in node_pods().values()} == {f"kvnode:{version}"}
    assert version in kvctl("--version")


def token_lines() -> list[str]:
    """Returns the lines of the nodes' token file, without the comments that name its format and its owner."""
    return read_secret("kv-tokens")["tokens"].removesuffix("# the Helm chart owns these tokens\n").splitlines()[1:]


@contextmanager
def same_installation() -> Iterator[None]:
    """Checks that a planned change keeps the objects, and so the address and the volumes, and also the credentials."""

    def identity() -> Object:
        secrets: Object = {name: read_secret(name) for name in ("kv-tls", "kv-gossip")}
        secrets["kv-tokens"] = token_lines()
        return versions("services,statefulsets,pvc,secrets", "uid") | secrets | {"id": fetch("/v1/ring")["cluster"]}

    await_healthy()
    before = identity()
    with planned():
        yield
        await_healthy()
    assert identity() == before


def install_beside_other_names() -> None:
    """The release has the name of its chart, but the application's Service has another one."""
    create_namespace("shop")
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}}
    parent = make_parent(RUN, {"kvstore": VALUES}, json.dumps(service))
    assert "Warning" in helm("install", "shop", parent, "--wait", "--render-subchart-notes")
    assert selected_pods("shop") == {f"shop-{zone}-0" for zone in "abc"}


def install_as_dependency() -> None:
    """The application needs the store and provides its Secrets. DNS and the user ids are those of OpenShift."""
    create_namespace("shop")
    kubectl(f"create namespace {OPENSHIFT_DNS}")
    tokens = {name: {"existingSecret": f"kv-token-{name}"} for name in ("admin", "shop")}
    tokens["shop"] |= VALUES["tokens"]["shop"]
    ids = {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000}
    store = VALUES | {"tokens": tokens, "gossip": {"existingSecret": "keyring"}, "podSecurityContext": ids}
    secrets = {
        "kv-token-admin": {"token": "x" * 32},
        "kv-token-shop": {"token": "a" * 32},
        "keyring": {"keyring": run("openssl", "rand", "-base64", "32")},
    }
    parent = make_parent(RUN, {"kvstore": store, "secrets": secrets}, APPLICATION.read_text())
    kubectl("create service clusterip taken --tcp=80")
    helm("install", "taken", parent, error="kvstore.fullnameOverride")
    kubectl("delete service taken")
    helm("install", "shop", parent, error="kvstore.fullnameOverride")
    assert not versions("services,secrets", "uid")
    helm("uninstall", "shop")
    helm("install", "shop", parent, "--set=kvstore.fullnameOverride=kv", "--wait")
    assert token_statuses("a" * 32) == {200}
    assert [name.split("-")[0] for name in selected_pods("shop")] == ["shop"]
    await_healthy()


def rotate_existing_secret() -> None:
    def upgrade_parent(values: str, *flags: str) -> None:
        helm("upgrade", "shop", RUN / "shop", "--reset-then-reuse-values", "--wait", f"--set={values}", *flags)

    pods = pod_ids()
    first, second, third = (letter * 32 for letter in "abc")
    # The load keeps the first token, while the application's new pod needs the second.
    with planned():
        upgrade_parent(f"secrets.kv-token-shop.token={second}")
        assert token_statuses(second) == {200}
        # A secrets manager runs no Helm command.
        api("PATCH", f"{SHOP}/secrets/kv-token-shop", {"stringData": {"token": third}})
        wait_for("the third token", lambda: token_statuses(third) == {200})
        assert token_statuses(first) == token_statuses(second) == {200}
    # The ordinary objects alone must revoke a token.
    upgrade_parent(f"secrets.kv-token-shop.token={third},kvstore.tokens.shop.graceSeconds=0", "--no-hooks")
    wait_for("the revocation", lambda: token_statuses(first) == token_statuses(second) == {401})
    assert token_statuses(third) == {200} and pods == pod_ids()
    assert all("kvstore/tokens" in pod["metadata"]["annotations"] for pod in node_pods().values())
    kubectl(f"delete namespace {OPENSHIFT_DNS}")


def upgrade_from_last_release() -> None:
    create_namespace("shop")
    helm("install", "kv", PREVIOUS_CHART, "--values=-", "--wait")
    version = yaml.safe_load((PREVIOUS_CHART / "Chart.yaml").read_text())["appVersion"]
    with same_installation():
        upgrade(f"image.tag={version}")
        assert_image_of(PREVIOUS_CHART)
        upgrade("image.tag=")
        assert_image_of(CHART)
        helm("rollback", "kv", "1", "--wait")
        assert_image_of(PREVIOUS_CHART)


def upgrade_dependency_from_last_release() -> None:
    create_namespace("shop")
    helm("install", "kv", make_parent(RUN, {"kvstore": VALUES}, store=PREVIOUS_CHART), "--wait")
    with same_installation():
        helm("upgrade", "kv", make_parent(RUN, {"kvstore": VALUES}), "--wait")
        assert_image_of(CHART)
    assert [line for line in token_lines() if line.startswith("#")] == []
    parent = make_parent(RUN, {"kvstore": VALUES, "cache": VALUES | {"fullnameOverride": "cache"}})
    with planned():
        helm("upgrade", "kv", parent, "--wait")
    for store in ("kv", "cache"):
        assert selected_pods(store) == selected_pods(f"{store}-peers") == {f"{store}-{zone}-0" for zone in "abc"}
    helm("upgrade", "kv", parent, "--set=cache.fullnameOverride=renamed", error="cache-a-0 is serving")


def install() -> None:
    create_namespace("shop")
    refused = subprocess.run(
        ["kubectl", "-n", "shop", "run", "plain", "--image=kvnode"], capture_output=True, text=True
    )
    assert "violates PodSecurity" in refused.stderr, refused
    with ThreadPoolExecutor() as pool:
        installed = pool.submit(helm, "install", "kv", CHART, "--values=-", "--wait")
        wait_for("the first pod", lambda: installed.result() if installed.done() else node_pods())
        with under_load(may_fail=True):
            installed.result()
            assert all(map(is_serving, node_pods().values()))
    with planned():
        assert "HEALTHY" in helm("test", "kv", "--logs")
        kvctl("repair")
    await_healthy()


def token_outside_the_chart() -> None:
    token = kvctl("token create reports --allow read:shop/ --allow write:reports/").strip()
    kvctl("kv put reports/daily 1")
    upgrade()
    assert token_statuses(token, "reports/daily") == {200}
    kvctl("token revoke reports")
    assert token_statuses(token, "reports/daily") == {401}
    kvctl("kv delete reports/daily")
    assert all(row["owner"] == "system" for row in json.loads(kvctl("token list -o json"))), "pruning spares these"


def network_policy() -> None:
    def connects(source: Object, address: str, port: int) -> bool:
        enter = ["nsenter", f"--net=/run/netns/{source['metadata']['uid']}"]
        return subprocess.run([*enter, "timeout", "3", "bash", "-c", f": </dev/tcp/{address}/{port}"]).returncode == 0

    def start_pod(role: str) -> Object:
        spec = {key: node["spec"][key] for key in ("securityContext", "enableServiceLinks")}
        container = {key: node["spec"]["containers"][0][key] for key in ("name", "image", "securityContext")}
        container["volumeMounts"] = [{"name": "data", "mountPath": "/tmp"}]
        container["args"] = ["--data-dir=/tmp/data", "--storage-engine=memory"]
        spec |= {"containers": [container], "volumes": [{"name": "data", "emptyDir": {}}]}
        return api("POST", f"{SHOP}/pods", {"metadata": {"name": role, "labels": {"role": role}}, "spec": spec})

    node, target = node_pods()["kv-a-0"], node_pods()["kv-b-0"]["status"]["podIP"]
    # Without the namespace's policy, only the chart's can block a connection.
    deny = kubectl("get networkpolicy deny -o json")
    kubectl("delete networkpolicy deny")
    client, stranger = start_pod("client"), start_pod("stranger")
    kubectl("wait pod/client pod/stranger --for=condition=Ready --timeout=3m")
    wait_for("the policy", lambda: connects(client, target, 8080) and connects(stranger, HOST, 6443))
    assert connects(node, target, 7946)
    assert not connects(client, target, 7946)
    assert not connects(stranger, target, 8080)
    assert not connects(node, HOST, 6443)
    kubectl("delete pod client stranger")
    kubectl("create -f -", deny)


def upgrade_during_evictions() -> None:
    names = ("kv-ca", "kv-tls", "kv-gossip", "kv-token-admin", "kv-token-shop")
    secrets, pods = list(map(read_secret, names)), pod_ids()
    with planned(), ThreadPoolExecutor() as pool:
        upgraded = pool.submit(upgrade, f"settings.hint-age=2h,rollout.soakSeconds=0,{restart_value()}")
        wait_for("the first eviction", lambda: upgraded.done() or not all(map(is_serving, node_pods().values())))
        # This competes with the Job for the budget, as a drain would.
        wait_for("the budget", lambda: try_evict("kv-c-0"))
        upgraded.result()
        await_healthy()
    assert not pods & pod_ids() and secrets == list(map(read_secret, names))
    assert all("--hint-age=2h" in pod["spec"]["containers"][0]["args"] for pod in node_pods().values())


def upgrade_while_a_zone_is_drained() -> None:
    with planned(), ThreadPoolExecutor() as pool:
        kubectl(f"drain -l {ZONE_LABEL}=c --force --timeout=5m")
        others = {pod["metadata"]["uid"] for pod in node_pods().values() if is_serving(pod)}
        assert len(others) == 2 and not try_evict("kv-a-0")
        upgraded = pool.submit(upgrade, restart_value())
        wait_for("the Job to wait", lambda: upgraded.done() or "nodes are available" in latest_log("rollout"))
        # The Job's own pod may be drained too.
        kubectl("delete pod -l app.kubernetes.io/component=rollout")
        assert others <= pod_ids()
        kubectl(f"uncordon -l {ZONE_LABEL}=c")
        upgraded.result()
    assert not others & pod_ids()
    await_healthy()


def bad_upgrades() -> None:
    pods, revision = pod_ids(), json.loads(run("helm", "-n", "shop", "status", "kv", "-o", "json"))["version"]
    with planned():
        upgrade("settings.cache-sise=1GiB", error="kv-prepare")
        assert "--cache-sise" in latest_log("prepare", "check-config")
        upgrade("zones={a,b,x}", error="would remove kv-c-0 and add kv-x-0")
        assert pods == pod_ids()
        upgrade("resources.requests.cpu=100,rollout.progressDeadlineSeconds=30", error="Insufficient cpu")
        assert len(pods & pod_ids()) == 2
        helm("rollback", "kv", str(revision))
    assert len(pods & pod_ids()) == 2
    await_healthy()


def upgrades_that_cannot_be_applied() -> None:
    def state() -> Object:
        return versions("statefulsets,deployments,pdb", "generation") | versions(
            "secrets,configmaps,services,pvc", "resourceVersion"
        )

    before = state()
    for values, error in {
        "persistence.size=2Gi": "delete statefulsets kv-a kv-b kv-c --cascade=orphan",
        "podLabels.team=two words": "spec.template.labels",
        "resources.limits.memory=2GB": "quantities must match",
        "service.loadBalancerSourceRanges={office}": "must be a valid CIDR value",
    }.items():
        upgrade(f"nodesPerZone=2,tokens.late.role=read,{values}", error=error)
        assert state() == before, values


def new_addresses() -> None:
    # First no old address responds. Then the pods are killed, and may get each other's addresses.
    SUBNET_FILE.write_text(str(int(SUBNET_FILE.read_text()) + 1))
    for flags in ("", "--force --grace-period=0"):
        before = {name: pod["status"]["podIP"] for name, pod in node_pods().items()}
        with under_load(may_fail=True) as load:
            load.await_writes()
            kubectl(f"delete pods -l {NODES} {flags}")
            await_healthy()
        assert all(pod["status"]["podIP"] != before[name] for name, pod in node_pods().items())


def lost_volume() -> None:
    before = fetch("/v1/ring")
    with planned():
        # This is the node that formed the ring.
        kubectl("delete pvc/data-kv-a-0 pod/kv-a-0")
        await_healthy()
    after = fetch("/v1/ring")
    assert after["cluster"] == before["cluster"]
    assert [node["name"] for node in after["nodes"] if node not in before["nodes"]] == ["kv-a-0"]


def grow() -> None:
    pods = pod_ids()
    with planned():
        upgrade("nodesPerZone=2")
    await_healthy(6)
    assert pods < pod_ids()


def scale_down_by_mistake() -> None:
    with under_load(may_fail=True):
        kubectl(f"scale statefulsets -l {NODES} --replicas=1")
        wait_for("three pods", lambda: len(node_pods()) == 3)
        assert not try_evict("kv-a-0")
        upgrade("", "--force-conflicts")
    await_healthy(6)


def shrink() -> None:
    with planned(leaving=SECOND_PODS):
        upgrade("nodesPerZone=1")
        await_healthy()


def grow_onto_old_volumes() -> None:
    keys, client = LEDGER.read_text().split(), ServiceClient()
    assert all(client.call("DELETE", f"/v1/kv/{key}")[0] // 100 == 2 for key in keys[:20])
    LEDGER.write_text("\n".join(keys[20:]))
    grow()
    assert all(client.call("GET", f"/v1/kv/{key}?consistency=all")[0] == 404 for key in keys[:20])
    with planned(leaving=SECOND_PODS):
        helm("rollback", "kv")
        await_healthy()


def rotate_credentials() -> None:
    def apply(bundle: str, key: str, keyring: str, values: str) -> None:
        with planned():
            api("PATCH", f"{SHOP}/secrets/kv-ca", {"stringData": {"tls.crt": bundle, "tls.key": key}})
            api("PATCH", f"{SHOP}/secrets/kv-gossip", {"stringData": {"keyring": keyring}})
            upgrade(values)

    pods, old, old_gossip = pod_ids(), read_secret("kv-ca"), read_secret("kv-gossip")["keyring"]
    make_certificate(RUN / "next")
    ca, key, gossip = (
        (RUN / "next.crt").read_text(),
        (RUN / "next.key").read_text(),
        run("openssl", "rand", "-base64", "32"),
    )
    apply(
        old["tls.crt"] + ca, old["tls.key"], old_gossip + gossip, f"tokens.odd.role=read,tokens.odd.prefix={ODD_PREFIX}"
    )
    odd, admin = ServiceClient("odd"), ServiceClient("admin")
    assert [odd.call("GET", f"/v1/kv/{it}")[0] for it in (ODD_PREFIX, "other")] == [404, 403]
    odd.close()
    kubectl("delete secret kv-token-admin")
    apply(old["tls.crt"] + ca, key, gossip + old_gossip, "tokens.odd=null")
    assert [it.call("GET", "/v1/ring")[0] for it in (odd, admin)] == [401, 401]
    apply(ca, key, gossip, "")
    assert read_secret("kv-tls")["ca.crt"] == ca and pods == pod_ids()
    await_healthy()


def reinstall_with_helm_3() -> None:
    cluster = fetch("/v1/ring")["cluster"]
    helm("uninstall", "kv")
    wait_for("the pods to stop", lambda: not node_pods())
    helm("install", "kv", CHART, "--values=-", "--wait", program=HELM_3)
    await_healthy()
    assert fetch("/v1/ring")["cluster"] == cluster
    check_ledger()


def change_volume_size() -> None:
    pods = pod_ids()
    with planned():
        kubectl("delete statefulsets kv-a kv-b kv-c --cascade=orphan")
        upgrade("persistence.size=2Gi")
    assert pods == pod_ids()


def restore_after_losing_all_volumes() -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    api("POST", f"{SHOP}/persistentvolumeclaims", {"metadata": {"name": "backups"}, "spec": claim})
    upgrade("backup.enabled=true,backup.existingClaim=backups")
    run_job("kv-backup")
    kubectl(f"delete pvc,pods -l {NODES}")
    upgrade(error="all of its volumes are empty")
    assert not any(map(is_serving, node_pods().values()))
    kubectl("delete configmap kv-ring")
    upgrade()
    await_healthy()
    assert not fetch("/v1/kv?prefix=shop/")["items"]
    run_job("kv-restore")
    check_ledger()


def force_recovery() -> None:
    kvctl("repair")
    kubectl("delete pvc,pods -l kvstore/zone,kvstore/zone!=a")
    survivor = RUN / "pods" / node_pods()["kv-a-0"]["metadata"]["uid"] / "kvnode.sh"
    command = ["sh", str(survivor), "kvctl", "ring", "force-recover", "--yes"]
    # The command is refused until both empty nodes have found the survivor.
    wait_for("the recovery", lambda: subprocess.run(command, capture_output=True).returncode == 0)
    await_healthy()
    check_ledger()


def replace_dead_zone() -> None:
    with planned():
        kubectl(f"drain -l {ZONE_LABEL}=c --force --timeout=5m")
        upgrade("zones={a,b,c,d},rollout.progressDeadlineSeconds=60", error="still waiting: kv-c-0 is not up")
        upgrade("zones={a,b,d}")
    await_healthy()
    kubectl(f"uncordon -l {ZONE_LABEL}=c")


def uninstall() -> None:
    helm("uninstall", "kv")
    kubectl("delete pvc,secrets,configmaps -l kvstore/cluster=kv")
    left = kubectl("get pvc,secrets,configmaps,statefulsets,services -o name").split()
    assert set(left) <= {"persistentvolumeclaim/backups", "configmap/kube-root-ca.crt"}, left


def rendered_manifests_with_cert_manager() -> None:
    """Applies `helm template` without zones, and issues the Certificate as cert-manager's CA issuer would."""
    create_namespace("gitops")
    values = "acceptZoneOutage=true,nodesPerZone=3,tls.certManager.enabled=true,tls.certManager.issuerRef.name=company"
    rendered = run(
        "helm",
        "template",
        "kv",
        CHART,
        "-n",
        "gitops",
        "--skip-tests",
        f"--set={values},persistence.size=1Gi,tls.apiSecret=public",
    )
    objects = list(filter(None, yaml.safe_load_all(rendered)))
    (certificate,) = (it for it in objects if it["kind"] == "Certificate")
    objects.remove(certificate)
    kubectl("apply -f -", yaml.safe_dump_all(objects), "gitops")
    kubectl("wait job/kv-prepare --for=condition=Complete --timeout=5m", namespace="gitops")
    spec = certificate["spec"]
    usages = ",".join(usage.replace(" auth", "Auth") for usage in spec["usages"] if usage.endswith(" auth"))
    make_certificate(RUN / "company")
    for secret, hosts in {spec["secretName"]: spec["dnsNames"], "public": ["kv.example.com"]}.items():
        names = ",".join(f"DNS:{host}" for host in hosts)
        make_certificate(RUN / "tls", f"subjectAltName={names}", f"extendedKeyUsage={usages}", issuer=RUN / "company")
        files = {"ca.crt": "company.crt", "tls.crt": "tls.crt", "tls.key": "tls.key"}
        data = {key: (RUN / file).read_text() for key, file in files.items()}
        api("POST", "/api/v1/namespaces/gitops/secrets", {"metadata": {"name": secret}, "stringData": data})
    kubectl("wait job/kv-rollout --for=condition=Complete --timeout=5m", namespace="gitops")
    assert "HEALTHY" in kvctl("cluster status", "gitops")
    assert len({pod["spec"]["nodeName"] for pod in node_pods("gitops").values()}) == 3
    kubectl("delete namespace gitops --wait=false")


FROM_LAST_RELEASE = (upgrade_from_last_release, upgrade_dependency_from_last_release)
STEPS = (
    install_beside_other_names,
    install_as_dependency,
    rotate_existing_secret,
    *(FROM_LAST_RELEASE if PREVIOUS_CHART.exists() else ()),
    install,
    token_outside_the_chart,
    upgrades_that_cannot_be_applied,
    network_policy,
    upgrade_during_evictions,
    upgrade_while_a_zone_is_drained,
    bad_upgrades,
    new_addresses,
    lost_volume,
    grow,
    scale_down_by_mistake,
    shrink,
    grow_onto_old_volumes,
    rotate_credentials,
    reinstall_with_helm_3,
    change_volume_size,
    restore_after_losing_all_volumes,
    force_recovery,
    replace_dead_zone,
    uninstall,
    rendered_manifests_with_cert_manager,
)


def main() -> None:
    steps = {step.__name__: step for step in STEPS}
    if unknown := set(sys.argv[1:]) - steps.keys():
        sys.exit(f"there is no step {', '.join(unknown)}; choose from: {' '.join(steps)}")
    for name in sys.argv[1:] or steps:
        print(time.strftime("%T"), name)
        steps[name]()
    print(time.strftime("%T"), "passed")


if __name__ == "__main__":
    main()
