//! The messages by which a client proves who it is: a password in clear text, a token by
//! OAUTHBEARER (RFC 7628), or SCRAM-SHA-256 (RFC 5802, RFC 7677):
//!
//! ```text
//!   server  AuthenticationSASL            the mechanisms
//!   client  SASLInitialResponse           which one, its nonce
//!   server  AuthenticationSASLContinue    salt, iterations, both nonces
//!   client  SASLResponse                  proof that it knows the password
//!   server  AuthenticationSASLFinal       proof that the server knows its verifier
//! ```
//! The exchange itself is the `pgwire` crate's. A role that there is not, or that has no password, gets a made-up salt
//! and fails at the proof, so that nobody learns which roles there are.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use meridian_datum::SqlError;
use meridian_login::{Client, SECRET_BYTES_MAX, bearer};
use pgwire::api::auth::sasl::scram::{ScramSecret, gen_salted_password};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::encode;
use crate::errors::protocol_violation;
use crate::tls::Keys;

/// Bytes of a client's message: the longest secret, and room for its frame.
const MESSAGE_BYTES_MAX: usize = SECRET_BYTES_MAX + 1_024;

const PLAIN: &str = "SCRAM-SHA-256";

/// Bound to the TLS channel, so that nobody in the middle can pass a proof on.
const BOUND: &str = "SCRAM-SHA-256-PLUS";

const CLEAR_PASSWORD: i32 = 3;
const SASL: i32 = 10;
const SASL_CONTINUE: i32 = 11;
const SASL_FINAL: i32 = 12;

/// Why a login has ended without a session.
pub(crate) enum Stop {
    /// The client has hung up.
    Left,
    /// To be sent as FATAL.
    Refused(SqlError),
}

impl From<SqlError> for Stop {
    fn from(error: SqlError) -> Stop {
        Stop::Refused(error)
    }
}

/// Has the client prove that it knows the password behind `verifier`. If it does, returns the server's own proof, for
/// [`finish_scram`].
pub(crate) async fn scram<S>(
    stream: &mut S,
    input: &mut BytesMut,
    keys: &Keys,
    client: &Client<'_>,
    verifier: Option<&str>,
) -> Result<Option<String>, Stop>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let known = verifier.and_then(parse_verifier);
    let is_known = known.is_some();
    let secret = known.unwrap_or_else(|| decoy(keys, client.user));
    let binds = client.is_encrypted && keys.scram.supports_channel_binding();
    let mechanisms: &[&str] = if binds { &[BOUND, PLAIN] } else { &[PLAIN] };
    offer(stream, mechanisms).await?;
    let too_long = || protocol_violation("invalid length of SASL response");
    let first = read_response(stream, input).await?.ok_or_else(too_long)?;
    let first = initial_response(first, mechanisms)?;
    let malformed =
        |error: pgwire::error::PgWireError| protocol_violation(format!("malformed SCRAM message: {error}"));
    let (challenge, waiting) =
        keys.scram.on_client_first_message_with_secret(&first, secret).map_err(malformed)?;
    send(stream, SASL_CONTINUE, challenge.as_bytes()).await?;
    let last = read_response(stream, input).await?.ok_or_else(too_long)?;
    Ok(waiting.on_client_final_message(&last).ok().filter(|_| is_known))
}

/// Sends the server's proof, which tells the client that its password was right.
pub(crate) async fn finish_scram<S: AsyncWrite + Unpin>(stream: &mut S, proof: &str) -> Result<(), Stop> {
    send(stream, SASL_FINAL, proof.as_bytes()).await
}

/// Asks for a password in clear text. `None` if it is too long.
pub(crate) async fn clear_password<S>(stream: &mut S, input: &mut BytesMut) -> Result<Option<Bytes>, Stop>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    send(stream, CLEAR_PASSWORD, &[]).await?;
    let Some(mut body) = read_response(stream, input).await? else { return Ok(None) };
    match body.iter().position(|&byte| byte == 0) {
        Some(end) if end + 1 == body.len() => Ok(Some(body.split_to(end))),
        _ => Err(protocol_violation("invalid password packet size").into()),
    }
}

/// Asks for the first message of OAUTHBEARER. `None` if it is too long.
pub(crate) async fn bearer_message<S>(stream: &mut S, input: &mut BytesMut) -> Result<Option<Bytes>, Stop>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    offer(stream, &[bearer::MECHANISM]).await?;
    let Some(body) = read_response(stream, input).await? else { return Ok(None) };
    Ok(Some(initial_response(body, &[bearer::MECHANISM])?))
}

/// Tells a client without a valid token where to get one. It acknowledges that, and then expects the refusal.
pub(crate) async fn challenge_bearer<S>(
    stream: &mut S,
    input: &mut BytesMut,
    challenge: &str,
) -> Result<(), Stop>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    send(stream, SASL_CONTINUE, challenge.as_bytes()).await?;
    read_response(stream, input).await.map(drop)
}

