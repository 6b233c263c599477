"""Stand-ins for a provisioner of zonal disks and for the kubelet's volume manager.

Volumes belong to root until fsGroup is applied. Secrets appear as links into a directory that is swapped on updates.
"""

import os
import shutil
import time
from pathlib import Path

from kube import RUN, ZONE_LABEL, Informer, Object, api, decode, name_of, namespace_of, run


class MissingSecretError(Exception):
    """The pod must wait, or keep its previous files."""


class PodVolumes:
    def __init__(self) -> None:
        metadata = {"name": "zonal", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        storage_class = {"metadata": metadata, "provisioner": "test/zonal", "volumeBindingMode": "WaitForFirstConsumer"}
        api("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
        self.secrets = Informer("/api/v1/secrets")
        self.claims = Informer("/api/v1/persistentvolumeclaims", self.provision)

    def provision(self, claim: Object) -> None:
        metadata, spec = claim["metadata"], claim["spec"]
        node = metadata.get("annotations", {}).get("volume.kubernetes.io/selected-node")
        path = RUN / "volumes" / metadata["uid"]
        if not node or path.exists():
            return
        path.mkdir(parents=True)
        size = spec["resources"]["requests"]["storage"]
        run("mount", "-t", "tmpfs", "-o", f"mode=755,size={size.removesuffix('i')}", "tmpfs", path)
        (path / "lost+found").mkdir(0o700)
        zone = {"key": ZONE_LABEL, "operator": "In", "values": [node[0]]}
        volume = {
            "capacity": {"storage": size},
            "accessModes": spec["accessModes"],
            "storageClassName": spec["storageClassName"],
            "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}},
        }
        api("POST", "/api/v1/persistentvolumes", {"metadata": {"name": metadata["uid"]}, "spec": volume})

    def mount(self, pod: Object, volume: Object, path: Path) -> None:
        group = pod["spec"]["securityContext"].get("fsGroup", 0)
        if "projected" in volume:
            self.project(pod, volume["projected"], path)
        elif "emptyDir" in volume:
            path.mkdir(exist_ok=True)
            path.chmod(0o777)
        elif not path.exists():
            claim = self.claims.find(namespace_of(pod), volume["persistentVolumeClaim"]["claimName"])
            assert claim, volume
            disk = RUN / "volumes" / claim["metadata"]["uid"]
            # Some CSI drivers do this at every mount, whatever fsGroupChangePolicy says.
            run("chgrp", "-R", str(group), disk)
            run("chmod", "-R", "g+rwX", disk)
            run("find", disk, "-type", "d", "-exec", "chmod", "g+s", "{}", "+")
            path.symlink_to(disk)

    def project(self, pod: Object, projected: Object, path: Path) -> None:
        files = {name: text for source in projected["sources"] for name, text in self.read(pod, source, path).items()}
        current = path / "..data"
        if current.exists() and files == {file.name: file.read_text() for file in current.iterdir()}:
            return
        previous, directory = current.resolve(), path / f"..{time.time_ns()}"
        directory.mkdir(parents=True)
        for name, text in files.items():
            (directory / name).write_text(text)
            (directory / name).chmod(projected["defaultMode"])
            os.chown(directory / name, 0, pod["spec"]["securityContext"].get("fsGroup", 0))
            if not (path / name).is_symlink():
                (path / name).symlink_to(f"..data/{name}")
        (path / "..next").symlink_to(directory.name)
        (path / "..next").rename(current)
        if previous != current:
            shutil.rmtree(previous)

    def read(self, pod: Object, source: Object, path: Path) -> dict[str, str]:
        namespace = namespace_of(pod)
        match source:
            case {"secret": wanted}:
                data = decode(self.secrets.find(namespace, wanted["name"]) or {})
                files = {item["path"]: data[item["key"]] for item in wanted["items"] if item["key"] in data}
                if len(files) < len(wanted["items"]) and not wanted.get("optional"):
                    raise MissingSecretError(wanted["name"])
                return files
            case {"serviceAccountToken": _} if (path / "token").exists():
                return {"token": (path / "token").read_text()}
            case {"serviceAccountToken": _}:
                account = f"/api/v1/namespaces/{namespace}/serviceaccounts/{pod['spec']['serviceAccountName']}"
                bound = {"apiVersion": "v1", "kind": "Pod", "name": name_of(pod)}
                return {
                    "token": api("POST", f"{account}/token", {"spec": {"boundObjectRef": bound}})["status"]["token"]
                }
            case {"configMap": {"name": "kube-root-ca.crt"}}:
                return {"ca.crt": (RUN / "ca.crt").read_text()}
            case {"downwardAPI": {"items": [{"path": "namespace"}]}}:
                return {"namespace": namespace}
        raise NotImplementedError(source)
