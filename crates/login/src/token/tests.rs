//! L-1 for tokens, case by case, against an issuer on loopback. The drill `logins` has RSA and a real issuer.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::Issuer;
use super::keys::{KeyCache, SigningKey};
use crate::tests::{Folder, client, examiner};
use crate::{AccessRules, SECRET_BYTES_MAX};

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn jwk(seed: u8) -> Value {
    json!({"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": URL_SAFE_NO_PAD.encode(key(seed).public_key())})
}

fn unsigned(header: &Value, claims: &Value) -> String {
    format!("{}.{}", URL_SAFE_NO_PAD.encode(header.to_string()), URL_SAFE_NO_PAD.encode(claims.to_string()))
}

fn signed(seed: u8, header: &Value, claims: &Value) -> String {
    let message = unsigned(header, claims);
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(key(seed).sign(message.as_bytes())))
}

/// An issuer with key 1, and rules that trust it.
struct World {
    folder: Folder,
    rules: AccessRules,
    issuer: String,
    requests: Arc<AtomicUsize>,
}

impl World {
    async fn new(options: &str, ident: &str) -> World {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let shared_secret = json!({"kty": "oct", "kid": "one", "k": URL_SAFE_NO_PAD.encode("known")});
        // One document serves as the description and as the key set.
        let body =
            json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys"), "keys": [shared_secret, jwk(1)]});
        let body = body.to_string();
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mut stream, mut line) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut line).await.unwrap() > 2 {}
                counted.fetch_add(1, Ordering::Relaxed);
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        let hba = format!("host all all all jwt issuer={issuer} audience=meridian {options}");
        let folder = Folder::new(hba, ident);
        folder.write("keys", json!({"keys": [jwk(2)]}).to_string());
        World { rules: folder.open(true).unwrap(), folder, issuer, requests }
    }

    /// Valid claims for `ann`, with changes. A null removes a claim.
    fn claims(&self, changes: Value) -> Value {
        let exp = jsonwebtoken::get_current_timestamp() + 3_600;
        let mut claims = json!({"iss": self.issuer, "aud": "meridian", "sub": "ann", "exp": exp});
        let all = claims.as_object_mut().unwrap();
        all.extend(changes.as_object().unwrap().clone());
        all.retain(|_, value| !value.is_null());
        claims
    }

    /// `SYSTEM_USER`, or the reason of the refusal.
    async fn outcome(&self, token: &str, role_exists: bool) -> String {
        let examiner = examiner(&self.rules, "ann").await;
        examiner.check(&client("ann"), role_exists, token.as_bytes()).await.unwrap_or_else(|refusal| {
            assert_eq!(refusal.message, "JWT authentication failed for user \"ann\"");
            refusal.reason
        })
    }

    async fn check_claims(&self, cases: Vec<(Value, &str)>) {
        for (changes, right) in cases {
            let token = signed(1, &json!({"alg": "EdDSA", "kid": "one"}), &self.claims(changes.clone()));
            assert_eq!(self.outcome(&token, true).await, right, "{changes}");
        }
    }
}

#[tokio::test]
async fn each_claim_is_verified() {
    let (world, now) = (World::new("", "").await, jsonwebtoken::get_current_timestamp());
    let cases = vec![
        (json!({}), "jwt:ann"),
        (json!({"aud": ["other", "meridian"], "nbf": now - 600}), "jwt:ann"),
        (json!({"iss": null}), "the token has no valid claim \"iss\""),
        (json!({"iss": "https://other.example"}), "the token names another issuer"),
        (json!({"iss": [world.issuer]}), "the token names another issuer"),
        (json!({"aud": null}), "the token has no valid claim \"aud\""),
        (json!({"aud": "other"}), "the token is for another audience"),
        (json!({"aud": []}), "the token is for another audience"),
        (json!({"exp": null}), "the token has no valid claim \"exp\""),
        (json!({"exp": "never"}), "the token has no valid claim \"exp\""),
        (json!({"exp": now - 30}), "the token has expired"),
        (json!({"nbf": now + 1_800}), "the token is not valid yet"),
        (json!({"nbf": "later"}), "the token has no valid claim \"nbf\""),
        (json!({"sub": null}), "the token has no name in the claim \"sub\""),
        (json!({"sub": "Ann"}), "the proven name \"Ann\" is not the role's, and the rule has no map"),
        (json!({"more": "x".repeat(SECRET_BYTES_MAX)}), "the password or token is longer than 64 KB"),
    ];
    world.check_claims(cases).await;
    assert_eq!(world.requests.load(Ordering::Relaxed), 2, "the keys are fetched once");
}

