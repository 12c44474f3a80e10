//! The names that the manual of 0.4.0 shows still exist. `0.4.0/names.txt` has one name a line, after its
//! kind. A name leaves that file only together with an upgrade step in the changelog.

use super::data_directory::VALUE_CACHE;
use super::{Binary, Release, addr, call, elements, field, render, succeed, text, texts};
use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, WAIT_TIMEOUT, ok, request, wait_for};
use base::OrdSet;
use resp::Frame;
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, Instant};

/// Lines as in `names.txt`.
pub type Names = OrdSet<String>;

/// The probes and reports, and the console's pages.
const ROUTES: [&str; 12] = [
    "/healthz",
    "/readyz",
    "/servez",
    "/servez?mode=available",
    "/metrics",
    "/status",
    "/",
    "/databases",
    "/jobs",
    "/keys",
    "/search",
    "/terminal",
];

/// The recorded names of these kinds.
pub fn pinned(kinds: &[&str]) -> Names {
    let all = Release::V0_4_0.recorded_text("names.txt");
    let mut names = Names::new();
    for kind in kinds {
        let before = names.len();
        names.extend(all.lines().filter(|line| line.split(' ').next() == Some(kind)).map(str::to_string));
        assert!(names.len() > before, "no name of the kind {kind} is recorded");
    }
    names
}

/// Reported only by a node that isn't ready, has lost its peers, and has a write that they lack.
const WHEN_PARTITIONED: [&str; 5] = [
    "info sihai not_ready_N",
    "info sihai available_copy_N age_ms",
    "info replication master_host",
    "info replication master_port",
    "info replication master_link_status",
];

pub fn assert_all_exist(pinned: &Names, found: &Names) {
    let gone: Vec<&str> = pinned.difference(found).map(String::as_str).collect();
    assert!(gone.is_empty(), "a release has these names, which must keep working:\n{}", gone.join("\n"));
}

#[test]
fn commands_subcommands_and_settings_of_0_4_0_still_exist() {
    let dir = Dir::new("commands");
    let node = Binary::current().single(&dir);
    assert_all_exist(&pinned(&["command", "setting"]), &commands_and_settings(&mut node.client()));
}

#[test]
fn routes_json_keys_info_fields_and_metrics_of_0_4_0_still_exist() {
    let pinned = pinned(&["route", "json", "log", "info", "metric", "reply"]);
    let is_complete =
        |found: &Names| pinned.difference(found).all(|name| WHEN_PARTITIONED.contains(&name.as_str()));
    assert_all_exist(&pinned, &reported_names(&Binary::current(), is_complete));
}

#[test]
fn python_exports_of_0_4_0_still_exist() {
    assert_all_exist(&pinned(&["python"]), &python_exports());
}

/// The names in the `__all__` of each public module of this checkout's Python package, and Spark's options.
pub fn python_exports() -> Names {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../python/src/sihai");
    let mut names = Names::new();
    for (file, list, kind) in [
        ("__init__.py", "__all__", "sihai"),
        ("dask.py", "__all__", "sihai.dask"),
        ("spark.py", "__all__", "sihai.spark"),
        ("spark.py", "OPTIONS", "sihai.spark option"),
    ] {
        let source = std::fs::read_to_string(package.join(file)).expect("the module exists");
        let (_, rest) = source.split_once(&format!("\n{list} = ")).expect("the module has this list");
        let quoted = rest.split([']', ')']).next().unwrap_or_default().split('"').skip(1).step_by(2);
        names.extend(quoted.map(|name| format!("python {kind} {name}")));
    }
    names
}

/// A setting counts if CONFIG GET shows it and CONFIG SET takes that value.
pub fn commands_and_settings(client: &mut Client) -> Names {
    let mut names: Names =
        texts(&call(client, "COMMAND LIST")).iter().map(|name| format!("command {name}")).collect();
    // The command table has no subcommands of DEBUG.
    let help = texts(&call(client, "DEBUG HELP"));
    let debug = help[1..].iter().filter_map(|line| line.split(' ').next()).filter(|name| !name.is_empty());
    names.extend(debug.map(|name| format!("command debug|{}", name.to_lowercase())));
    for pair in elements(&call(client, "CONFIG GET *")).chunks(2) {
        let name = text(&pair[0]);
        if client.call(&["CONFIG", "SET", &name, &text(&pair[1])]) == ok() {
            names.insert(format!("setting {name}"));
        }
    }
    names
}

/// The names in the reports of a cluster that uses every reported feature. Some appear only once
/// nodes have exchanged messages, so they are collected until `is_complete`.
pub fn reported_names(binary: &Binary, is_complete: impl Fn(&Names) -> bool) -> Names {
    let dir = Dir::new("reports");
    // The console is served only under known host names.
    let flags = ["--log-format", "json", "--shards", "2", "--zone", "north", "--http-host", "sihai"];
    let flags = [&flags[..], &Timing::SlowElections.flags(), &VALUE_CACHE].concat();
    let nodes = binary.cluster(&dir, 3, &flags);
    let mut client = nodes[0].client();
    succeed(&mut client, "SET key value");
    succeed(&mut client, "DATABASE CREATE carts MODE available");
    succeed(&mut client, "SELECT carts");
    wait_for("the initial sync", || (call(&mut client, "SET key value") == ok()).then_some(()));
    assert!(call(&mut client, "NOSUCHCOMMAND").error().is_some());
    let mut names = Names::new();
    binary.succeed(&["backup", "start", &dir.at("backup"), &addr(&nodes[0])]);
    reply_fields(&mut nodes[0].client(), &mut names);
    // Release 0.4.0 refuses this setting, and doesn't need it.
    call(&mut client, "CONFIG SET attached-replica-databases 17");
    let mut replica = nodes[0].client();
    succeed(&mut replica, "REPLCONF listening-port 6380 capa eof capa psync2");
    replica.send(&request(&["PSYNC", "?", "-1"])).expect("it is open");

    collect_until(&nodes[0], &mut names, is_complete);
    let printed = binary.run(&["status", "--json", &addr(&nodes[0])]);
    for report in [printed.out, text(&call(&mut client, "SIHAI STATUS"))] {
        let report: Value = serde_json::from_str(&report).expect("it is JSON");
        let served = nodes[0].status().expect("it is served");
        let has = |key: &String| report.get(key).is_some();
        assert!(
            served.as_object().expect("it is an object").keys().all(has),
            "{report} lacks keys of {served}"
        );
    }

    succeed(&mut client, "DEBUG ISOLATE 1");
    succeed(&mut client, "SET key unheard");

    collect_until(&nodes[0], &mut names, |names| WHEN_PARTITIONED.iter().all(|name| names.contains(*name)));
    names
}

