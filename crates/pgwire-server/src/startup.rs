//! From the first byte to an opened session.

use bytes::{Buf, BytesMut};
use meridian_datum::{SqlError, SqlState};
use meridian_session::SessionParams;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::errors::protocol_violation;
use crate::sink::send;

/// Bytes of a start-up packet; PostgreSQL's own limit.
const STARTUP_BYTES_MAX: usize = 10_000;

const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;
const CANCEL_REQUEST: u32 = 80_877_102;

/// The longest secret of a cancel request in protocol 3.2.
const SECRET_BYTES_MAX: usize = 256;

/// A version of the protocol, as a start-up packet numbers it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Protocol(u32);

impl Protocol {
    pub(crate) const V3_0: Protocol = Protocol(3 << 16);
    /// The newest that is spoken here. It differs from 3.0 in the length of secrets alone.
    pub(crate) const V3_2: Protocol = Protocol(Self::V3_0.0 + 2);

    /// The length of the secret in BackendKeyData.
    pub(crate) fn secret_bytes(self) -> usize {
        if self < Self::V3_2 { 4 } else { 32 }
    }
}

/// What a new connection is about.
pub(crate) enum Opening {
    /// A session.
    Session(SessionParams, Protocol),
    /// A cancel request for another connection.
    Cancel {
        /// Which session.
        pid: i32,
        /// What its client was told.
        secret: Vec<u8>,
    },
    /// The client was told to shake hands now.
    Encrypt,
    /// The client left, or nothing sensible can be answered.
    Gone,
}

/// Whether the connection is encrypted, or is to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Encryption {
    /// There is none.
    Declined,
    /// A request for it is granted. The caller refuses a session without it.
    Demanded,
    /// It is on.
    On,
}

/// Reads the start-up packet, or how the client wants to go on before it.
///
/// # Errors
/// To be sent as FATAL.
pub(crate) async fn negotiate<S>(
    stream: &mut S,
    input: &mut BytesMut,
    encryption: Encryption,
) -> Result<Opening, SqlError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    loop {
        let Some(mut packet) = read_packet(stream, input).await? else { return Ok(Opening::Gone) };
        match packet.get_u32() {
            SSL_REQUEST if encryption == Encryption::Demanded => {
                // What came before the handshake was never encrypted: somebody in the middle may have put it in.
                if !input.is_empty() {
                    return Err(protocol_violation("received unencrypted data after SSL request"));
                }
                if send(stream, b"S").await.is_err() {
                    return Ok(Opening::Gone);
                }
                return Ok(Opening::Encrypt);
            }
            SSL_REQUEST | GSS_REQUEST if encryption != Encryption::On => {
                if send(stream, b"N").await.is_err() {
                    return Ok(Opening::Gone);
                }
            }
            CANCEL_REQUEST => {
                if !(1..=SECRET_BYTES_MAX).contains(&packet.len().saturating_sub(4)) {
                    return Ok(Opening::Gone);
                }
                return Ok(Opening::Cancel { pid: packet.get_i32(), secret: packet.to_vec() });
            }
            version if version >> 16 == 3 => {
                let protocol = Protocol(version).min(Protocol::V3_2);
                let (params, options) = parse_parameters(&packet)?;
                if protocol != Protocol(version) || !options.is_empty() {
                    let answer = negotiate_version(protocol, &options);
                    if send(stream, &answer).await.is_err() {
                        return Ok(Opening::Gone);
                    }
                }
                return Ok(Opening::Session(params, protocol));
            }
            version => {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    format!(
                        "unsupported frontend protocol {}.{}: server supports 3.0 to 3.2",
                        version >> 16,
                        version & 0xffff
                    ),
                ));
            }
        }
    }
}

/// One packet without its length, or `None` at the end of the stream.
async fn read_packet<S: AsyncRead + Unpin>(
    stream: &mut S,
    input: &mut BytesMut,
) -> Result<Option<BytesMut>, SqlError> {
    loop {
        if input.len() >= 4 {
            let length = u32::from_be_bytes([input[0], input[1], input[2], input[3]]) as usize;
            if !(8..=STARTUP_BYTES_MAX).contains(&length) {
                return Err(protocol_violation("invalid length of startup packet"));
            }
            if input.len() >= length {
                let mut packet = input.split_to(length);
                packet.advance(4);
                return Ok(Some(packet));
            }
        }
        match stream.read_buf(input).await {
            Ok(0) | Err(_) => return Ok(None),
            Ok(_) => {}
        }
    }
}

