//! Restarts a backup or an export if a node fails or replicas move meanwhile. Such a copy shows one moment of
//! the cluster, so it can't be resumed.

use crate::endpoint::Endpoint;
use crate::gateways::Gateways;
use client::errln;
use client::human::printable;
use client::retry::{Failure, retry};
use resp::ErrorKind;
use std::time::{Duration, Instant};

/// An attempt that has lasted this long renews the deadline for retries, so that a long copy is retried too.
const LONG_ATTEMPT: Duration = Duration::from_secs(20);
/// How many long attempts may renew the deadline for retries.
const LONG_ATTEMPTS_MAX: u32 = 3;

/// Calls `copy` with one node after the other, for as long as its failures are transient.
pub(crate) fn with_restarts<T>(
    gateways: &Gateways,
    mut copy: impl FnMut(&Endpoint) -> Result<T, Failure>,
) -> Result<T, String> {
    let (mut long_attempts, mut shown) = (0, Vec::new());
    retry(|deadline| {
        let (endpoint, began) = (gateways.current(), Instant::now());
        let failure = match copy(endpoint) {
            Err(failure) if failure.is_transient => failure,
            result => return result,
        };
        gateways.pass_over(&endpoint.address);
        // Every node has been tried and the cluster has no quorum, so another attempt won't help.
        if failure.is(ErrorKind::NoQuorum) && gateways.have_all_failed() {
            return Err(Failure::permanent(failure.message));
        }
        if began.elapsed() >= LONG_ATTEMPT && long_attempts < LONG_ATTEMPTS_MAX {
            long_attempts += 1;
            deadline.renew();
        }
        if !shown.contains(&failure.message) {
            errln!("{}. Starting again", printable(&failure.message));
            shown.push(failure.message.clone());
        }
        Err(failure)
    })
    .map_err(String::from)
}
