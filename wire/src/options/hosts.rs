//! The order in which the hosts of a list are tried, and the memory of the last one that answered.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::options::connect_options::{ConnectOptions, Host};
use crate::options::session_target::SessionTarget;

/// A host, and the one of its addresses that accepted a session.
pub(crate) type ReachedHost = (Host, String);

/// The host of the last session. All clones of one [`ConnectOptions`] share it.
#[derive(Clone, Default)]
pub(crate) struct HostMemory(Arc<Mutex<Option<ReachedHost>>>);

impl HostMemory {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<ReachedHost>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConnectOptions {
    /// Accepts no standby, even from a single address.
    pub fn with_required_primary(mut self) -> ConnectOptions {
        if self.target != SessionTarget::ReadWrite {
            self.target = SessionTarget::Primary;
        }
        self
    }

    /// Treats `target_session_attrs=read-write` as `primary`, so that a database whose sessions are
    /// only read-only by default stays reachable.
    pub fn with_primary_for_read_write(mut self) -> ConnectOptions {
        if self.target == SessionTarget::ReadWrite {
            self.target = SessionTarget::Primary;
        }
        self
    }

    /// Each host's name and port, with options that connect to it alone, be it primary or standby.
    pub fn split_hosts(&self) -> Vec<(String, ConnectOptions)> {
        let mut common = self.clone();
        if let Some(rotation) = common.rotation.take() {
            rotation.update(&mut common);
        }
        common.target = SessionTarget::Any;
        common.watch = None;
        let alone = |host: &Host| ConnectOptions {
            hosts: vec![host.clone()],
            last_host: HostMemory::default(),
            ..common.clone()
        };
        let hosts = self.hosts.iter();
        hosts.map(|host| (host.to_string(), alone(host))).collect()
    }

    /// The host to try first. There is none if sessions are to be spread over several servers.
    pub(crate) fn preferred_host(&self) -> Option<ReachedHost> {
        let is_unique = matches!(
            self.target,
            SessionTarget::Primary | SessionTarget::ReadWrite
        );
        let last = self.last_host.lock().clone();
        last.filter(|_| is_unique || !self.shuffle_hosts)
    }

    /// The preferred host, and then the others in the given or in a random order.
    pub(crate) fn ordered_hosts(&self) -> Vec<&Host> {
        let mut hosts: Vec<&Host> = self.hosts.iter().collect();
        if self.shuffle_hosts {
            let random = RandomState::new();
            hosts.sort_by_key(|host| random.hash_one((&host.name, host.address, host.port)));
        }
        if let Some((preferred, _)) = self.preferred_host() {
            hosts.sort_by_key(|host| **host != preferred);
        }
        hosts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::environment::Environment;

    fn list_ports(options: &ConnectOptions) -> Vec<u16> {
        Vec::from_iter(options.ordered_hosts().iter().map(|host| host.port))
    }

    #[test]
    fn clones_and_libpq_try_the_last_host_first() {
        let parse = |text: &str| ConnectOptions::parse(text, &Environment::empty()).expect("valid");
        let options = parse("postgres://me@a:1,b:2,c:3/d").with_default_primary();
        let clone = options.clone();
        assert_eq!(list_ports(&clone), [1, 2, 3]);
        *options.last_host.lock() = Some((options.hosts[2].clone(), String::new()));
        assert_eq!(list_ports(&clone), [3, 1, 2]);
        let passed = parse(&clone.for_libpq("").0);
        assert_eq!(passed.to_string(), "postgresql://me@c:3,a:1,b:2/d");
        let alone = Vec::from_iter(clone.split_hosts().iter().map(|(_, one)| list_ports(one)));
        assert_eq!(alone, [[1], [2], [3]]);
    }
}
