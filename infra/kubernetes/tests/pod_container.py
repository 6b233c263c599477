"""A stand-in for the container runtime: starts a container from its specification and the image's files.

The process is number 1 of its namespace, has the pod's ids and a read-only root, and sees only its own environment.
Resource limits and seccomp are not applied.
"""

import re
import shlex
import threading
from functools import cache, reduce
from pathlib import Path
from typing import Any

import oci
from kube import API_SERVICE, BUILD, RUN, Object

UNPACK_LOCK = threading.Lock()
# A field that the stand-in would silently ignore must fail the test instead.
KNOWN_FIELDS = {
    *("name", "image", "imagePullPolicy", "command", "args", "env", "ports", "resources", "securityContext"),
    *("volumeMounts", "lifecycle", "startupProbe", "readinessProbe", "livenessProbe"),
    *("terminationMessagePath", "terminationMessagePolicy"),
}


@cache
def unpack_image(archive: Path, modified: int) -> tuple[Path, Object]:
    root = RUN / f"image-{modified}"
    return root, oci.unpack(archive, root)


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda it: variables.get(it[1], it[0]) if it[1] else "$", text)


def declared_variables(pod: Any, container: Object) -> dict[str, str]:
    assert not pod["spec"]["enableServiceLinks"]
    variables = {"KUBERNETES_SERVICE_HOST": API_SERVICE, "KUBERNETES_SERVICE_PORT": "443"}
    for variable in container.get("env", []):
        if "valueFrom" in variable:
            fields = variable["valueFrom"]["fieldRef"]["fieldPath"].split(".")
            variables[variable["name"]] = reduce(lambda item, field: item[field], fields, pod)
        else:
            variables[variable["name"]] = expand(variable["value"], variables)
    return variables


def mount_commands(root: Path, directory: Path, container: Object) -> list[list[str]]:
    assert container["securityContext"]["readOnlyRootFilesystem"]
    mounts = [(directory / it["name"], it["mountPath"], it.get("readOnly")) for it in container.get("volumeMounts", [])]
    mounts += [(directory / name, f"/etc/{name}", True) for name in ("hosts", "resolv.conf")]
    mounts += [(Path(path), path, False) for path in ("/dev/null", "/dev/urandom", "/proc")]
    commands = [["mount", "-n", "-o", "bind,ro", str(root), str(root)]]
    for source, path, read_only in mounts:
        target = root / path.lstrip("/")
        if source.is_dir():
            target.mkdir(parents=True, exist_ok=True)
        else:
            target.touch()
        commands.append(["mount", "-n", "-o", "bind,ro" if read_only else "bind", str(source), str(target)])
    return commands


def container_command(pod: Object, container: Object, directory: Path) -> list[str]:
    """Returns the command that starts a container. Its script, NAME.sh, can also start others, like `kubectl exec`."""
    assert container.keys() <= KNOWN_FIELDS, container.keys() - KNOWN_FIELDS
    (archive,) = BUILD.glob("*image/" + container["image"].replace(":", "-") + "-*.oci.tar")
    with UNPACK_LOCK:
        root, image = unpack_image(archive, archive.stat().st_mtime_ns)
    variables, ids = declared_variables(pod, container), pod["spec"]["securityContext"]
    start = ["exec", "env", "-i", *image["Env"], "HOME=/", *(f"{name}={value}" for name, value in variables.items())]
    start += ["setpriv", "--no-new-privs", "--bounding-set=-all,+setuid,+sys_chroot,+dac_read_search"]
    groups = [f"--regid={ids.get('runAsGroup', 0)}", f"--groups={ids['fsGroup']}"]
    start += groups
    start += ["unshare", f"--root={root}", f"--wd={image['WorkingDir']}", f"--setuid={ids['runAsUser']}"]
    # unshare enters the working directory as root, but a runtime may do so as the user.
    enter = ["env", f"--chdir={root}", "setpriv", f"--reuid={ids['runAsUser']}", *groups]
    enter += ["env", f"--chdir=.{image['WorkingDir']}", "true"]
    inside = "\n".join(map(shlex.join, [*mount_commands(root, directory, container), enter, start])) + ' "$@"'
    outside = ["exec", "nsenter", f"--net=/run/netns/{pod['metadata']['uid']}"]
    outside += ["unshare", "--mount-proc", "--pid", "--fork", "sh", "-ec", inside, "sh"]
    script = directory / f"{container['name']}.sh"
    script.write_text(shlex.join(outside) + ' "$@"\n')
    arguments = container.get("args", [] if "command" in container else image["Cmd"])
    return [
        "sh",
        str(script),
        *(expand(it, variables) for it in (container.get("command") or image["Entrypoint"]) + arguments),
    ]
