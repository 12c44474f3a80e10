//! `sihai demo`: four real nodes on loopback, and a console that can kill them and cut their links.
//!
//! The console is served by this process, so it survives every kill. `cluster` implements its controls, over
//! one `process` for each node; `startup` forms the cluster.

mod cluster;
mod process;
mod startup;

use crate::cli;
use client::outln;
use cluster::Cluster;
use console::Console;
use console::demo::{BROTHERS, GUEST, Supervisor};
use server::config::{HTTP_PORT_OFFSET, PEER_PORT_OFFSET};
use server::http::connections;
use server::ports::{BoundPort, Purpose};
use server::signals::Signals;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use tokio::runtime::{Builder, LocalOptions};

const NODES: u16 = BROTHERS.len() as u16;
/// The highest `--port` that leaves room for the last node's peer port.
pub(crate) const PORT_MAX: u16 = u16::MAX - PEER_PORT_OFFSET - (NODES - 1);
/// The console's port is the one below the first node's HTTP port.
const CONSOLE_PORT_OFFSET: u16 = HTTP_PORT_OFFSET - 1;

/// Runs the demo until a signal stops it. The error is a message for the user.
pub fn run(arguments: &cli::Demo) -> Result<(), String> {
    let console_port = check_ports(arguments.port)?;
    // Nodes must be started from this thread: see `process::die_with_parent`.
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    runtime.map_err(|error| format!("the runtime can't be started: {error}"))?.block_on(async {
        let mut signals = Signals::listen()?;
        let binary =
            std::env::current_exe().map_err(|error| format!("this program can't be found: {error}"))?;
        let folder = create_folder()?;
        let cluster = Arc::new(Cluster::new(&binary, &folder, arguments.port));
        let result = tokio::select! {
            result = serve(&cluster, console_port, &folder, arguments) => result,
            () = signals.next() => Ok(()),
        };
        cluster.stop();
        let removed = std::fs::remove_dir_all(&folder)
            .map_err(|error| format!("the demo's folder {} can't be removed: {error}", folder.display()));
        result.and(removed).inspect(|()| outln!("\nThe demo has stopped, and its data is removed."))
    })
}

/// Checks that the ports of all nodes are free, and opens the console's port.
fn check_ports(first: u16) -> Result<BoundPort, String> {
    let open = |port, name| {
        let purpose = Purpose { name, port_flag: "--port", address_flag: "sihai serve --bind" };
        BoundPort::open(&[IpAddr::V4(Ipv4Addr::LOCALHOST)], port, purpose)
    };
    for port in first..first + NODES {
        open(port, "clients")?;
        open(port + PEER_PORT_OFFSET, "peers (a node's port + 10000)")?;
        open(port + HTTP_PORT_OFFSET, "HTTP (a node's port + 2000)")?;
    }
    open(first + CONSOLE_PORT_OFFSET, "the console").or_else(|_| open(0, "the console"))
}

fn create_folder() -> Result<PathBuf, String> {
    let folder = std::env::temp_dir().join(format!("sihai-demo-{:016x}", server::random::u64()));
    match std::fs::DirBuilder::new().mode(0o700).create(&folder) {
        Ok(()) => Ok(folder),
        Err(error) => Err(format!(
            "the demo's folder {} can't be created: {error}. Set TMPDIR to a directory that you may write",
            folder.display()
        )),
    }
}

/// Forms the cluster and serves the console. Returns only on an error.
async fn serve(
    cluster: &Arc<Cluster>,
    port: BoundPort,
    folder: &Path,
    arguments: &cli::Demo,
) -> Result<(), String> {
    outln!("Starting four nodes, with their data and logs in {}", folder.display());
    startup::form(cluster).await?;
    let config = console::Config {
        connector: cluster.clone(),
        hosts: Vec::new(),
        port: port.port(),
        demo: Some(cluster.clone()),
    };
    let url = format!("http://127.0.0.1:{}/demo", port.port());
    let listener = port.register().map_err(|error| format!("the console can't be served: {error}"))?;
    let mut text = String::from("\n");
    for node in cluster.nodes() {
        text += &format!("  {:<10} redis-cli -p {}\n", name(node.id), node.port);
    }
    outln!("{text}\n  {:<10} {url}\n\nCtrl-C stops the nodes and removes their data.", "Console");
    if !arguments.no_browser {
        open_browser(&url);
    }
    connections::accept(listener, Console::new(config).router()).await;
    Ok(())
}

/// Opens `url` in a browser. A failure is ignored, because the URL has been printed.
fn open_browser(url: &str) {
    let mut opener = Command::new(if cfg!(target_os = "macos") { "open" } else { "xdg-open" });
    // In a process group of its own, the browser outlives Ctrl-C.
    opener.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    std::thread::spawn(move || opener.status());
}

/// The English name of node `id`.
fn name(id: u32) -> &'static str {
    BROTHERS.get(id as usize - 1).unwrap_or(&GUEST).0
}
