//! The `SIHAI_*` environment variables. An empty variable counts as unset, and an unknown variable gets a
//! warning.

use super::{redis_conf, spelling};
use clap::Command;

const PREFIX: &str = "SIHAI_";
/// The variables that belong to no flag, because a flag's value is visible to every user of the machine.
const PASSWORDS: [&str; 2] = ["SIHAI_AUTH", "SIHAI_FROM_AUTH"];

/// Makes the subcommands ignore empty variables, which templates and Compose files set for omitted settings.
/// An empty `SIHAI_DIR` stays an error: in the default directory, the node would create a new cluster and
/// seem to have lost its data.
pub fn ignore_empty(command: Command) -> Command {
    let is_empty =
        |name| name != "SIHAI_DIR" && std::env::var(name).is_ok_and(|value| value.trim().is_empty());
    command.mut_subcommands(|subcommand| {
        ignore_empty(subcommand).mut_args(|flag| {
            match flag.get_env().map(ToOwned::to_owned).is_some_and(is_empty) {
                true => flag.env(None),
                false => flag,
            }
        })
    })
}

/// A warning for each `SIHAI_*` variable that no subcommand reads. A warning names the variable, never its
/// value.
pub fn warnings(command: &Command) -> Vec<String> {
    let flags = command.get_subcommands().flat_map(Command::get_arguments);
    let known: Vec<&str> = flags.filter_map(|flag| flag.get_env()?.to_str()).chain(PASSWORDS).collect();
    let warning = |name: &str| {
        let setting =
            name.strip_prefix(PREFIX).filter(|rest| !known.contains(&name) && !is_service_link(rest))?;
        let hint = match spelling::closest(name, known.iter().copied()) {
            _ if matches!(setting, "PASSWORD" | "REQUIREPASS") => {
                "; a node reads SIHAI_REQUIREPASS_FILE, and the other commands SIHAI_AUTH".to_string()
            }
            Some(suggestion) => format!("; did you mean {suggestion}?"),
            None => redis_conf::advice(&setting.replace('_', "-"))
                .map_or(String::new(), |advice| format!(". For this setting of Redis: {advice}")),
        };
        Some(format!("the environment variable {} is unknown and ignored{hint}", name.escape_debug()))
    };
    let mut all: Vec<String> = std::env::vars_os().filter_map(|(name, _)| warning(name.to_str()?)).collect();
    all.sort();
    all
}

/// Whether Kubernetes has set this variable, as it does in every pod for a service whose name begins with
/// `sihai`.
fn is_service_link(name: &str) -> bool {
    name.contains("SERVICE_HOST") || name.contains("SERVICE_PORT") || name.contains("_TCP")
}
