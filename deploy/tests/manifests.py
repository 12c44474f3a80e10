"""Reads from the files of deploy/ what a container engine would run."""

import json
import re
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from harness.processes import run

DEPLOY = Path(__file__).resolve().parents[1]
NAMESPACE = "shop"


@dataclass(frozen=True)
class Spec:
    # The name that the platform's DNS gives the container.
    host: str
    command: list[str]
    environment: dict[str, str]
    volume: str
    volume_path: str
    # The name of the secret at each path.
    secrets: dict[str, str]
    # Commands that succeed inside a healthy container.
    probes: dict[str, list[str]]
    grace_s: int
    # The writable directories beside the volume.
    scratch: tuple[str, ...] = ()


def instruction(name: str) -> str:
    """The argument of the Containerfile's last instruction of this kind."""
    return str(re.findall(rf"^{name} (.*)", (DEPLOY / "Containerfile").read_text(), re.MULTILINE)[-1])


ENTRYPOINT: list[str] = json.loads(instruction("ENTRYPOINT"))
IMAGE_ENVIRONMENT = dict(pair.split("=", 1) for pair in shlex.split(instruction("ENV")))


def image() -> Spec:
    """The image's default command, with the mounts of docs/deploy.md."""
    command = ENTRYPOINT + json.loads(instruction("CMD"))
    probes = {"status": [*ENTRYPOINT, "status", "--check", "--password-file=/run/secrets/password"]}
    return Spec(
        "single", command, IMAGE_ENVIRONMENT, "data", instruction("VOLUME"), _secrets("/run/secrets"), probes, 10
    )


def compose() -> list[Spec]:
    project = json.loads(run("docker-compose", "--file", DEPLOY / "compose.yaml", "config", "--format", "json"))
    return [
        Spec(
            host=name,
            command=ENTRYPOINT + service["command"],
            environment=IMAGE_ENVIRONMENT | service["environment"],
            volume=service["volumes"][0]["source"],
            volume_path=service["volumes"][0]["target"],
            secrets={secret["target"]: secret["source"] for secret in service["secrets"]},
            probes={"healthcheck": service["healthcheck"]["test"][1:]},
            grace_s=int(service["stop_grace_period"].removesuffix("s")),
            scratch=tuple(service["tmpfs"]),
        )
        for name, service in project["services"].items()
    ]


def resources(kind: str | None = None) -> list[Any]:
    found = yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
    return [resource for resource in found if kind in (None, resource["kind"])]


def kubernetes() -> list[Spec]:
    return [pod(ordinal, f"zone-{ordinal}") for ordinal in range(resources("StatefulSet")[0]["spec"]["replicas"])]


def pod(ordinal: int, zone: str) -> Spec:
    (stateful_set,) = resources("StatefulSet")
    template = stateful_set["spec"]["template"]["spec"]
    (container,) = template["containers"]
    name = f"{stateful_set['metadata']['name']}-{ordinal}"
    fields = {
        "metadata.name": name,
        "metadata.namespace": NAMESPACE,
        "metadata.labels['topology.kubernetes.io/zone']": zone,
    }
    variables: dict[str, str] = {}

    def expand(text: str) -> str:
        return re.sub(r"\$\((\w+)\)", lambda reference: variables[reference[1]], text)

    for entry in container["env"]:
        source = entry.get("valueFrom")
        variables[entry["name"]] = fields[source["fieldRef"]["fieldPath"]] if source else expand(entry["value"])
    host = f"{name}.{stateful_set['spec']['serviceName']}.{NAMESPACE}.svc.cluster.local"
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    requests = {key: value["httpGet"] for key, value in container.items() if key.endswith("Probe")}
    return Spec(
        host=host,
        command=ENTRYPOINT + [expand(argument) for argument in container["args"]],
        environment=IMAGE_ENVIRONMENT | variables,
        volume=name,
        volume_path=mounts[stateful_set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"]],
        secrets=_secrets(mounts[template["volumes"][0]["name"]]),
        probes={
            key: ["curl", "-fs", f"http://{host}:{ports[get['port']]}{get['path']}"] for key, get in requests.items()
        },
        grace_s=template["terminationGracePeriodSeconds"],
        scratch=tuple(mounts[volume["name"]] for volume in template["volumes"] if "emptyDir" in volume),
    )


def _secrets(directory: str) -> dict[str, str]:
    return {f"{directory}/{name}": name for name in ("cluster-secret", "password")}
