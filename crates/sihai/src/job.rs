//! `sihai job`: loads, starts and follows a job, and sends the other JOB commands.

pub mod arguments;
mod render;

use crate::Exit;
use crate::cli::NodeArgs;
use crate::endpoint::Endpoint;
use crate::gateways::Gateways;
use arguments::{Job, Named, Run};
use client::connection::{Connection, Credentials};
use client::retry::{Failure, RETRY_TIMEOUT, retry};
use client::{err, errln, files, human, out, outln};
use render::{ProgressBar, Status};
use resp::Frame;
use std::path::Path;
use std::time::Duration;

/// The timeout for one reply. It exceeds a node's `request-timeout`, so that the node's error arrives first.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The largest library file that is read. A larger file was surely named by mistake.
const LIBRARY_BYTES_MAX: u64 = 512 << 20;
/// The longest wait between two updates of the progress bar, in seconds.
const WAIT_SECONDS: &[u8] = b"0.2";

/// Runs the subcommand. Returns `Exit::WithExceptions` if a job that it has followed has skipped keys.
pub fn run(command: &Job) -> Result<Exit, String> {
    match command {
        Job::Run(run) => return start(run),
        Job::Follow(Named { name, asked }) => return Session::open(asked)?.follow(name),
        Job::List(asked) => out!("{}", render::list(&Session::open(asked)?.call(&[b"JOB", b"LIST"])?)),
        Job::Status(Named { name, asked }) => {
            let mut session = Session::open(asked)?;
            let errors = session.call(&[b"JOB", b"ERRORS", name.as_bytes()])?;
            out!("{}{}", session.status(name)?.render(), render::errors(&errors));
        }
        Job::Pause(named) => control("PAUSE", named, "is paused")?,
        Job::Resume(named) => control("RESUME", named, "is running")?,
        Job::Cancel(named) => control("CANCEL", named, "is cancelled")?,
        Job::Delete(named) => control("DELETE", named, "is deleted")?,
    }
    Ok(Exit::Success)
}

fn control(subcommand: &str, Named { name, asked }: &Named, outcome: &str) -> Result<(), String> {
    Session::open(asked)?.call(&[b"JOB", subcommand.as_bytes(), name.as_bytes()])?;
    outln!("Job '{name}' {outcome}.");
    Ok(())
}

fn start(run: &Run) -> Result<Exit, String> {
    run.check_words()?;
    let (library, name) = (read_library(&run.file)?, run.name());
    let mut session = Session::open(&run.asked)?;
    session.database = Some(run.db.clone());
    session.connection = None;
    let known = session.status(&name).ok();
    let command = run.start_command(&library);
    session.retry(&Vec::from_iter(command.iter().map(String::as_bytes)))?;
    // Reconnect without selecting the job's database: if it is a local database, other nodes may lack it.
    session.database = None;
    match known {
        Some(known) => errln!(
            "Job '{name}' exists already and is {}, so nothing new was started. To run it again, use --name, or \
             `sihai job delete`.",
            known.text("state")
        ),
        None if run.detach => errln!("Job '{name}' has started."),
        None => errln!("Job '{name}' has started. Ctrl-C detaches from it; `sihai job cancel` ends it."),
    }
    if run.detach { Ok(Exit::Success) } else { session.follow(&name) }
}

/// Reads a library as editors save it: with a byte order mark, in UTF-16, or with CRLF.
fn read_library(path: &Path) -> Result<String, String> {
    let fail = |cause: &dyn std::fmt::Display| format!("{} can't be read: {cause}", path.display());
    let bytes = files::read(path, LIBRARY_BYTES_MAX).map_err(|error| fail(&error))?;
    let text = files::decode(&bytes).ok_or_else(|| fail(&"it is neither UTF-8 nor UTF-16"))?;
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
    gateways: Gateways,
    credentials: Credentials,
    database: Option<String>,
    connection: Option<Connection>,
}

impl Session {
    fn open(asked: &NodeArgs) -> Result<Self, String> {
        let credentials = asked.credentials()?;
        let mut session = Self {
            gateways: Gateways::only(Endpoint::discover(&asked.addr, &credentials)),
            credentials,
            database: None,
            connection: None,
        };
        session.connection = Some(session.connect()?);
        Ok(session)
    }

    fn connect(&self) -> Result<Connection, Failure> {
        let mut connection = self.gateways.connect(self.gateways.current(), &self.credentials, TIMEOUT)?;
        connection.execute(&[b"HELLO", b"3"])?;
        if let Some(database) = self.database.as_ref().filter(|database| *database != "0") {
            connection.execute(&[b"SELECT", database.as_bytes()])?;
        }
        Ok(connection)
    }

    fn call(&mut self, args: &[&[u8]]) -> Result<Frame, Failure> {
        let mut connection = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        let reply = connection.execute(args);
        if !matches!(reply, Err(Failure { is_transient: true, .. })) {
            self.connection = Some(connection);
        }
        reply
    }

    /// Sends a command that is safe to repeat, and retries it during an election or a restart of the node.
    fn retry(&mut self, args: &[&[u8]]) -> Result<Frame, Failure> {
        let mut has_warned = false;
        retry(|_| {
            let (address, reply) = (self.gateways.current().address.clone(), self.call(args));
            if let Err(Failure { is_transient: true, message, .. }) = &reply {
                self.gateways.pass_over(&address);
                if !std::mem::replace(&mut has_warned, true) {
                    let seconds = RETRY_TIMEOUT.as_secs();
                    errln!("\n{}. Retrying for up to {seconds} s", human::printable(message));
                }
            }
            reply
        })
    }

    fn status(&mut self, name: &str) -> Result<Status, Failure> {
        self.retry(&[b"JOB", b"STATUS", name.as_bytes()]).map(Status)
    }

    /// Shows the progress until the job stops, and prints its result.
    fn follow(&mut self, name: &str) -> Result<Exit, String> {
        let mut bar = ProgressBar::new();
        self.gateways = Gateways::of_cluster(self.gateways.current(), &self.credentials);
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
            "done" => out!("{}", render::result(&self.retry(&[b"JOB", b"RESULT", name.as_bytes()])?)),
            _ if error.is_empty() => return Err(format!("job '{name}' is {state}")),
            "paused" => {
                return Err(format!(
                    "job '{name}' is paused: {error}\nRemove the cause, then `sihai job resume`"
                ));
            }
            _ => return Err(format!("job '{name}' has {state}: {error}")),
        }
        if status.number("skipped") > 0 {
            err!("{}", render::errors(&self.retry(&[b"JOB", b"ERRORS", name.as_bytes()])?));
        }
        Ok(Exit::complete_if(status.number("skipped") == 0))
    }
}
