//! Executes the procedures of the manual: the `console` blocks of a section, as they are printed.
//!
//! | a line | means |
//! |---|---|
//! | `a$ COMMAND` | a shell command on machine `a`, which must succeed. A final `\` continues it |
//! | `a,b$ COMMAND` | a shell command on each of those machines, in turn |
//! | `a$ export NAME=VALUE` | sets a variable for the machine's later commands |
//! | `a$ sihai serve … &` | starts the machine's node, once its previous node has exited |
//! | `a> COMMAND` | a command to the machine's node, with its words separated by spaces |
//! | any other | text that the last output must contain, in this order; `…` stands for anything |
//!
//! A machine is a working directory and a set of loopback ports. Its commands get those ports as their
//! defaults, and in place of `a.example:6379` and `a.example:16379`. `scp` copies between the working
//! directories. All machines share `/mnt/backups` and `/mnt/keys`, and the time of the examples stands for a
//! time that the test chooses.

use super::{now, wait_backed_up, wait_replicated};
use crate::common::timing::Timing;
use crate::common::{
    Client, Dir, Node, Ports, bulk, exclusive, format_reply, sihai_at, wait_for, wait_voters,
};
use base::{OrdMap, UnixMillis};
use resp::Frame;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const BACKUP: &str = include_str!("../../../../../docs/backup.md");
const LARGER_THAN_MEMORY: &str = include_str!("../../../../../docs/larger-than-memory.md");
const MONITORING: &str = include_str!("../../../../../docs/monitoring.md");
const OPERATIONS: &str = include_str!("../../../../../docs/operations.md");
const OUTAGES: &str = include_str!("../../../../../docs/outages.md");
const RECOVERY: &str = include_str!("../../../../../docs/recovery.md");
const ZONES: &str = include_str!("../../../../../docs/zones.md");

const MACHINES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// A shell line that provides `openssl rand -hex BYTES` where OpenSSL isn't installed.
const OPENSSL_FALLBACK: &str =
    r#"command -v openssl > /dev/null || openssl() { od -An -tx1 -N"$3" /dev/urandom | tr -d ' \n'; }"#;

/// The machines of a runbook.
struct Machines {
    /// Before `dir`, so that the nodes end before their directories are deleted.
    nodes: OrdMap<String, Node>,
    ports: OrdMap<&'static str, Ports>,
    /// The `export` lines of each machine. Every command has a new shell, which first repeats them.
    exports: OrdMap<String, Vec<String>>,
    dir: Dir,
    time: UnixMillis,
}

impl Machines {
    /// Machines with empty working directories.
    fn new(name: &str) -> Self {
        let ports = MACHINES.map(|machine| (machine, Ports::free())).into();
        let machines =
            Self { nodes: OrdMap::new(), ports, exports: OrdMap::new(), dir: Dir::new(name), time: now() };
        for machine in MACHINES {
            fs::create_dir(machines.home(machine)).expect("it can be written");
        }
        machines
    }

    /// Machines on which "Deploying" has formed a cluster of `a`, `b` and `c`, with a password.
    fn deployed(name: &str) -> Self {
        let mut machines = Self::new(name);
        machines.follow(OPERATIONS, "Deploying");
        machines.wait_for_three();
        machines
    }

    /// A machine's working directory.
    fn home(&self, machine: &str) -> PathBuf {
        self.dir.path().join(machine)
    }

    /// The node that was last started on a machine.
    fn node(&mut self, machine: &str) -> &mut Node {
        self.nodes.get_mut(machine).expect("it was started")
    }

    /// Executes the section of the page with this heading, up to the next heading.
    fn follow(&mut self, page: &str, heading: &str) {
        let (_, section) = page.split_once(&format!("# {heading}\n")).expect("the page has this heading");
        let section = section.split("\n##").next().unwrap_or_default();
        let blocks: Vec<&str> = section.split("```console\n").skip(1).collect();
        assert!(!blocks.is_empty(), "\"{heading}\" has no console block");
        for block in blocks {
            self.execute(block.split_once("```").expect("every block ends").0);
        }
    }

    /// Executes lines that are written like a console block.
    fn execute(&mut self, block: &str) {
        let (mut typed, mut output) = (String::new(), String::new());
        let are_machines = |names: &str| names.split(',').all(|name| MACHINES.contains(&name));
        for line in block.replace("\\\n", "").lines().map(str::trim).filter(|line| !line.is_empty()) {
            let after_prompt =
                |prompt: &str| line.split_once(prompt).filter(|&(names, _)| are_machines(names));
            if let Some((machines, command)) = after_prompt("$ ") {
                for machine in machines.split(',') {
                    (typed, output) = (line.into(), self.shell(machine, command));
                }
            } else if let Some((machine, command)) = after_prompt("> ") {
                (typed, output) = (line.into(), format_reply(&self.call(machine, &[command])).join("\n"));
            } else {
                for part in line.split('…') {
                    let at = output.find(part).unwrap_or_else(|| panic!("{typed}: no {part:?} in\n{output}"));
                    output.drain(..at + part.len());
                }
            }
        }
    }

