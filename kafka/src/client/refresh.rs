//! The thread that passes renewed tokens and rotated passwords to a client.
//!
//! It holds a weak reference and ends after the client is dropped. Nobody joins it, so that a slow
//! token command cannot delay a shutdown.

use std::sync::Weak;
use std::time::Duration;

use tokio::runtime::Builder;

use super::native::{self, Handle};
use super::sasl::SaslCredentials;
use crate::auth::Secret;
use crate::auth::cache::TokenCache;

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn start(
    client: Weak<impl Handle>,
    credentials: SaslCredentials,
) -> std::io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let thread = std::thread::Builder::new().name("kafka-login".to_owned());
    thread.spawn(move || match credentials {
        SaslCredentials::Password { user, password } => follow_password(&client, &user, &password),
        SaslCredentials::Token { source, extensions } => {
            runtime.block_on(follow_token(&client, &TokenCache::of(&source), &extensions));
        }
    })?;
    Ok(())
}

fn follow_password(client: &Weak<impl Handle>, user: &str, password: &Secret) {
    let mut last = None;
    while client.strong_count() > 0 {
        let current = password.read();
        if last.as_ref() != Some(&current)
            && let Some(client) = client.upgrade()
        {
            last = Some(current.clone());
            if let Err(reason) = current.and_then(|new| native::set_password(&*client, user, &new))
            {
                tracing::info!(
                    event = "password_not_reloaded",
                    "keeping the previous Kafka password: {reason}"
                );
            }
        }
        std::thread::sleep(INTERVAL);
    }
}

async fn follow_token(client: &Weak<impl Handle>, cache: &TokenCache, extensions: &[String]) {
    let mut last = None;
    while client.strong_count() > 0 {
        let current = cache.get().await.map_err(|error| error.to_string());
        if last.as_ref() != Some(&current)
            && let Some(client) = client.upgrade()
        {
            last = Some(current.clone());
            let set = current.and_then(|token| native::set_token(&*client, &token, extensions));
            if let Err(reason) = set {
                native::set_token_failure(&*client, &reason);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
