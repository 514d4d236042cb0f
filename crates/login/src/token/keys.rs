//! The public keys of an issuer (RFC 7517), and their cache.

use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use crate::SILENCE;

/// Keys count for this long after their fetch, and no longer even if the issuer is down: it may have withdrawn one.
const FRESH_FOR: Duration = Duration::from_secs(3_600);

/// Any client can send a token of an unknown key, and the issuer must not be flooded for that.
const FETCH_EVERY: Duration = Duration::from_secs(5);

/// The pause after a failed fetch.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Keys of this age are fetched again without a login, so they outlast an outage of nearly [`FRESH_FOR`].
const AHEAD_AFTER: Duration = Duration::from_secs(300);

pub(super) struct SigningKey {
    id: Option<String>,
    /// `None` for any of the key's family.
    algorithm: Option<Algorithm>,
    pub(super) key: DecodingKey,
}

impl SigningKey {
    /// The public keys for signatures in a key set. Others, and those of unknown kinds, are left out.
    pub(super) fn all_in(set: &Value) -> Vec<SigningKey> {
        set["keys"].as_array().into_iter().flatten().filter_map(SigningKey::parse).collect()
    }

    fn parse(value: &Value) -> Option<SigningKey> {
        let mut unpadded = value.clone();
        // Some issuers pad the base64 of these numbers, which the library refuses.
        for name in ["n", "e", "x", "y"] {
            if let Some(Value::String(number)) = unpadded.get_mut(name) {
                number.retain(|c| c != '=');
            }
        }
        let key = DecodingKey::from_jwk(&serde_json::from_value::<Jwk>(unpadded).ok()?).ok()?;
        let algorithm = value["alg"].as_str().map(str::parse::<Algorithm>).transpose().ok()?;
        let signs = value["use"].as_str().is_none_or(|purpose| purpose == "sig")
            && value["key_ops"]
                .as_array()
                .is_none_or(|all| all.iter().any(|one| matches!(one.as_str(), Some("verify" | "sign"))));
        let id = value["kid"].as_str().map(str::to_owned);
        (signs && key.family() != AlgorithmFamily::Hmac).then_some(SigningKey { id, algorithm, key })
    }

    /// `true` if the key may have signed a token with this header.
    pub(super) fn fits(&self, header: &Header) -> bool {
        self.key.family() == header.alg.family()
            && self.algorithm.is_none_or(|algorithm| algorithm == header.alg)
            && (header.kid.is_none() || self.id.is_none() || header.kid == self.id)
    }
}

type Keys = Arc<Vec<SigningKey>>;

#[derive(Default)]
struct State {
    keys: Option<(Keys, Instant)>,
    last_fetch: Option<Instant>,
    /// The error of the last fetch.
    failure: Option<String>,
}

#[derive(Default)]
pub(super) struct KeyCache {
    state: Mutex<State>,
    /// Held during a fetch. Tokens of a known key do not wait for it.
    fetching: tokio::sync::Mutex<()>,
}

impl KeyCache {
    pub(super) fn fresh(&self) -> Option<Keys> {
        let state = self.state.lock();
        state.keys.as_ref().filter(|(_, fetched)| fetched.elapsed() < FRESH_FOR).map(|(keys, _)| keys.clone())
    }

    pub(super) fn has_failed(&self) -> bool {
        self.state.lock().failure.is_some()
    }

    /// Takes over another cache's keys with their age. A fetch stays due.
    pub(super) fn inherit(&self, old: &KeyCache) {
        let keys = old.state.lock().keys.clone();
        self.state.lock().keys = keys;
    }

    /// `true` if no fetch runs, and one should although no login asks for it.
    pub(super) fn is_due_ahead(&self) -> bool {
        self.fetching.try_lock().is_ok() && self.is_due(AHEAD_AFTER)
    }

    fn is_due(&self, after_success: Duration) -> bool {
        let state = self.state.lock();
        let pause = if state.failure.is_some() { RETRY_AFTER } else { after_success };
        state.last_fetch.is_none_or(|last| last.elapsed() >= pause)
    }

    /// Runs `fetch` if one is due, and returns the outcome of the last fetch.
    pub(super) async fn renew(
        &self,
        fetch: impl Future<Output = Result<Vec<SigningKey>, String>>,
    ) -> Result<Keys, String> {
        let _turn = self.fetching.lock().await;
        if self.is_due(FETCH_EVERY) {
            let fetched = tokio::time::timeout(SILENCE, fetch).await;
            let silence = || format!("the issuer has not answered within {} s", SILENCE.as_secs());
            self.record(fetched.unwrap_or_else(|_| Err(silence())));
        }
        let failure = self.state.lock().failure.clone();
        match failure {
            Some(failure) => Err(failure),
            None => self.fresh().ok_or_else(|| "the issuer's keys are too old".to_owned()),
        }
    }

    fn record(&self, fetched: Result<Vec<SigningKey>, String>) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.last_fetch = Some(now);
        match fetched {
            Ok(keys) => {
                state.keys = Some((Arc::new(keys), now));
                state.failure = None;
            }
            Err(failure) => state.failure = Some(failure),
        }
    }
}
