//! Log setup (to stderr), the panic hook and the startup banner.

/// The queue to the thread that writes.
mod queue;

use crate::config::{ConfigError, LogFormat, Settings};
use client::human::printable;
use node::api::Addresses;
use queue::LogQueue;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{self, Write as _};
use std::io::{IsTerminal, Write as _};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::OnceLock;
use std::time::Duration;
use tracing::field::Field;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::format::{Writer, debug_fn};

/// How long an exit waits for the log's reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<LogQueue> = OnceLock::new();

/// Starts logging to stderr.
pub fn init(level: &str, format: LogFormat) -> Result<(), ConfigError> {
    let level = match level.trim().to_ascii_lowercase().as_str() {
        // Redis's names of log levels are accepted too.
        "warning" => "warn",
        "notice" | "verbose" => "info",
        _ => level.trim(),
    };
    let wrong = |why: String| {
        ConfigError(format!(
            "--log-level {level} isn't understood{why}: say error, warn, info, debug or trace"
        ))
    };
    // A single word that isn't a level would be taken for a module's name, and silence all other modules.
    if !level.contains('=') && level.parse::<tracing::level_filters::LevelFilter>().is_err() {
        return Err(wrong(String::new()));
    }
    let filter = EnvFilter::try_new(level).map_err(|error| wrong(format!(" ({error})")))?;
    let queue = LogQueue::start(std::io::stderr())
        .map_err(|error| ConfigError(format!("the log's thread can't be started: {error}")))?;
    let queue = QUEUE.get_or_init(|| queue);
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| queue.clone());
    let builder = builder.with_target(false).log_internal_errors(false);
    match format {
        LogFormat::Human => builder
            .with_ansi(std::io::stderr().is_terminal())
            .fmt_fields(debug_fn(write_field).delimited(" "))
            .init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
    Ok(())
}

/// Waits until the log is written, before an exit. Returns false if the log's reader doesn't take it in time.
pub fn flush() -> bool {
    QUEUE.get().is_none_or(|queue| queue.wait_written(FLUSH_TIMEOUT))
}

/// Logs text as it is, whatever the level.
fn write_raw(text: &str) {
    if let Some(mut queue) = QUEUE.get().cloned() {
        let _ = queue.write_all(format!("{text}\n").as_bytes());
    }
}

/// Writes one field of a log line with control characters escaped, so that a name chosen by a client can't
/// forge a line or control the terminal. The JSON format has its own escapes.
fn write_field(to: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    if field.name() != "message" {
        write!(to, "{field}=")?;
    }
    to.write_str(&printable(&format!("{value:?}")))
}

/// Installs a hook that logs a panic and exits the process. A node with a broken invariant must not continue,
/// and tokio would otherwise confine a panic to its task. A panic on the HTTP thread only fails that request.
pub fn stop_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        write_raw(&format!("thread '{}' {panic}", thread.name().unwrap_or_default()));
        if backtrace.status() == BacktraceStatus::Captured {
            write_raw(&backtrace.to_string());
        }
        tracing::error!("{panic}");
        if thread.name() != Some("http") {
            flush();
            std::process::exit(101);
        }
    }));
}

/// Prints the node's addresses, directories and identity.
pub fn banner(settings: &Settings, addresses: &Addresses, cluster: u128, node: u32) {
    let dirs: Vec<_> = settings.dirs.iter().map(|dir| dir.display().to_string()).collect();
    let bound: Vec<_> = settings.bind.iter().map(IpAddr::to_string).collect();
    let console = settings.http_access.console.then(|| console_url(settings, addresses));
    if settings.log_format == LogFormat::Json {
        tracing::info!(
            version = settings.node.version,
            client = addresses.client,
            peer = addresses.peer,
            http = addresses.http,
            console,
            bind = bound.join(","),
            dirs = dirs.join(","),
            cluster = format!("{cluster:032x}"),
            node,
            "sihai starts"
        );
        return;
    }
    let ansi = std::io::stderr().is_terminal();
    let paint =
        |code: &str, text: &str| if ansi { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_string() };
    let port = addresses.client.rsplit_once(':').map_or("6379", |(_, port)| port);
    let has_loopback = |ip: &IpAddr| ip.is_ipv4() && (ip.is_loopback() || ip.is_unspecified());
    let host = match settings.bind.iter().any(has_loopback) || settings.client.ip().is_unspecified() {
        true => String::new(),
        false => format!("-h {} ", settings.client.ip()),
    };
    let secret =
        if settings.secret.is_some() { "with the cluster secret" } else { "this user on this machine only" };
    let tls_flags = settings
        .tls
        .as_ref()
        .map(|tls| format!(" --tls --cacert {}", tls.settings().ca_file.display()))
        .unwrap_or_default();
    let mut text = String::from("\n");
    let waves = ["  ~  ~~  ~ ", " ~~ ~  ~~  ", "  ~~  ~ ~~ "];
    let title = format!("{} {}", paint("1", "四海 Sihai"), settings.node.version);
    for (wave, line) in waves.iter().zip([title.as_str(), "within the four seas all are kin", ""]) {
        let _ = writeln!(text, "{}  {line}", paint("36", wave));
    }
    for (name, value) in [
        ("clients", format!("{}  (redis-cli {host}-p {port}{tls_flags})", addresses.client)),
        ("peers", format!("{}  ({secret})", addresses.peer)),
        ("console", console.unwrap_or_else(|| "off".into())),
        ("http", format!("{}://{}/status", http_scheme(settings), addresses.http)),
        ("bound to", bound.join(", ")),
        ("data", dirs.join(", ")),
        ("node", format!("{node} of cluster {cluster:032x}")),
    ] {
        let _ = writeln!(text, "  {}  {}", paint("2", &format!("{name:>8}")), printable(&value));
    }
    write_raw(&text);
}

fn http_scheme(settings: &Settings) -> &'static str {
    if settings.tls.is_some() { "https" } else { "http" }
}

/// The console's URL. Unless a host is advertised, the URL prefers loopback, which protected mode admits.
fn console_url(settings: &Settings, addresses: &Addresses) -> String {
    let has_loopback = |ip: &IpAddr| *ip == Ipv4Addr::LOCALHOST || *ip == Ipv4Addr::UNSPECIFIED;
    match addresses.http.rsplit_once(':') {
        Some((_, port))
            if settings.advertise.is_none() && settings.http_addresses().iter().any(has_loopback) =>
        {
            format!("{}://127.0.0.1:{port}/", http_scheme(settings))
        }
        _ => format!("{}://{}/", http_scheme(settings), addresses.http),
    }
}
