"""Checks the alerts and the dashboard with promtool, and with a Prometheus that scrapes a cluster."""

import contextlib
import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import manifests
import pytest
import redis
import yaml
from containers import SUBNET, Engine, start, wait_until_healthy

from harness.checks import wait_until
from harness.processes import Process, run

ALERTS = manifests.DEPLOY / "monitoring/alerts.yaml"
DASHBOARD = manifests.DEPLOY / "monitoring/dashboard.json"
METRICS = set(re.findall(r"\bsihai_\w+", ALERTS.read_text() + DASHBOARD.read_text()))
OPTIONAL_METRICS = {name for name in METRICS if name.startswith(("sihai_tls_", "sihai_backup_", "sihai_value_cache_"))}
PROMETHEUS = "127.0.0.1:9090"


def fetch(url: str, *options: str) -> str:
    """Waits for a server that is still starting."""
    return run(
        "curl", "-fsS", "--noproxy", "*", "--retry", "20", "--retry-delay", "1", "--retry-all-errors", *options, url
    )


def query(expression: str) -> Any:
    reply = fetch(f"http://{PROMETHEUS}/api/v1/query", "--data-urlencode", f"query={expression}")
    return json.loads(reply)["data"]["result"]


def active_alerts() -> set[str]:
    """Those that are pending or firing."""
    return {series["metric"]["alertname"] for series in query("ALERTS")}


@pytest.fixture
def scraped(engine: Engine) -> Iterator[Engine]:
    nodes = engine.create(manifests.kubernetes())
    start(nodes)
    wait_until_healthy(nodes)
    # The error counter appears with the first error.
    with pytest.raises(redis.ResponseError):
        nodes[0].client().execute_command("GET")
    job = {"job_name": "sihai", "static_configs": [{"targets": [f"{node.spec.host}:8379" for node in nodes]}]}
    with prometheus(engine, job):
        yield engine


@contextlib.contextmanager
def prometheus(engine: Engine, job: dict[str, Any]) -> Iterator[None]:
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    file = engine.directory / "prometheus.yaml"
    file.write_text(json.dumps({"global": intervals, "rule_files": [str(ALERTS)], "scrape_configs": [job]}))
    flags = [
        f"--config.file={file}",
        f"--storage.tsdb.path={engine.directory}/tsdb",
        f"--web.listen-address={PROMETHEUS}",
    ]
    with Process(["prometheus", *flags], engine.directory / "prometheus.log"):
        wait_until("all nodes are scraped", lambda: len(query("sum_over_time(up[1m]) >= 3")) == len(engine.containers))
        yield


def test_every_alert_passes_a_unit_test() -> None:
    tests = ALERTS.with_name("alerts_test.yaml")
    run("promtool", "check", "rules", ALERTS)
    run("promtool", "test", "rules", tests)
    assert set(re.findall(r"- alert: (\w+)", ALERTS.read_text())) == set(re.findall(r"Sihai\w+", tests.read_text()))


def test_every_metric_exists_and_every_panel_has_data(scraped: Engine) -> None:
    expressions = [
        target["expr"] for panel in json.loads(DASHBOARD.read_text())["panels"] for target in panel["targets"]
    ]
    expressions = [each.replace("$job", "sihai").replace("$__rate_interval", "1m") for each in expressions]
    assert [each for each in [*(METRICS - OPTIONAL_METRICS), *expressions] if not query(each)] == []


def test_the_metrics_of_tls_backups_and_the_value_cache_exist(engine: Engine) -> None:
    sihai, certs = os.environ["SIHAI"], engine.directory / "certs"
    run(sihai, "certs", "--out", certs, "--host", "127.0.0.1")
    flags = [f"--tls-cert-file={certs}/node.crt", f"--tls-key-file={certs}/node.key", f"--tls-ca-file={certs}/ca.crt"]
    command = [sihai, "serve", f"--dir={engine.directory}/data", "--value-cache-bytes=16mb", *flags]
    node = Process(command, engine.directory / "node.log")
    try:
        fetch("https://127.0.0.1:8379/readyz", "--cacert", f"{certs}/ca.crt")
        run(sihai, "backup", "start", engine.directory / "backups", "--addr=rediss://127.0.0.1", flags[-1])
        metrics = fetch("https://127.0.0.1:8379/metrics", "--cacert", f"{certs}/ca.crt")
    finally:
        node.kill()
    assert OPTIONAL_METRICS <= set(re.findall(r"^\w+", metrics, re.MULTILINE))


def test_alerts_notice_a_lost_node_and_a_lost_majority(scraped: Engine) -> None:
    # The spreading of a new cluster's leaderships may make this one pending; its `for` outlasts that.
    assert active_alerts() - {"SihaiLeadersUnstable"} == {"SihaiNoBackup"}
    scraped.containers[0].kill()
    wait_until("a lost node is noticed", lambda: {"SihaiNodeDown", "SihaiNodeUnreachable"} <= active_alerts())
    scraped.containers[1].kill()
    wait_until("a lost majority fires", lambda: query('ALERTS{alertname="SihaiNoNodeServes",alertstate="firing"}'))


def test_the_packaged_chart_has_the_alerts_and_the_dashboard(tmp_path: Path) -> None:
    run("helm", "package", manifests.CHART, "--destination", tmp_path)
    (package,) = tmp_path.iterdir()
    rendering = run("helm", "template", package, "--values=-", stdin=json.dumps(manifests.COMPLETE))
    assert manifests.resources("PrometheusRule", rendering)[0]["spec"] == yaml.safe_load(ALERTS.read_text())
    assert manifests.resources("ConfigMap", rendering)[0]["data"] == {"sihai.json": DASHBOARD.read_text()}


def test_the_pod_monitors_settings_scrape_nodes_that_need_a_certificate(engine: Engine) -> None:
    rendering = manifests.render(manifests.SECURED | {"monitoring": manifests.COMPLETE["monitoring"]})
    nodes = engine.create(manifests.kubernetes(rendering))
    start(nodes)
    wait_until_healthy(nodes)
    # Stands in for the operator, which makes a job of the endpoint.
    (endpoint,) = manifests.resources("PodMonitor", rendering)[0]["spec"]["podMetricsEndpoints"]
    assert endpoint["port"] == "http"
    tls = endpoint["tlsConfig"]
    keys = {"ca_file": tls["ca"]["secret"], "cert_file": tls["cert"]["secret"], "key_file": tls["keySecret"]}
    files = {option: manifests.SECRETS[key["name"]][key["key"]] for option, key in keys.items()}
    job = {
        "job_name": "podMonitor",
        "scheme": endpoint["scheme"],
        "scrape_interval": endpoint["interval"],
        "tls_config": {"server_name": tls["serverName"], **files},
        "relabel_configs": json.loads(json.dumps(endpoint["relabelings"]).replace("Label", "_label")),
        "static_configs": [
            {"targets": [f"{SUBNET}.{node.number}:8379"], "labels": {"__meta_kubernetes_pod_name": node.spec.volume}}
            for node in nodes
        ],
    }
    with prometheus(engine, job):
        nodes[1].kill()
        wait_until("an alert names the pod", lambda: query('ALERTS{alertname="SihaiNodeDown",instance="orders-1"}'))
