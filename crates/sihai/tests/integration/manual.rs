//! Checks the reference tables of the manual against running nodes: the metrics in `docs/monitoring.md`, and
//! the CONFIG parameters in `docs/configuration.md`.

use crate::common::timing::Timing;
use crate::common::tls::Certificates;
use crate::common::{Dir, Node, Ports, cluster_with, ok, serve_with_defaults, wait_for};
use base::OrdMap;
use std::path::{Path, PathBuf};

const METRICS_BEGIN: &str =
    "<!-- from a running cluster: MANUAL=write cargo test -p sihai --test integration manual:: -->\n\n";
const METRICS_END: &str = "\n<!-- end of the metrics -->";

/// Metrics that are absent until a peer has reported, or an error was sent.
const LATE_METRICS: [&str; 3] = ["sihai_available_missing", "sihai_copy_lag_entries", "sihai_errors_total"];

/// Parameters whose values depend on the test's ports and limit of open files.
const MACHINE_PARAMETERS: [&str; 2] = ["port", "maxclients"];

fn page_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name)
}

/// One table row for each metric of a `/metrics` response, by name.
fn metric_rows(metrics: &str) -> OrdMap<String, String> {
    let row = |family: &str| {
        let mut lines = family.lines();
        let (name, help) = lines.next()?.split_once(' ')?;
        let (_, kind) = lines.next()?.rsplit_once(' ')?;
        let labels = lines.next()?.split_once('{').map_or("", |(_, labels)| labels);
        let labels: Vec<&str> = labels.split(',').filter_map(|pair| Some(pair.split_once('=')?.0)).collect();
        Some((name.to_string(), format!("| `{name}` | {kind} | {} | {help} |\n", labels.join(", "))))
    };
    metrics.split("# HELP ").skip(1).map(|family| row(family).expect("help, type and a value")).collect()
}

#[test]
fn the_monitoring_page_lists_every_metric() {
    let dir = Dir::new("manual-metrics");
    let tls = Certificates::new(&dir, "tls");
    let flags = [
        &Timing::SlowElections.flags()[..],
        &tls.flags(),
        &["--tls-mode", "optional", "--value-cache-bytes=1mb"],
    ]
    .concat();
    let nodes = cluster_with(&dir, 2, &flags, |_| {});
    let mut client = nodes[0].client();
    let created = client.call(&["DATABASE", "CREATE", "carts", "MODE", "available"]);
    assert!(created.error().is_none(), "{created:?}");
    assert_eq!(client.call(&["SIHAI", "BACKUP", "START", &dir.at("backups"), "60000", "60000"]), ok());
    assert!(client.call(&["NO-SUCH-COMMAND"]).error().is_some());
    let rows = wait_for("all metrics", || {
        let rows = metric_rows(&nodes[0].http("/metrics")?.1);
        LATE_METRICS.iter().all(|name| rows.contains_key(*name)).then_some(rows)
    });
    let rows: String = rows.into_values().collect();
    let wanted = format!("| metric | type | labels | meaning |\n|---|---|---|---|\n{rows}");

    let path = page_path("monitoring.md");
    let page = std::fs::read_to_string(&path).expect("the page exists");
    let (before, rest) = page.split_once(METRICS_BEGIN).expect("the table has a start marker");
    let (found, after) = rest.split_once(METRICS_END).expect("the table has an end marker");
    if std::env::var_os("MANUAL").is_some_and(|value| value == "write") {
        std::fs::write(&path, format!("{before}{METRICS_BEGIN}{wanted}{METRICS_END}{after}"))
            .expect("the page is written");
        return;
    }
    assert!(found == wanted, "the metrics have changed: regenerate docs/monitoring.md with MANUAL=write");
}

/// The texts between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The text under a third-level heading, up to the next heading.
fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("### {heading}\n")).expect("the page has this heading");
    rest.split("\n#").next().unwrap_or(rest)
}

/// The parameters in a section's table, each with its default.
fn table_defaults(section: &str) -> Vec<(&str, &str)> {
    let mut defaults = Vec::new();
    for row in section.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.split('|').collect();
        let default = quoted(cells[2]).next().unwrap_or("");
        defaults.extend(quoted(cells[1]).map(|name| (name, default)));
    }
    defaults
}

#[test]
fn the_configuration_page_lists_every_parameter_with_its_default() {
    let dir = Dir::new("manual-config");
    let mut node = Node::start_by(serve_with_defaults(), Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    let mut client = node.client();
    let reply = client.call(&["CONFIG", "GET", "*"]);
    let texts = reply.elements().expect("an array").iter();
    let texts: Vec<&str> =
        texts.map(|text| std::str::from_utf8(text.as_bytes().expect("a string")).expect("UTF-8")).collect();
    let actual: OrdMap<&str, &str> = texts.chunks(2).map(|pair| (pair[0], pair[1])).collect();

    let page = std::fs::read_to_string(page_path("configuration.md")).expect("the page exists");
    let [cluster_wide, per_node, read_only] =
        ["Cluster-wide", "Per node", "Read-only"].map(|heading| table_defaults(section(&page, heading)));
    let defaults = || cluster_wide.iter().chain(&per_node).chain(&read_only);
    let ignored = quoted(section(&page, "Accepted and ignored"));
    let mut listed: Vec<&str> = defaults().map(|(name, _)| *name).chain(ignored).collect();
    listed.sort_unstable();
    assert_eq!(listed, actual.keys().copied().collect::<Vec<_>>(), "the parameters of the page and the node");

    let portable = |(name, _): &&(&str, &str)| !MACHINE_PARAMETERS.contains(name);
    for &(name, default) in defaults().filter(portable) {
        assert_eq!(actual[name], default, "the default of {name}");
    }
    for &(name, _) in read_only.iter().filter(portable) {
        let reply = client.call(&["CONFIG", "SET", name, "7"]);
        assert!(reply.error().is_some_and(|error| error.contains("immutable")), "{name}: {reply:?}");
    }
    assert_eq!(client.call(&["CONFIG", "SET", "slowlog-max-len", "7"]), ok(), "others can be set");
}

#[test]
fn the_manual_names_this_releases_cluster_version() {
    let version = catalog::CLUSTER_VERSION;
    for (page, words) in [
        ("upgrading.md", format!("This release's cluster version is {version}")),
        ("formats/README.md", format!("| cluster version | {version} |")),
    ] {
        let text = std::fs::read_to_string(page_path(page)).expect("the page exists");
        assert!(text.contains(&words), "docs/{page} doesn't say: {words}");
    }
}