    /// Sends commands to a machine's node on a new connection, until all succeed, and returns the last reply.
    /// The connection logs in with the machine's file `password`, if that file exists.
    fn call(&self, machine: &str, commands: &[&str]) -> Frame {
        let password = fs::read_to_string(self.home(machine).join("password"));
        let login = password.ok().map(|password| format!("AUTH {password}"));
        wait_for(&format!("{commands:?} succeed on {machine}"), || {
            let mut client = Client::try_connect(self.ports[machine].client).ok()?;
            let mut last = None;
            for command in login.as_deref().into_iter().chain(commands.iter().copied()) {
                let words: Vec<&str> = command.split_whitespace().collect();
                last = Some(client.try_call(&words).ok().filter(|reply| reply.error().is_none())?);
            }
            last
        })
    }

    /// Returns the command's standard output and error.
    fn shell(&mut self, machine: &str, typed: &str) -> String {
        if typed.starts_with("export ") {
            self.exports.entry(machine.into()).or_default().push(typed.into());
            return String::new();
        }
        if let Some(serve) = typed.strip_suffix('&') {
            if let Some(previous) = self.nodes.get_mut(machine) {
                previous.wait_exit();
            }
            let flags = Timing::SlowElections.flags().join(" ");
            let command = self.command(machine, &format!("exec {serve} {flags} --segment-bytes 1mb"));
            self.nodes.insert(machine.into(), Node::spawn(command, self.ports[machine]));
            return String::new();
        }
        let path = self.dir.path().join("output");
        let file = File::create(&path).expect("it can be written");
        let mut command = self.command(machine, typed);
        command.stdout(file.try_clone().expect("it is open")).stderr(file);
        let mut shell = KillOnDrop(command.spawn().expect("sh runs"));
        let status = wait_for(typed, || shell.0.try_wait().expect("it is ours"));
        let output = fs::read_to_string(path).expect("it is text");
        assert!(status.success(), "{machine}$ {typed}: {status}\n{output}");
        output
    }

