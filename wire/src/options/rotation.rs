//! Credential rotation for long-running processes.
//!
//! A login that has never succeeded is a configuration error. Once one has, a refusal usually means
//! that the secret is being replaced, so it is temporary.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::error::Error;
use crate::options::connect_options::ConnectOptions;

/// Rotation state, shared by all clones of one [`ConnectOptions`].
#[derive(Clone)]
pub(crate) struct CredentialRotation(Arc<Mutex<RotationState>>);

struct RotationState {
    source: Box<dyn Fn() -> Option<ConnectOptions> + Send>,
    newest: LoginCredentials,
    has_logged_in: bool,
    /// A refusal was logged, and no login has succeeded since.
    is_refused: bool,
}

/// User, password and password file.
type LoginCredentials = (String, Option<String>, Option<PathBuf>);

impl ConnectOptions {
    /// Survives credential rotation. After a refused login, `source` is called for the current
    /// options. Their user, password and password file are used if they are for the same hosts.
    ///
    /// Once a login has succeeded, a refusal is reported as the transient [`Error::Unreachable`].
    pub fn with_credential_rotation(
        mut self,
        source: impl Fn() -> Option<ConnectOptions> + Send + 'static,
    ) -> ConnectOptions {
        let state = RotationState {
            source: Box::new(source),
            newest: self.credentials(),
            has_logged_in: false,
            is_refused: false,
        };
        self.rotation = Some(CredentialRotation(Arc::new(Mutex::new(state))));
        self
    }

    fn credentials(&self) -> LoginCredentials {
        (
            self.user.clone(),
            self.password.clone(),
            self.passfile.clone(),
        )
    }
}

impl CredentialRotation {
    /// Rereads the credentials. A password meant for other hosts is never sent to these.
    pub(crate) fn reread(&self, options: &ConnectOptions) {
        let mut state = self.state();
        if let Some(current) = (state.source)().filter(|current| current.hosts == options.hosts) {
            state.newest = current.credentials();
        }
    }

    /// Copies the newest credentials into `options`. Returns whether they differ.
    pub(crate) fn update(&self, options: &mut ConnectOptions) -> bool {
        let newest = self.state().newest.clone();
        let changed = newest != options.credentials();
        (options.user, options.password, options.passfile) = newest;
        changed
    }

    /// Records a successful login, and makes any later refusal transient.
    pub(crate) fn classify<T>(&self, login: Result<T, Error>) -> Result<T, Error> {
        let mut state = self.state();
        state.has_logged_in |= login.is_ok();
        state.is_refused &= login.is_err();
        match login {
            Err(Error::Authentication {
                server, message, ..
            }) if state.has_logged_in => {
                // Callers log only the first error of an outage, usually the lost connection.
                if !std::mem::replace(&mut state.is_refused, true) {
                    tracing::warn!(
                        event = "login_refused",
                        "login refused by {server}: {message}; each retry rereads the password"
                    );
                }
                let source = io::Error::new(io::ErrorKind::PermissionDenied, message);
                Err(Error::Unreachable { server, source })
            }
            login => login,
        }
    }

    fn state(&self) -> MutexGuard<'_, RotationState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::options::environment::Environment;

    #[test]
    fn only_credentials_for_the_same_hosts_are_adopted() {
        let parse = |text| ConnectOptions::parse(text, &Environment::empty()).ok();
        for (current, expected) in [
            ("host=a user=u password=new", "new"),
            ("host=b user=u password=new", "old"),
            ("host='unterminated", "old"),
        ] {
            let options = parse("host=a user=u password=old").unwrap();
            let mut options = options.with_credential_rotation(move || parse(current));
            let rotation = options.rotation.clone().unwrap();
            rotation.reread(&options);
            assert_eq!(rotation.update(&mut options), expected == "new");
            assert_eq!(options.password.as_deref(), Some(expected));
        }
    }
}
