//! The thread that reloads changed certificate files, and logs the warnings about them.
//!
//! The thread compares the files' contents, so it notices a write in place, a rename and a swapped symbolic
//! link alike. A reload affects only new connections.

use super::NodeTls;
use super::configs::Configs;
use client::tls::validity::{DAY_S, now_s};
use client::tls::{errors, format_date, server_name, verify_name};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

impl NodeTls {
    /// Starts the thread, which runs for as long as the process lives.
    pub(crate) fn spawn_reloader(self: Arc<Self>) -> std::io::Result<()> {
        let thread = std::thread::Builder::new().name("tls-reload".into()).spawn(move || {
            let (mut had_failed, mut logged) = (false, Vec::new());
            loop {
                std::thread::sleep(INTERVAL);
                let error = self.reload().err();
                // Ignore a single failure: the certificate may have been replaced, and the key not yet.
                let is_lasting = std::mem::replace(&mut had_failed, error.is_some());
                self.state().reload_error = error.filter(|_| is_lasting).map(|why| {
                    format!("the TLS files aren't reloaded, and the previous ones stay in use: {why}")
                });
                logged = self.log_warnings(&logged);
            }
        });
        thread.map(drop)
    }

    /// Switches to the files on disk, if they have changed and are valid.
    pub(super) fn reload(&self) -> Result<(), String> {
        let (files, current) = (self.settings.read_files()?, self.configs());
        if files == current.files {
            return Ok(());
        }
        let configs = Configs::new(files, self.settings.auth_clients)?;
        if let (Some(fault), None) = (&configs.dialing_fault, &current.dialing_fault) {
            return Err(fault.clone());
        }
        self.state().configs = Arc::new(configs);
        tracing::info!(
            "the TLS files are reloaded; the certificate is valid until {}",
            format_date(self.expiry_s())
        );
        Ok(())
    }

    /// Logs each warning once a day. `logged` and the result list the logged warnings, each with its day.
    fn log_warnings(&self, logged: &[(u64, String)]) -> Vec<(u64, String)> {
        // These two conditions may be intended, so they are logged but stay out of the node's status.
        let remarks = [self.configs().dialing_fault.clone(), self.name_warning()];
        let warnings = self.warnings().into_iter().chain(remarks.into_iter().flatten());
        let warnings: Vec<_> = warnings.map(|warning| (now_s() / DAY_S, warning)).collect();
        for (_, warning) in warnings.iter().filter(|warning| !logged.contains(warning)) {
            tracing::warn!("{warning}");
        }
        warnings
    }

    fn name_warning(&self) -> Option<String> {
        let state = self.state();
        let address = state.advertised.as_ref()?;
        let error = verify_name(&state.configs.certificate, &server_name(address)?).err()?;
        Some(format!(
            "the TLS certificate {}. Clients that check names will refuse this node at {address}",
            errors::certificate_fault(&error)
        ))
    }
}