async fn offer<S: AsyncWrite + Unpin>(stream: &mut S, mechanisms: &[&str]) -> Result<(), Stop> {
    let mut list = BytesMut::new();
    for mechanism in mechanisms {
        encode::cstring(&mut list, mechanism);
    }
    list.put_u8(0);
    send(stream, SASL, &list).await
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, kind: i32, data: &[u8]) -> Result<(), Stop> {
    let mut out = BytesMut::new();
    let start = encode::begin(&mut out, b'R');
    out.put_i32(kind);
    out.put_slice(data);
    encode::end(&mut out, start);
    crate::sink::send(stream, &out).await.map_err(|_| Stop::Left)
}

/// The body of the client's next message, which must be a response. `None` if it is too long; it is then left unread.
async fn read_response<S: AsyncRead + Unpin>(
    stream: &mut S,
    input: &mut BytesMut,
) -> Result<Option<Bytes>, Stop> {
    loop {
        match input.first() {
            None | Some(b'p') => {}
            // Terminate, from a client that has no password to give.
            Some(b'X') => return Err(Stop::Left),
            Some(_) => return Err(protocol_violation("expected a password or a SASL response").into()),
        }
        if input.len() >= 5 {
            let length = u32::from_be_bytes([input[1], input[2], input[3], input[4]]) as usize;
            if length < 4 {
                return Err(protocol_violation("invalid message length").into());
            }
            if length > MESSAGE_BYTES_MAX {
                return Ok(None);
            }
            if input.len() > length {
                let mut message = input.split_to(1 + length);
                message.advance(5);
                return Ok(Some(message.freeze()));
            }
        }
        if matches!(stream.read_buf(input).await, Ok(0) | Err(_)) {
            return Err(Stop::Left);
        }
    }
}

/// The client's first message out of SASLInitialResponse: the mechanism's name, then the length of the data and the data.
fn initial_response(mut body: Bytes, mechanisms: &[&str]) -> Result<Bytes, SqlError> {
    let bad = || protocol_violation("malformed SASLInitialResponse");
    let end = body.iter().position(|&b| b == 0).ok_or_else(bad)?;
    let mechanism = body.split_to(end);
    body.advance(1);
    if !mechanisms.iter().any(|offered| offered.as_bytes() == &mechanism[..]) {
        return Err(protocol_violation("client selected an invalid SASL authentication mechanism"));
    }
    if body.len() < 4 || body.get_u32() as usize != body.len() {
        return Err(bad());
    }
    Ok(body)
}

/// A verifier in PostgreSQL's form: `SCRAM-SHA-256$iterations:salt$StoredKey:ServerKey`.
pub(crate) fn parse_verifier(text: &str) -> Option<ScramSecret> {
    let (iterations, rest) = text.strip_prefix("SCRAM-SHA-256$")?.split_once(':')?;
    let (salt, keys) = rest.split_once('$')?;
    let (stored, server) = keys.split_once(':')?;
    let decode = |text: &str| {
        use base64::Engine;
        base64::engine::general_purpose::STANDARD.decode(text).ok()
    };
    Some(ScramSecret::Verifier {
        salt: decode(salt)?,
        iterations: iterations.parse().ok()?,
        stored_key: decode(stored)?,
        server_key: decode(server)?,
    })
}

/// The same for the same user as long as the process runs, like a real one.
pub(crate) fn decoy(keys: &Keys, user: &str) -> ScramSecret {
    let salt = gen_salted_password(user, &keys.decoy, 1)[..16].to_vec();
    let salted = gen_salted_password(user, &keys.decoy, 2);
    ScramSecret::verifier_from_salted_password(salt, salted, pgwire::api::auth::sasl::scram::SCRAM_ITERATIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verifiers_are_read_in_postgresqls_form() {
        let text = postgres_protocol::password::scram_sha_256(b"secret");
        let Some(ScramSecret::Verifier { salt, iterations, stored_key, server_key }) = parse_verifier(&text)
        else {
            panic!("{text}");
        };
        assert_eq!((salt.len(), iterations, stored_key.len(), server_key.len()), (16, 4096, 32, 32));
        for bad in ["", "md5abc", "SCRAM-SHA-256$4096", "SCRAM-SHA-256$x:aaaa$bbbb:cccc"] {
            assert!(parse_verifier(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn the_first_message_is_taken_out_of_its_frame() {
        let frame = |mechanism: &str, length: u32, data: &str| {
            let mut out = BytesMut::new();
            encode::cstring(&mut out, mechanism);
            out.put_u32(length);
            out.put_slice(data.as_bytes());
            out.freeze()
        };
        let initial_response = |body: Bytes| super::initial_response(body, &[PLAIN]);
        assert_eq!(initial_response(frame(PLAIN, 5, "n,,n=")).unwrap(), "n,,n=");
        assert!(initial_response(frame(PLAIN, 6, "n,,n=")).is_err());
        assert!(initial_response(frame("PLAIN", 5, "n,,n=")).is_err());
        assert!(initial_response(Bytes::from_static(b"SCRAM-SHA-256")).is_err());
        assert!(initial_response(Bytes::from_static(b"SCRAM-SHA-256\0\0")).is_err());
    }
}
