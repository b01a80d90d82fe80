//! Shares one token per source among all clients of a process, and renews it in time.
//!
//! A token is renewed after half its lifetime. If that fails, the old one stays in use until it
//! expires, so a short outage of the identity provider does not interrupt replication.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use walbraid_schemas::process::backoff::BackOff;

use super::source::{AuthError, TokenSource};
use super::token::{BearerToken, now_ms};

/// The minimum time between two fetches, which grows while they fail.
const PACE: BackOff = BackOff {
    first_ms: 1_000,
    max_ms: 10_000,
};

static CACHES: Mutex<Vec<Arc<TokenCache>>> = Mutex::new(Vec::new());

/// The current token of one source.
pub(crate) struct TokenCache {
    source: TokenSource,
    is_refused: AtomicBool,
    /// Locked during a fetch, so that concurrent callers share its result.
    entry: tokio::sync::Mutex<Option<CachedToken>>,
}

struct CachedToken {
    token: Result<BearerToken, AuthError>,
    fetched_at_ms: i64,
    failures: u32,
}

impl CachedToken {
    fn is_due(&self, is_refused: bool, now_ms: i64) -> bool {
        let pause_ms = PACE.pause_ms(self.failures) as i64;
        let keep_ms = match &self.token {
            Ok(token) if !is_refused && self.failures == 0 => {
                pause_ms.max((token.expires_at_ms - self.fetched_at_ms) / 2)
            }
            _ => pause_ms,
        };
        !(0..keep_ms).contains(&(now_ms - self.fetched_at_ms))
    }

    fn after(
        previous: Option<Self>,
        mut token: Result<BearerToken, AuthError>,
        now_ms: i64,
    ) -> Self {
        let mut failures = 0;
        if let Err(error) = &token {
            failures = previous.as_ref().map_or(0, |entry| entry.failures) + 1;
            let old = previous.and_then(|entry| entry.token.ok());
            if let Some(old) = old.filter(|old| old.expires_at_ms > now_ms) {
                if failures == 1 {
                    tracing::warn!(
                        event = "token_not_renewed",
                        "could not renew the bearer token, retrying: {error}"
                    );
                }
                token = Ok(old);
            }
        }
        Self {
            token,
            fetched_at_ms: now_ms,
            failures,
        }
    }
}

impl TokenCache {
    /// The process's cache for `source`.
    pub(crate) fn of(source: &TokenSource) -> Arc<Self> {
        let mut caches = CACHES.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cache) = caches.iter().find(|cache| cache.source == *source) {
            return Arc::clone(cache);
        }
        let cache = Arc::new(Self {
            source: source.clone(),
            is_refused: AtomicBool::new(false),
            entry: tokio::sync::Mutex::default(),
        });
        caches.push(Arc::clone(&cache));
        cache
    }

    /// Has the process's tokens renewed early, because a server refused one of them.
    pub(crate) fn renew_all() {
        for cache in CACHES.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            cache.is_refused.store(true, Ordering::Relaxed);
        }
    }

    /// The current token, fetched if necessary.
    pub(crate) async fn get(&self) -> Result<BearerToken, AuthError> {
        if matches!(self.source, TokenSource::Given(_)) {
            return self.source.fetch().await;
        }
        let mut entry = self.entry.lock().await;
        if let Some(entry) = &*entry
            && !entry.is_due(self.is_refused.load(Ordering::Relaxed), now_ms())
        {
            return entry.token.clone();
        }
        let fetched = self.source.fetch().await;
        self.is_refused.store(false, Ordering::Relaxed);
        let next = CachedToken::after(entry.take(), fetched, now_ms());
        entry.insert(next).token.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_renewed_early_and_outlives_a_failed_renewal() {
        let token = BearerToken {
            value: "t".to_owned(),
            expires_at_ms: 60_000,
        };
        let down = || Err(AuthError::Unavailable("503".to_owned()));
        let entry = CachedToken::after(None, Ok(token), 0);
        assert!(!entry.is_due(false, 29_999) && entry.is_due(false, 30_000));
        assert!(!entry.is_due(true, 999) && entry.is_due(true, 1_000));
        let entry = CachedToken::after(Some(entry), down(), 30_000);
        assert!(entry.token.is_ok() && entry.is_due(false, 31_000));
        assert!(
            CachedToken::after(Some(entry), down(), 60_000)
                .token
                .is_err()
        );
    }
}
