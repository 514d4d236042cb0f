//! The client's message of the SASL mechanism OAUTHBEARER (RFC 7628).

/// The mechanism's name.
pub const MECHANISM: &str = "OAUTHBEARER";

/// The token in a client's first message. `None` if the client only asks where to get one.
///
/// # Errors
/// How the message is malformed, without any part of it.
pub fn token(message: &[u8]) -> Result<Option<&str>, &'static str> {
    let message = std::str::from_utf8(message).map_err(|_| "it is not valid UTF-8")?;
    let (header, pairs) = message.split_once('\x01').ok_or("it has no pairs of keys and values")?;
    if !matches!(header, "n,," | "y,,") {
        return Err("channel binding and authorization identities are not supported");
    }
    let pairs = pairs.strip_suffix("\x01\x01").ok_or("its end is missing")?;
    let mut values = pairs.split('\x01').filter_map(|pair| pair.strip_prefix("auth="));
    match (values.next(), values.next()) {
        (Some(""), None) => Ok(None),
        (Some(value), None) => match value.split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token)),
            _ => Err("its scheme is not Bearer"),
        },
        _ => Err("it must have the key auth once"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_taken_out_of_the_first_message() {
        assert_eq!(token(b"n,,\x01auth=Bearer a.b.c\x01\x01"), Ok(Some("a.b.c")));
        assert_eq!(token(b"y,,\x01host=db\x01auth=bearer x\x01port=1\x01\x01"), Ok(Some("x")));
        assert_eq!(token(b"n,,\x01auth=\x01\x01"), Ok(None));
        for bad in [
            "",
            "n,,\x01\x01",
            "n,,\x01auth=Bearer x\x01",
            "n,a=root,\x01auth=Bearer x\x01\x01",
            "p=tls-server-end-point,,\x01auth=Bearer x\x01\x01",
            "n,,\x01auth=Basic x\x01\x01",
            "n,,\x01auth=Bearer x\x01auth=Bearer y\x01\x01",
        ] {
            assert!(token(bad.as_bytes()).is_err(), "{bad:?}");
        }
    }
}
