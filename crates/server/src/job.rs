//! `sihai job`: loads, starts and follows a job, and sends the other JOB commands.

pub mod arguments;
mod render;

use crate::cli::NodeArgs;
use crate::connection::{Connection, Credentials};
use arguments::{Job, Named, Run};
use node::resp::Frame;
use render::{ProgressBar, Status};
use std::path::Path;
use std::time::{Duration, Instant};

/// Longer than a node's `request-timeout`, so that its own error arrives first.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a command that is safe to repeat is retried while the node or its quorum is away.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The longest wait between two updates of the progress bar, in seconds.
const WAIT_SECONDS: &[u8] = b"0.2";

/// Runs the subcommand. Returns false if a job that it has followed is done, but has skipped keys.
pub fn run(command: &Job) -> Result<bool, String> {
    match command {
        Job::Run(run) => return start(run),
        Job::Follow(Named { name, asked }) => return Session::open(asked)?.follow(name),
        Job::List(asked) => print!("{}", render::list(&Session::open(asked)?.call(&[b"JOB", b"LIST"])?)),
        Job::Status(Named { name, asked }) => {
            let mut session = Session::open(asked)?;
            let errors = session.call(&[b"JOB", b"ERRORS", name.as_bytes()])?;
            print!("{}{}", session.status(name)?.render(), render::errors(&errors));
        }
        Job::Pause(named) => control("PAUSE", named, "is paused")?,
        Job::Resume(named) => control("RESUME", named, "is running")?,
        Job::Cancel(named) => control("CANCEL", named, "is cancelled")?,
        Job::Delete(named) => control("DELETE", named, "is deleted")?,
    }
    Ok(true)
}

fn control(subcommand: &str, Named { name, asked }: &Named, outcome: &str) -> Result<(), String> {
    Session::open(asked)?.call(&[b"JOB", subcommand.as_bytes(), name.as_bytes()])?;
    println!("Job '{name}' {outcome}.");
    Ok(())
}

fn start(run: &Run) -> Result<bool, String> {
    let (library, name) = (read_library(&run.file)?, run.name());
    let mut session = Session::open(&run.asked)?;
    session.database = Some(run.db.clone());
    session.connection = None;
    session.retry(&[b"FUNCTION", b"LOAD", b"REPLACE", library.as_bytes()])?;
    let known = session.status(&name).ok();
    let args = run.start_command();
    session.retry(&args.iter().map(String::as_bytes).collect::<Vec<_>>())?;
    match known {
        Some(known) => eprintln!(
            "Job '{name}' exists already and is {}, so nothing new was started. To run it again, use --name, or \
             `sihai job delete`.",
            known.text("state")
        ),
        None if run.detach => eprintln!("Job '{name}' has started."),
        None => eprintln!("Job '{name}' has started. Ctrl-C detaches from it; `sihai job cancel` ends it."),
    }
    if run.detach { Ok(true) } else { session.follow(&name) }
}

/// Reads a library as editors save it: with a byte order mark, in UTF-16, or with CRLF.
fn read_library(path: &Path) -> Result<String, String> {
    let fail = |cause: &dyn std::fmt::Display| format!("{} can't be read: {cause}", path.display());
    let bytes = std::fs::read(path).map_err(|error| fail(&error))?;
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };
    let text = match &bytes[..] {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    let text = text.ok_or_else(|| fail(&"it is neither UTF-8 nor UTF-16"))?.replace("\r\n", "\n");
    if !text.starts_with("#!") {
        return Err(format!(
            "{} must begin with a line that names its library: #!lua name=NAME",
            path.display()
        ));
    }
    Ok(text)
}

/// A connection that is opened again when it has broken.
struct Session {
    address: String,
    credentials: Credentials,
    database: Option<String>,
    connection: Option<Connection>,
}

/// The failure of one attempt.
struct Failure {
    message: String,
    may_pass: bool,
}

