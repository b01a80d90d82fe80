//! Authentication: cleartext, MD5, SCRAM-SHA-256 with and without channel binding.
//!
//! This state machine does no I/O: it takes the bodies of Authentication messages and returns the
//! responses. Once SASL has begun, AuthenticationOk is accepted only after the server's signature
//! has been verified. If channel binding is required, only SCRAM-SHA-256-PLUS is accepted.

use bytes::{Buf, BytesMut};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding as Binding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::frontend;

use crate::error::Error;
use crate::net::link::ServerLink;
use crate::options::connect_options::{ChannelBinding, ConnectOptions};

/// What to do after a message.
pub(crate) enum AuthenticationStep {
    /// Authentication has succeeded.
    Done,
    /// Wait for the server's next message.
    Wait,
    /// Send this response.
    Answer(BytesMut),
}

enum AuthenticationState {
    /// The server has not requested anything yet.
    Begun,
    /// A password was sent.
    PasswordSent,
    /// SASL's first message was sent.
    ScramBegun(ScramSha256),
    /// The client's proof was sent, and the server's signature is expected.
    ScramProved(ScramSha256),
    /// The server's signature has been verified.
    ScramDone,
}

/// The state of one authentication exchange.
pub(crate) struct Authentication<'a> {
    server: String,
    options: &'a ConnectOptions,
    password: Option<String>,
    server_end_point: Option<Vec<u8>>,
    encrypted: bool,
    bound: bool,
    state: AuthenticationState,
}