/// The fields in the replies of Sihai's own commands.
fn reply_fields(client: &mut Client, names: &mut Names) {
    let library = "#!lua name=failing\nredis.register_function('fail', function() error('no') end)";
    assert_eq!(client.call(&["FUNCTION", "LOAD", library]).error(), None);
    let setup =
        ["CONFIG SET slowlog-log-slower-than 0", "DATABASE CREATE cache MODE local", "JOB START job fail"];
    setup.iter().for_each(|command| _ = succeed(client, command));
    assert_eq!(text(&succeed(client, "JOB WAIT job 0")), "paused");
    let mut add = |name: &str, reply: &Frame| {
        names.extend(elements(reply).iter().step_by(2).map(|field| format!("reply {name} {}", text(field))));
    };
    let status = succeed(client, "JOB STATUS job");
    add("job|status", &status);
    add("job|status shards", &elements(field(&status, "shards"))[0]);
    add("job|list", &elements(&succeed(client, "JOB LIST"))[0]);
    add("job|errors", &elements(&succeed(client, "JOB ERRORS job"))[0]);
    succeed(client, "DATABASE SET cache MAXMEMORY 1gb MAXMEMORY-POLICY allkeys-lru");
    succeed(client, "FT.CREATE books SCHEMA title TEXT");
    let index = succeed(client, "FT.INFO books");
    add("ft.info", &index);
    add("ft.info index_definition", field(&index, "index_definition"));
    for database in ["0", "carts", "cache"] {
        add("database|info", &succeed(client, &format!("DATABASE INFO {database}")));
    }
}

/// Not `wait_for`: past the deadline, the caller says which names are missing.
fn collect_until(node: &Node, names: &mut Names, is_complete: impl Fn(&Names) -> bool) {
    let started = Instant::now();
    while !is_complete(names) && started.elapsed() < WAIT_TIMEOUT {
        collect(node, names);
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn collect(node: &Node, names: &mut Names) {
    for route in ROUTES {
        let Some((200, body)) = node.http(route) else { continue };
        names.insert(format!("route {route}"));
        match route {
            "/metrics" => metrics(&body, names),
            "/status" => json_keys("json ", &serde_json::from_str(&body).expect("it is JSON"), names),
            _ => {}
        }
    }
    let mut client = node.client();
    info_fields(&mut client, names);
    for line in node.log().lines() {
        let line = serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        json_keys("log ", &line, names);
    }
}

/// The path of every key: `json .nodes[].id`.
fn json_keys(path: &str, value: &Value, names: &mut Names) {
    match value {
        // Its keys are the errors that have happened.
        Value::Object(_) if path.ends_with(".errors") => {}
        Value::Object(members) => {
            for (key, value) in members {
                let path = format!("{path}.{key}");
                json_keys(&path, value, names);
                names.insert(path);
            }
        }
        Value::Array(all) => all.iter().for_each(|value| json_keys(&format!("{path}[]"), value, names)),
        _ => {}
    }
}

/// Every metric with its type, and with each of its labels.
fn metrics(page: &str, names: &mut Names) {
    for line in page.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            names.insert(format!("metric {name_and_type}"));
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            names.extend(labels.map(|(label, _)| format!("metric {name}{{{label}}}")));
        }
    }
}

/// Every field after its section, and the keys in values such as `keys=1,expires=0`.
fn info_fields(client: &mut Client, names: &mut Names) {
    let reply = call(client, "INFO everything");
    assert_eq!(reply.error(), None, "{}", render(&reply));
    let mut section = String::new();
    for line in text(&reply).lines() {
        if let Some(title) = line.strip_prefix("# ") {
            section = title.to_lowercase();
            names.insert(format!("info {section}"));
        } else if let Some((field, value)) = line.split_once(':') {
            let field = format!("info {section} {}", generalized(field));
            let keys = value.split(',').filter_map(|pair| pair.split_once('='));
            names.extend(keys.filter(|(key, _)| !key.contains(' ')).map(|(key, _)| format!("{field} {key}")));
            names.insert(field);
        }
    }
}

/// A field's name without the command, error, database or node that it is about.
fn generalized(field: &str) -> String {
    for prefix in ["cmdstat_", "errorstat_", "latency_percentiles_usec_"] {
        if field.starts_with(prefix) {
            return format!("{prefix}*");
        }
    }
    for prefix in ["db", "node", "slave", "available_copy_", "not_ready_"] {
        let Some(rest) = field.strip_prefix(prefix) else { continue };
        let after_number = rest.trim_start_matches(|character: char| character.is_ascii_digit());
        if after_number.len() < rest.len() {
            return format!("{prefix}N{after_number}");
        }
    }
    field.to_string()
}