#[test]
fn a_key_may_be_in_padded_base64() {
    let mut padded = jwk(1);
    padded["x"] = json!(format!("{}=", URL_SAFE_NO_PAD.encode(key(1).public_key())));
    assert_eq!(SigningKey::all_in(&json!({"keys": [padded]})).len(), 1);
}

#[tokio::test]
async fn only_the_issuers_public_keys_count() {
    let world = World::new("", "").await;
    let (claims, header) = (world.claims(json!({})), json!({"alg": "EdDSA", "kid": "one"}));
    let with_secret = |secret: &[u8]| {
        let message = unsigned(&json!({"alg": "HS256", "kid": "one"}), &claims);
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message.as_bytes());
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(tag))
    };
    let good = signed(1, &header, &claims);
    let for_bob = signed(1, &header, &world.claims(json!({"sub": "bob"})));
    let own_key = json!({"alg": "EdDSA", "jwk": jwk(2), "jku": format!("{}/own", world.issuer)});
    let (foreign, no_token) =
        ("no key of the issuer has signed the token", "it is no token that is signed by a known algorithm");
    let cases = [
        (signed(1, &json!({"alg": "EdDSA"}), &claims), "jwt:ann"),
        (String::new(), "the password or token is empty"),
        ("pencil".to_owned(), no_token),
        (format!("{}.", unsigned(&json!({"alg": "none"}), &claims)), no_token),
        (with_secret(b"known"), "the token is signed with a shared secret"),
        (with_secret(key(1).public_key().as_ref()), "the token is signed with a shared secret"),
        (format!("{}.", unsigned(&header, &claims)), foreign),
        (format!("{}.{}", unsigned(&header, &claims), for_bob.rsplit('.').next().unwrap()), foreign),
        (signed(2, &header, &claims), foreign),
        (signed(2, &own_key, &claims), foreign),
        (signed(1, &json!({"alg": "ES256", "kid": "one"}), &claims), foreign),
        (
            signed(1, &json!({"alg": "EdDSA", "crit": ["x"], "x": 1}), &claims),
            "the token has critical extensions",
        ),
    ];
    for (token, right) in cases {
        assert_eq!(world.outcome(&token, true).await, right, "{token}");
    }
    assert_eq!(world.outcome(&good, false).await, "there is no such role");
}

#[tokio::test]
async fn claims_are_mapped_and_scopes_demanded() {
    let world = World::new(
        "claim=email trust_email=1 map=people scope=\"openid db\"",
        "people /^(.*)@example\\.com$ \\1",
    )
    .await;
    let email = "ann@example.com";
    let cases = vec![
        (json!({"email": email, "scope": "read db"}), "jwt:ann@example.com"),
        (json!({"email": email, "scp": ["db"], "email_verified": true}), "jwt:ann@example.com"),
        (json!({"email": email, "scope": "dba"}), "the token lacks the scope \"db\""),
        (json!({"email": "ann", "scope": "db"}), "map \"people\" does not give the role to \"ann\""),
        (
            json!({"email": email, "scope": "db", "email_verified": false}),
            "the issuer has not verified the token's email address",
        ),
    ];
    world.check_claims(cases).await;
}

#[tokio::test]
async fn an_address_counts_only_if_the_token_calls_it_verified() {
    let unverified = "the issuer has not verified the token's email address";
    let cases = vec![
        (json!({"email": "ann", "xms_edov": true}), "jwt:ann"),
        (json!({"email": "ann", "xms_edov": false}), unverified),
        (json!({"email": "ann", "xms_edov": "0", "email_verified": true}), unverified),
        (json!({"email": "ann"}), "the token has no email_verified, and the rule no trust_email=1"),
    ];
    World::new("claim=email", "").await.check_claims(cases).await;
}