impl<'a> Authentication<'a> {
    pub(crate) fn new(link: &ServerLink, options: &'a ConnectOptions) -> Authentication<'a> {
        Authentication {
            server: link.endpoint.name(),
            options,
            password: link.password.clone(),
            server_end_point: link.server_end_point.clone(),
            encrypted: link.endpoint.encrypted,
            bound: false,
            state: AuthenticationState::Begun,
        }
    }

    /// Takes the body of an Authentication message.
    pub(crate) fn step(&mut self, mut body: &[u8]) -> Result<AuthenticationStep, Error> {
        let kind = body.try_get_i32().map_err(|_| cut())?;
        match (
            kind,
            std::mem::replace(&mut self.state, AuthenticationState::Begun),
        ) {
            (0, state) => self.finish(&state),
            (3, AuthenticationState::Begun) => self.cleartext(),
            (5, AuthenticationState::Begun) => self.md5(body),
            (10, AuthenticationState::Begun) => self.scram_begin(body),
            (11, AuthenticationState::ScramBegun(scram)) => self.scram_prove(scram, body),
            (12, AuthenticationState::ScramProved(scram)) => self.scram_check(scram, body),
            (2 | 6..=9, _) => Err(self.refuse(
                "the server asks for a method (Kerberos, GSSAPI or SSPI) that is not supported",
            )),
            (3 | 5 | 10 | 11 | 12, _) => Err(Error::Protocol(format!(
                "authentication request {kind} out of order"
            ))),
            _ => Err(self.refuse(&format!("authentication method {kind} is not supported"))),
        }
    }

    fn finish(&mut self, state: &AuthenticationState) -> Result<AuthenticationStep, Error> {
        match state {
            AuthenticationState::Begun if !self.options.allowed.none => {
                return Err(self.refuse(
                    "the server asks for no authentication, which require_auth does not allow",
                ));
            }
            AuthenticationState::ScramBegun(_) | AuthenticationState::ScramProved(_) => {
                return Err(self.refuse("the server ended SCRAM without sending its signature"));
            }
            AuthenticationState::Begun
            | AuthenticationState::PasswordSent
            | AuthenticationState::ScramDone => {}
        }
        if self.options.channel_binding == ChannelBinding::Require && !self.bound {
            return Err(self.refuse(
                "channel binding is required, but the server authenticated the client without \
                 it",
            ));
        }
        Ok(AuthenticationStep::Done)
    }

    fn cleartext(&mut self) -> Result<AuthenticationStep, Error> {
        self.allow(self.options.allowed.password, "a cleartext password")?;
        let password = self.password()?.to_owned();
        self.state = AuthenticationState::PasswordSent;
        self.password_message(password.as_bytes())
    }

    fn md5(&mut self, body: &[u8]) -> Result<AuthenticationStep, Error> {
        self.allow(self.options.allowed.md5, "an MD5 password")?;
        let salt = <[u8; 4]>::try_from(body).map_err(|_| cut())?;
        let hash = md5_hash(
            self.options.user.as_bytes(),
            self.password()?.as_bytes(),
            salt,
        );
        self.state = AuthenticationState::PasswordSent;
        self.password_message(hash.as_bytes())
    }

    fn password_message(&self, password: &[u8]) -> Result<AuthenticationStep, Error> {
        if self.options.channel_binding == ChannelBinding::Require {
            return Err(
                self.refuse("channel binding is required, but the server asks for a password")
            );
        }
        let mut answer = BytesMut::new();
        frontend::password_message(password, &mut answer).map_err(|error| self.told(&error))?;
        Ok(AuthenticationStep::Answer(answer))
    }

    fn scram_begin(&mut self, body: &[u8]) -> Result<AuthenticationStep, Error> {
        self.allow(self.options.allowed.scram, "SCRAM-SHA-256")?;
        let mut mechanisms = body.split(|&byte| byte == 0);
        let offers = |wanted: &str| {
            let mut names = mechanisms.clone();
            names.any(|name| name == wanted.as_bytes())
        };
        let (plus, plain) = (offers(SCRAM_SHA_256_PLUS), offers(SCRAM_SHA_256));
        mechanisms.next().ok_or_else(cut)?;
        let wanted = self.options.channel_binding;
        let end_point = self
            .server_end_point
            .take()
            .filter(|_| wanted != ChannelBinding::Disable);
        let (mechanism, binding) = match (plus, plain, end_point) {
            (true, _, Some(hash)) => (SCRAM_SHA_256_PLUS, Binding::tls_server_end_point(hash)),
            _ if wanted == ChannelBinding::Require => {
                return Err(self.refuse(if self.encrypted {
                    "channel binding is required, but the server does not offer it"
                } else {
                    "channel binding is required, but the connection is not encrypted"
                }));
            }
            // The client supports channel binding, but the server does not offer it. Report that,
            // so that the server can detect a downgrade attack.
            (false, true, Some(_)) => (SCRAM_SHA_256, Binding::unrequested()),
            (_, true, None) => (SCRAM_SHA_256, Binding::unsupported()),
            _ => return Err(self.refuse("none of the server's SASL mechanisms is supported")),
        };
        self.bound = mechanism == SCRAM_SHA_256_PLUS;
        let scram = ScramSha256::new(self.password()?.as_bytes(), binding);
        let mut answer = BytesMut::new();
        frontend::sasl_initial_response(mechanism, scram.message(), &mut answer)
            .map_err(|error| self.told(&error))?;
        self.state = AuthenticationState::ScramBegun(scram);
        Ok(AuthenticationStep::Answer(answer))
    }

    fn scram_prove(
        &mut self,
        mut scram: ScramSha256,
        body: &[u8],
    ) -> Result<AuthenticationStep, Error> {
        scram.update(body).map_err(|error| self.told(&error))?;
        let mut answer = BytesMut::new();
        frontend::sasl_response(scram.message(), &mut answer).map_err(|error| self.told(&error))?;
        self.state = AuthenticationState::ScramProved(scram);
        Ok(AuthenticationStep::Answer(answer))
    }

    fn scram_check(
        &mut self,
        mut scram: ScramSha256,
        body: &[u8],
    ) -> Result<AuthenticationStep, Error> {
        scram.finish(body).map_err(|error| self.told(&error))?;
        self.state = AuthenticationState::ScramDone;
        Ok(AuthenticationStep::Wait)
    }

    fn password(&self) -> Result<&str, Error> {
        match self.password.as_deref() {
            Some(password) if !password.is_empty() => Ok(password),
            _ => Err(Error::Authentication {
                server: self.server.clone(),
                message: "the server asks for a password and none was given".to_owned(),
                lacks_password: true,
                error: None,
            }),
        }
    }

    fn allow(&self, allowed: bool, method: &str) -> Result<(), Error> {
        if allowed {
            return Ok(());
        }
        Err(self.refuse(&format!(
            "the server asks for {method}, which require_auth does not allow"
        )))
    }

    fn refuse(&self, message: &str) -> Error {
        let server = self.server.clone();
        Error::Authentication {
            server,
            message: message.to_owned(),
            lacks_password: false,
            error: None,
        }
    }

    fn told(&self, error: &std::io::Error) -> Error {
        self.refuse(&error.to_string())
    }
}

fn cut() -> Error {
    Error::Protocol("malformed authentication request".to_owned())
}