    /// A shell that runs a line of the manual with this test's addresses, paths and time.
    fn command(&self, machine: &str, typed: &str) -> Command {
        let mut typed =
            typed.replace("0.0.0.0", "127.0.0.1").replace("/mnt/backups", &self.dir.at("backups"));
        typed = typed.replace("/mnt/keys/", &self.dir.at(""));
        typed = typed.replace("2027-01-31T09:30:00Z", &sihai::backup::moment::format(self.time));
        let is_copy = typed.starts_with("scp ");
        if is_copy {
            typed = typed.replacen("scp", "cp", 1);
        }
        for (name, Ports { client, peer, .. }) in &self.ports {
            typed = typed.replace(&format!("{name}.example:6379"), &format!("127.0.0.1:{client}"));
            typed = typed.replace(&format!("{name}.example:16379"), &format!("127.0.0.1:{peer}"));
            if is_copy {
                typed = typed.replace(&format!("{name}.example:"), &format!("../{name}/"));
            }
        }
        assert!(!typed.contains(".example"), "{typed}: no such machine or port");
        let exports = self.exports.get(machine).map(|lines| lines.join("\n")).unwrap_or_default();
        let script = format!("{OPENSSL_FALLBACK}\n{exports}\n{typed}");
        let binaries = Path::new(env!("CARGO_BIN_EXE_sihai")).parent().expect("it is in a directory");
        let Ports { client, peer, http } = self.ports[machine];
        let mut command = sihai_at(Path::new("sh"), &["-c", &script]);
        // The manual shows the default number of shards.
        command.env_remove("SIHAI_SHARDS");
        command.current_dir(self.home(machine)).envs([
            ("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap_or_default())),
            ("SIHAI_ADDR", format!("127.0.0.1:{client}")),
            ("SIHAI_PORT", client.to_string()),
            ("SIHAI_PEER_PORT", peer.to_string()),
            ("SIHAI_HTTP_PORT", http.to_string()),
        ]);
        command
    }

    fn wait_for_three(&mut self) {
        for machine in ["a", "b", "c"] {
            self.node(machine).wait_ready();
            wait_voters(self.node(machine), 3);
        }
    }

    /// Writes the keys `before`, `corrupt` and `after` through `a`, each with the value `KEY-in-DATABASE`.
    fn write_three_keys(&self, database: &str) {
        for key in ["before", "corrupt", "after"] {
            self.call("a", &[&format!("SELECT {database}"), &format!("SET {key} {key}-in-{database}")]);
        }
    }

    /// Flips one bit of `text` in the log of the node on `a`, which must be stopped.
    fn corrupt_log(&self, text: &str) {
        super::damage::corrupt(&self.dir.at("a/data"), "log-", text);
    }
}

/// Ends a shell that still loops when its test fails.
struct KillOnDrop(std::process::Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[track_caller]
fn assert_private(path: &Path) {
    let mode = fs::metadata(path).expect("it exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "the mode of {}", path.display());
}

#[test]
fn a_deployed_cluster_keeps_its_data_while_its_nodes_are_repaired_and_replaced() {
    let (_exclusive, mut machines) = (exclusive(), Machines::deployed("runbook-nodes"));
    for file in ["cluster.secret", "password"] {
        assert_private(&machines.home("c").join(file));
    }
    let refusal = machines.node("c").client().call(&["DBSIZE"]);
    assert!(refusal.error().is_some_and(|error| error.starts_with("NOAUTH")), "{refusal:?}");
    machines.call("a", &["DATABASE CREATE own MODE local INDEX 16"]);
    machines.write_three_keys("0");
    machines.write_three_keys("own");
    wait_replicated(&machines.nodes.values().collect::<Vec<_>>());
    assert!(machines.node("a").terminate().success());
    machines.corrupt_log("corrupt-in-0");
    machines.corrupt_log("corrupt-in-own");

    machines.follow(OUTAGES, "A corrupt disk");
    machines.follow(OUTAGES, "Local or available databases are damaged");

    assert_eq!(machines.call("a", &["SELECT own", "GET before"]), bulk("before-in-own"));

    machines.follow(OPERATIONS, "Stopping a node");
    machines.follow(OUTAGES, "Replicas that differ");
    machines.follow(OPERATIONS, "Adding a node");
    machines.follow(OPERATIONS, "The balancer");
    machines.follow(OPERATIONS, "Removing a node");

    assert_eq!(machines.call("d", &["GET corrupt"]), bulk("corrupt-in-0"));
}

#[test]
fn two_of_three_are_gone() {
    let (_exclusive, mut machines) = (exclusive(), Machines::deployed("runbook-majority"));
    machines.call("a", &["SET kept yes"]);
    wait_replicated(&machines.nodes.values().collect::<Vec<_>>());
    machines.node("b").kill();
    machines.node("c").kill();
    machines.execute("a$ until sihai status | grep '1 of 1 shard has no leader'; do sleep 1; done");
    machines.execute("a$ until sihai status | grep 'nodes 2, 3 aren.t linked'; do sleep 1; done");

    machines.follow(OUTAGES, "A lost majority");

    machines.node("a").kill();
    machines.node("b").kill();
    for lost in ["b", "c"] {
        fs::remove_dir_all(machines.home(lost).join("data")).expect("it is ours");
    }

    machines.follow(OUTAGES, "Two of three are gone");

    machines.wait_for_three();
    assert_eq!(machines.call("c", &["GET kept"]), bulk("yes"));
}

#[test]
fn undo_a_flushall() {
    let (_exclusive, mut machines) = (exclusive(), Machines::deployed("runbook-flushall"));
    machines.follow(OPERATIONS, "Backup");
    machines.call("a", &["SET greeting hello"]);
    wait_backed_up(machines.node("a"));
    machines.time = now();
    machines.call("a", &["FLUSHALL"]);
    wait_backed_up(machines.node("a"));

    machines.follow(OUTAGES, "Undo a FLUSHALL");

    assert_eq!(machines.call("c", &["GET greeting"]), bulk("hello"));

    machines.follow(OPERATIONS, "Change the backup's key");

    assert_private(&machines.dir.path().join("backup-2.key"));
    machines.execute(
        "b$ sihai restore /mnt/backups --key-file /mnt/keys/backup-2.key --db 0 --into 2\nRestored 1 key",
    );
}

#[test]
fn move_to_fewer_shards() {
    let (_exclusive, mut machines) = (exclusive(), Machines::deployed("runbook-shards"));
    machines.call("a", &["MSET one 1 two 2"]);

    machines.follow(OPERATIONS, "More shards");

    assert_eq!(machines.node("a").status().expect("it serves")["shards"], 4);

    machines.follow(OPERATIONS, "Move to fewer shards");

    assert_eq!(machines.call("f", &["GET two"]), bulk("2"));
    assert_eq!(machines.node("f").status().expect("it serves")["shards"], 1);
}

#[test]
fn the_procedures_for_a_single_node() {
    let mut machines = Machines::new("runbook-single");
    machines.execute("a$ sihai serve --dir data --dir mirror &");
    machines.node("a").wait_ready();
    assert!(machines.node("a").terminate().success());
    fs::remove_dir_all(machines.home("a").join("mirror")).expect("it is ours");

    machines.follow(OUTAGES, "A missing mirror");
    machines.follow(LARGER_THAN_MEMORY, "Data larger than memory");

    machines.write_three_keys("0");
    assert!(machines.node("a").terminate().success());
    machines.corrupt_log("corrupt-in-0");

    machines.follow(OUTAGES, "The only copy is damaged");

    assert_eq!(machines.call("a", &["GET after"]), bulk("after-in-0"));

    machines.follow(MONITORING, "Monitoring");
    machines.follow(BACKUP, "Backup and restore");
    machines.follow(BACKUP, "Restoring");
    assert!(machines.node("a").terminate().success());
    machines.follow(ZONES, "Zones and regions");
    for heading in ["Leases", "Bounded staleness", "Long and narrow links", "Where the leaders are"] {
        machines.follow(ZONES, heading);
    }
    assert!(machines.node("a").terminate().success());
    machines.follow(RECOVERY, "Recovery");
}