#[tokio::test]
async fn a_token_need_not_repeat_the_scope_that_was_asked_for() {
    for (options, good, bad, lacking) in [
        ("scope=api://db/login", json!({"scp": "a login"}), json!({"scp": "a"}), "api://db/login"),
        ("scope=api://db/.default", json!({"roles": ["a"]}), json!({"roles": []}), "api://db/.default"),
        ("scope=db/login", json!({"scp": "db/login"}), json!({"scp": "login"}), "db/login"),
        ("scope=a required_scope=b", json!({"scope": "b"}), json!({"scope": "a"}), "b"),
    ] {
        let refusal = format!("the token lacks the scope \"{lacking}\"");
        World::new(options, "").await.check_claims(vec![(good, "jwt:ann"), (bad, &refusal)]).await;
    }
}

#[tokio::test]
async fn keys_outlast_a_reload() {
    let world = World::new("", "").await;
    for _ in 0..2 {
        world.check_claims(vec![(json!({}), "jwt:ann")]).await;
        world.rules.reload().unwrap();
    }
    assert_eq!(world.requests.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_file_of_keys_replaces_the_issuer_and_is_watched() {
    let (world, foreign) =
        (World::new("jwks_file=keys", "").await, "no key of the issuer has signed the token");
    for (seed, right) in [(2, foreign), (1, "jwt:ann"), (2, foreign)] {
        world.folder.write("keys", json!({"keys": [jwk(seed)]}).to_string());
        (0..2).for_each(|_| world.rules.reload_if_changed().unwrap());
        world.check_claims(vec![(json!({}), right)]).await;
    }
    assert_eq!(world.requests.load(Ordering::Relaxed), 0);
}

#[test]
fn a_description_must_be_the_issuers_own_and_lead_to_https() {
    let issuer = Issuer::new("https://id.example/a/.well-known/openid-configuration", None).unwrap();
    for (name, keys, is_accepted) in [
        ("https://id.example/a", "https://keys.example/a", true),
        ("https://id.example/b", "https://keys.example/a", false),
        ("https://id.example/a", "http://keys.example/a", false),
        ("https://id.example/a", "http://127.0.0.1/a", false),
    ] {
        let description = json!({"issuer": name, "jwks_uri": keys});
        assert_eq!(issuer.url_of_keys(&description).is_ok(), is_accepted, "{description}");
    }
}

#[test]
fn a_key_for_encryption_verifies_no_token() {
    for (field, value, usable) in [
        ("use", json!("enc"), 0),
        ("key_ops", json!(["encrypt", "wrapKey"]), 0),
        ("key_ops", json!(["verify"]), 1),
    ] {
        let mut key = jwk(1);
        key[field] = value;
        assert_eq!(SigningKey::all_in(&json!({"keys": [key]})).len(), usable, "{field}");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_last_an_hour_and_fetches_have_pauses() {
    let (cache, fetches) = (KeyCache::default(), Cell::new(0));
    let fetches = &fetches;
    let fetch = |answers: bool| async move {
        fetches.set(fetches.get() + 1);
        if !answers {
            std::future::pending::<()>().await;
        }
        Ok::<_, String>(SigningKey::all_in(&json!({"keys": [jwk(1)]})))
    };
    let pass = |seconds: u64| tokio::time::advance(Duration::from_secs(seconds));
    assert!(cache.renew(fetch(true)).await.is_ok());
    pass(4).await;
    assert!(cache.renew(fetch(true)).await.is_ok() && fetches.get() == 1);
    pass(1).await;
    let (silent, meanwhile) = tokio::join!(cache.renew(fetch(false)), async { cache.fresh() });
    assert_eq!(silent.err().unwrap(), "the issuer has not answered within 5 s");
    assert!(meanwhile.is_some() && cache.has_failed());
    assert!(cache.renew(fetch(true)).await.is_err() && fetches.get() == 2);
    pass(3_600).await;
    assert!(cache.renew(fetch(false)).await.is_err() && cache.fresh().is_none());
    pass(1).await;
    assert!(cache.is_due_ahead());
    assert!(cache.renew(fetch(true)).await.is_ok() && !cache.has_failed());
    pass(299).await;
    assert!(!cache.is_due_ahead());
    pass(1).await;
    assert!(cache.is_due_ahead());
}