impl Session {
    fn open(asked: &NodeArgs) -> Result<Self, String> {
        let mut session = Self {
            address: asked.addr.clone(),
            credentials: asked.credentials()?,
            database: None,
            connection: None,
        };
        session.connect().map_err(|failure| failure.message)?;
        Ok(session)
    }

    fn connect(&mut self) -> Result<(), Failure> {
        let connection = Connection::to_node(&self.address, &self.credentials, TIMEOUT);
        self.connection = Some(connection.map_err(|message| Failure { message, may_pass: true })?);
        let selected = self.attempt(&[b"HELLO", b"3"]).and_then(|reply| match self.database.clone() {
            Some(database) if database != "0" => self.attempt(&[b"SELECT", database.as_bytes()]),
            _ => Ok(reply),
        });
        selected.map(drop).inspect_err(|_| self.connection = None)
    }

    fn attempt(&mut self, args: &[&[u8]]) -> Result<Frame, Failure> {
        let Some(connection) = &mut self.connection else {
            self.connect()?;
            return self.attempt(args);
        };
        let address = &self.address;
        let reply = connection.call(args).map_err(|error| {
            self.connection = None;
            Failure { message: format!("the connection to {address} broke: {error}"), may_pass: true }
        })?;
        let Some(error) = reply.error() else { return Ok(reply) };
        let code = error.split(' ').next().unwrap_or_default();
        Err(Failure {
            may_pass: matches!(code, "TRYAGAIN" | "NOQUORUM" | "UNKNOWN" | "LOADING"),
            message: match code {
                "NOAUTH" => format!(
                    "{address} wants a password: --password-file FILE, or SIHAI_AUTH in the environment"
                ),
                _ => format!("{address} answers: {error}"),
            },
        })
    }

    fn call(&mut self, args: &[&[u8]]) -> Result<Frame, String> {
        self.attempt(args).map_err(|failure| failure.message)
    }

    /// Calls a command that is safe to repeat, through an election or a restart of the node.
    fn retry(&mut self, args: &[&[u8]]) -> Result<Frame, String> {
        let began = Instant::now();
        let mut has_warned = false;
        loop {
            match self.attempt(args) {
                Err(Failure { message, may_pass: true }) if began.elapsed() < OUTAGE_MAX => {
                    if !std::mem::replace(&mut has_warned, true) {
                        eprintln!(
                            "\n{}. Retrying for up to {} s",
                            crate::human::printable(&message),
                            OUTAGE_MAX.as_secs()
                        );
                    }
                    std::thread::sleep(RETRY_INTERVAL);
                }
                result => return result.map_err(|failure| failure.message),
            }
        }
    }

    fn status(&mut self, name: &str) -> Result<Status, String> {
        self.retry(&[b"JOB", b"STATUS", name.as_bytes()]).map(Status)
    }

    /// Shows the progress until the job stops, and prints its result.
    fn follow(&mut self, name: &str) -> Result<bool, String> {
        let mut bar = ProgressBar::new();
        let status = loop {
            self.retry(&[b"JOB", b"WAIT", name.as_bytes(), WAIT_SECONDS])?;
            let status = self.status(name)?;
            if !matches!(status.text("state").as_str(), "running" | "cancelling") {
                break status;
            }
            bar.show(&status);
        };
        bar.end(&status);
        let (state, error) = (status.text("state"), status.text("error"));
        match state.as_str() {
            "done" => print!("{}", render::result(&self.retry(&[b"JOB", b"RESULT", name.as_bytes()])?)),
            _ if error.is_empty() => return Err(format!("job '{name}' is {state}")),
            "paused" => {
                return Err(format!(
                    "job '{name}' is paused: {error}\nRemove the cause, then `sihai job resume`"
                ));
            }
            _ => return Err(format!("job '{name}' has {state}: {error}")),
        }
        if status.number("skipped") > 0 {
            eprint!("{}", render::errors(&self.retry(&[b"JOB", b"ERRORS", name.as_bytes()])?));
        }
        Ok(status.number("skipped") == 0)
    }
}
