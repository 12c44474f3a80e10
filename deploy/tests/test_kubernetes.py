"""Checks what only Kubernetes would act on."""

import kubernetes_validate
import pytest
from manifests import resources


@pytest.mark.parametrize("version", ["1.30", "1.37"])
def test_the_resources_match_the_strict_schemas(version: str) -> None:
    for resource in resources():
        kubernetes_validate.validate(resource, version, strict=True)
        resource["spec"]["misspelt"] = True
        with pytest.raises(kubernetes_validate.ValidationError):
            kubernetes_validate.validate(resource, version, strict=True)


def test_selectors_and_ports_refer_to_the_pods() -> None:
    template = resources("StatefulSet")[0]["spec"]["template"]
    ports = {port["name"] for port in template["spec"]["containers"][0]["ports"]}
    for resource in resources():
        selector = resource["spec"]["selector"]
        assert selector.get("matchLabels", selector) == template["metadata"]["labels"]
        assert {port["targetPort"] for port in resource["spec"].get("ports", [])} <= ports


def test_pods_start_as_the_other_tests_assume() -> None:
    spec = resources("StatefulSet")[0]["spec"]
    (service,) = (each["spec"] for each in resources("Service") if each["metadata"]["name"] == spec["serviceName"])
    assert service["clusterIP"] == "None" and service["publishNotReadyAddresses"]
    assert spec["podManagementPolicy"] == "Parallel"
    assert spec["updateStrategy"] == {"type": "OnDelete"}
    assert not spec["template"]["spec"]["enableServiceLinks"]


def test_no_volume_hides_the_tokens_that_a_platform_mounts() -> None:
    (container,) = resources("StatefulSet")[0]["spec"]["template"]["spec"]["containers"]
    paths = [mount["mountPath"] for mount in container["volumeMounts"]]
    assert not any(path.startswith(("/run", "/var/run")) for path in paths)
