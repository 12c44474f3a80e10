//! The names that a running 0.1.0 showed still exist. `0.1.0/names.txt` has one a line, after its kind; new
//! names pass.

use super::{Binary, call, elements, recorded, render, succeed, text, texts};
use crate::common::timing::Timing;
use crate::common::{Client, Dir, Node, WAIT_TIMEOUT, ok, request, wait_for};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Lines as in `names.txt`.
pub type Names = BTreeSet<String>;

/// Reported only by a node that isn't ready, and whose peers lack a write.
const WHEN_PARTITIONED: [&str; 2] = ["info sihai not_ready_N", "info sihai available_copy_N age_ms"];

/// The recorded names of these kinds.
pub fn pinned(kinds: &[&str]) -> Names {
    let all = std::fs::read_to_string(recorded("names.txt")).expect("it is checked in");
    let mut names = Names::new();
    for kind in kinds {
        let before = names.len();
        names.extend(all.lines().filter(|line| line.split(' ').next() == Some(kind)).map(str::to_string));
        assert!(names.len() > before, "no name of the kind {kind} is recorded");
    }
    names
}

pub fn assert_all_exist(pinned: &Names, found: &Names) {
    let gone: Vec<&str> = pinned.difference(found).map(String::as_str).collect();
    assert!(gone.is_empty(), "0.1.0 has these names, which must keep working:\n{}", gone.join("\n"));
}

#[test]
fn commands_subcommands_and_settings_still_exist() {
    let dir = Dir::new("commands");
    let node = Binary::current().single(&dir);
    assert_all_exist(&pinned(&["command", "setting"]), &commands_and_settings(&mut node.client()));
}

#[test]
fn routes_json_keys_info_fields_and_metrics_still_exist() {
    let pinned = pinned(&["route", "json", "log", "info", "metric"]);
    let is_complete =
        |found: &Names| pinned.difference(found).all(|name| WHEN_PARTITIONED.contains(&name.as_str()));
    assert_all_exist(&pinned, &reported_names(&Binary::current(), is_complete));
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

/// The names in the reports of a cluster that uses every reported feature. Some appear only once nodes have
/// exchanged messages, so they are collected until `is_complete`.
pub fn reported_names(binary: &Binary, is_complete: impl Fn(&Names) -> bool) -> Names {
    let dir = Dir::new("reports");
    let flags = [&["--log-format", "json", "--shards", "2"][..], &Timing::SlowElections.flags()].concat();
    let nodes = binary.cluster(&dir, 3, &flags);
    let mut client = nodes[0].client();
    succeed(&mut client, "SET key value");
    succeed(&mut client, "DATABASE CREATE carts MODE available");
    succeed(&mut client, "SELECT carts");
    wait_for("the initial sync", || (call(&mut client, "SET key value") == ok()).then_some(()));
    assert!(call(&mut client, "NOSUCHCOMMAND").error().is_some());
    let mut replica = nodes[0].client();
    succeed(&mut replica, "REPLCONF listening-port 6380 capa eof capa psync2");
    replica.send(&request(&["PSYNC", "?", "-1"])).expect("it is open");

    let mut names = Names::new();
    collect_until(&nodes[0], &mut names, is_complete);
    let printed =
        binary.run(&["status", "--json", "--addr", &format!("127.0.0.1:{}", nodes[0].ports.client)]);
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

/// Not `wait_for`: past the deadline, the caller says which names are missing.
fn collect_until(node: &Node, names: &mut Names, is_complete: impl Fn(&Names) -> bool) {
    let started = Instant::now();
    while !is_complete(names) && started.elapsed() < WAIT_TIMEOUT {
        collect(node, names);
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn collect(node: &Node, names: &mut Names) {
    for route in ["/healthz", "/readyz", "/metrics", "/status"] {
        let Some((200, body)) = node.http(route) else { continue };
        names.insert(format!("route {route}"));
        match route {
            "/metrics" => metrics(&body, names),
            "/status" => json_keys("json ", &serde_json::from_str(&body).expect("it is JSON"), names),
            _ => {}
        }
    }
    info_fields(&mut node.client(), names);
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
