//! The limit on failed logins: a leaky bucket for each address.

use base::OrdMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// How many failures in a row an address is allowed.
const FAILURES_MAX: u32 = 10;
/// After this time, one failure is forgotten.
const FORGIVEN_AFTER: Duration = Duration::from_secs(6);
/// How many addresses with failures are remembered. Beyond that number, new addresses have to wait.
const ADDRESSES_MAX: usize = 10_000;

/// For each address, the time at which all its failures will be forgotten.
#[derive(Debug, Default)]
pub(super) struct RateLimit(OrdMap<IpAddr, Instant>);

impl RateLimit {
    /// Counts an attempt as a failure, or returns how long the address has to wait.
    pub(super) fn charge(&mut self, address: IpAddr, now: Instant) -> Result<(), Duration> {
        let address = network_of(address);
        if self.0.len() >= ADDRESSES_MAX && !self.0.contains_key(&address) {
            self.0.retain(|_, clear_at| *clear_at > now);
            if self.0.len() >= ADDRESSES_MAX {
                return Err(FORGIVEN_AFTER);
            }
        }
        let clear_at = self.0.entry(address).or_insert(now);
        let charged = (*clear_at).max(now) + FORGIVEN_AFTER;
        match (charged - now).checked_sub(FORGIVEN_AFTER * FAILURES_MAX) {
            Some(wait) if !wait.is_zero() => Err(wait),
            _ => {
                *clear_at = charged;
                Ok(())
            }
        }
    }

    /// Stops counting a login attempt as a failure, because the attempt didn't fail. Earlier failures stay.
    pub(super) fn refund(&mut self, address: IpAddr) {
        if let Some(clear_at) = self.0.get_mut(&network_of(address)) {
            *clear_at -= FORGIVEN_AFTER;
        }
    }
}

/// The address under which failures are counted. For IPv6 it is the /64, because one host commonly has all of
/// it.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_limited_by_network_and_forgotten_one_by_one() {
        let (mut limit, now) = (RateLimit::default(), Instant::now());
        let address = |text: &str| text.parse().expect("it is an address");
        for host in 0..FAILURES_MAX {
            assert_eq!(limit.charge(address(&format!("2001:db8::{host}")), now), Ok(()));
        }
        assert_eq!(limit.charge(address("2001:db8::ff"), now), Err(FORGIVEN_AFTER));
        assert_eq!(limit.charge(address("2001:db8:1::1"), now), Ok(()));
        assert_eq!(limit.charge(address("2001:db8::1"), now + FORGIVEN_AFTER), Ok(()));
        assert!(limit.charge(address("2001:db8::1"), now + FORGIVEN_AFTER).is_err());
    }

    #[test]
    fn a_success_neither_counts_nor_clears_failures() {
        let (mut limit, now, address) = (RateLimit::default(), Instant::now(), IpAddr::from([10, 0, 0, 1]));
        for _ in 0..FAILURES_MAX {
            limit.charge(address, now).expect("it is below the limit");
            limit.refund(address);
            limit.charge(address, now).expect("it is below the limit");
        }
        assert!(limit.charge(address, now).is_err());
    }
}
