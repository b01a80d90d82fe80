//! Parses a bearer token and its expiry time from a command's output or an endpoint's response.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

/// The assumed lifetime of a token that states none.
const DEFAULT_LIFETIME_MS: i64 = 300_000;

/// Longer lifetimes are cut to this; librdkafka would overflow on a very large one.
const MAX_LIFETIME_MS: i64 = 86_400_000;

/// A bearer token. It has no `Debug`, so that it cannot reach a log.
#[derive(Clone, PartialEq)]
pub(crate) struct BearerToken {
    pub(crate) value: String,
    /// Milliseconds since the Unix epoch.
    pub(crate) expires_at_ms: i64,
}

impl BearerToken {
    /// Accepts a bare token, or a JSON object in the form of an OAuth token response.
    pub(crate) fn parse(text: &str, now_ms: i64) -> Result<Self, &'static str> {
        let text = text.trim();
        let json: Value = serde_json::from_str(text).unwrap_or_default();
        let value = match text.starts_with('{') {
            true => json["access_token"]
                .as_str()
                .or(json["token"].as_str())
                .ok_or("expected a JSON object with \"access_token\" or \"token\"")?,
            false => text,
        };
        if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("expected exactly one token, without spaces");
        }
        let expires_in_ms = number(&json["expires_in"]).map(|s| s.saturating_mul(1_000));
        let stated = [
            expires_in_ms.map(|ms| now_ms.saturating_add(ms)),
            number(&json["expires_at_ms"]),
            jwt_expiry_ms(value),
        ];
        let earliest = stated.into_iter().flatten().min();
        let expires_at_ms = earliest.unwrap_or(now_ms + DEFAULT_LIFETIME_MS);
        if expires_at_ms <= now_ms {
            return Err("the token has expired");
        }
        Ok(Self {
            value: value.to_owned(),
            expires_at_ms: expires_at_ms.min(now_ms + MAX_LIFETIME_MS),
        })
    }
}

/// Some identity providers send numbers as strings.
fn number(value: &Value) -> Option<i64> {
    value
        .as_f64()
        .map(|number| number as i64)
        .or_else(|| value.as_str()?.parse().ok())
}

fn jwt_expiry_ms(token: &str) -> Option<i64> {
    let claims = token.split('.').nth(1)?.trim_end_matches('=');
    let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    Some(number(&claims["exp"])?.saturating_mul(1_000))
}

/// Milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis() as i64
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn the_earliest_stated_expiry_applies() {
        let check = |text: &str, expected| {
            let token = BearerToken::parse(text, 1_000).ok();
            assert_eq!(token.map(|token| token.expires_at_ms), expected, "{text}");
        };
        let jwt = format!("e30.{}.", URL_SAFE_NO_PAD.encode(r#"{"exp":7}"#));
        check("opaque\n", Some(301_000));
        check(&jwt, Some(7_000));
        check(
            &format!(r#"{{"token":"{jwt}","expires_in":60}}"#),
            Some(7_000),
        );
        check(r#"{"access_token":"t","expires_in":"60"}"#, Some(61_000));
        check(r#"{"token":"t","expires_at_ms":5000}"#, Some(5_000));
        check(r#"{"token":"t","expires_in":1e30}"#, Some(86_401_000));
        for invalid in [
            "",
            "a b",
            "a\nb",
            "{}",
            "{",
            r#"{"token":"t","expires_in":0}"#,
        ] {
            check(invalid, None);
        }
    }

    #[test]
    fn damaged_input_yields_an_error_or_a_usable_token() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let mut text = br#"{"token":"e30.eyJleHAiOjd9.","expires_in":9999999999999}"#.to_vec();
            for _ in 0..2 {
                let at = random.random_range(0..text.len());
                text[at] = random.random();
            }
            if let Ok(token) = BearerToken::parse(&String::from_utf8_lossy(&text), 0) {
                assert!(token.value.is_ascii());
                assert!((1..=MAX_LIFETIME_MS).contains(&token.expires_at_ms));
            }
        }
    }
}