/// The parameters of a start-up packet, and the protocol options (`_pq_.`) among them, none of which is known here.
fn parse_parameters(packet: &[u8]) -> Result<(SessionParams, Vec<String>), SqlError> {
    let bad = || protocol_violation("invalid startup packet layout: expected terminator as last byte");
    let [pairs @ .., 0] = packet else { return Err(bad()) };
    let mut params = SessionParams::default();
    let mut options = Vec::new();
    let mut fields = pairs.split(|&b| b == 0);
    while let Some(name) = fields.next() {
        if name.is_empty() {
            break;
        }
        let value = fields.next().ok_or_else(bad)?;
        let text = |bytes: &[u8]| {
            String::from_utf8(bytes.to_vec()).map_err(|_| {
                SqlError::new(
                    SqlState::CHARACTER_NOT_IN_REPERTOIRE,
                    "invalid byte sequence for encoding \"UTF8\" in startup packet",
                )
            })
        };
        let name = text(name)?;
        // Programs name themselves in the encoding of their system, and a mere label is no reason to refuse them.
        let is_label = name == "application_name";
        let value = if is_label { String::from_utf8_lossy(value).into_owned() } else { text(value)? };
        match name.as_str() {
            "user" => params.user = value,
            "database" => params.database = value,
            "replication" => params.replicates = replicates(&value)?,
            _ if name.starts_with("_pq_.") => options.push(name),
            _ => params.settings.push((name, value)),
        }
    }
    if params.user.is_empty() {
        return Err(SqlError::new(
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            "no PostgreSQL user name specified in startup packet",
        ));
    }
    if params.database.is_empty() {
        params.database = params.user.clone();
    }
    Ok((params, options))
}

/// Whether a connection is one for replication.
fn replicates(value: &str) -> Result<bool, SqlError> {
    match value.to_ascii_lowercase().as_str() {
        "database" => Ok(true),
        "false" | "off" | "no" | "0" => Ok(false),
        "true" | "on" | "yes" | "1" => Err(SqlError::unsupported("physical replication")
            .with_hint("Connect with replication=database to follow changes of tables.")),
        _ => {
            let message = format!("invalid value for parameter \"replication\": \"{value}\"");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Valid values are: \"false\", 0, \"true\", 1, \"database\"."))
        }
    }
}

/// NegotiateProtocolVersion: the version that is spoken, whole and not its minor number alone, and the options that are unknown.
fn negotiate_version(protocol: Protocol, options: &[String]) -> BytesMut {
    use bytes::BufMut;
    let mut out = BytesMut::new();
    let start = crate::encode::begin(&mut out, b'v');
    out.put_u32(protocol.0);
    out.put_i32(options.len() as i32);
    for option in options {
        crate::encode::cstring(&mut out, option);
    }
    crate::encode::end(&mut out, start);
    out
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[test]
    fn parameters_are_split_at_nul() {
        let packet = b"user\0ann\0database\0db\0application_name\0psql\0_pq_.x\x001\0\0";
        let (params, options) = parse_parameters(packet).unwrap();
        assert_eq!((params.user.as_str(), params.database.as_str()), ("ann", "db"));
        assert_eq!(params.settings, vec![("application_name".to_string(), "psql".to_string())]);
        assert_eq!(options, vec!["_pq_.x".to_string()]);
    }

    #[tokio::test]
    async fn a_newer_client_is_told_the_version_that_is_spoken() {
        let (mut client, mut server) = tokio::io::duplex(1000);
        let packet = b"\0\x03\0\x09user\0ann\0_pq_.x\x001\0\0";
        client.write_all(&(packet.len() as u32 + 4).to_be_bytes()).await.unwrap();
        client.write_all(packet).await.unwrap();
        let opening = negotiate(&mut server, &mut BytesMut::new(), Encryption::Declined).await;
        assert!(matches!(opening, Ok(Opening::Session(_, Protocol::V3_2))));
        let mut answer = [0; 20];
        client.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"v\0\0\0\x13\0\x03\0\x02\0\0\0\x01_pq_.x\0");
    }

    #[test]
    fn a_program_may_name_itself_in_any_encoding() {
        let (params, _) = parse_parameters(b"user\0ann\0application_name\0caf\xe9\0\0").unwrap();
        assert_eq!(params.settings[0].1, "caf\u{fffd}");
    }

    #[test]
    fn bad_layouts_are_refused() {
        for packet in [&b""[..], b"user\0ann", b"user\0", b"\0", b"database\0x\0\0", b"user\0\xff\0\0"] {
            assert!(parse_parameters(packet).is_err(), "{}", packet.escape_ascii());
        }
    }
}
