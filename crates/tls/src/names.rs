//! The texts in the names of certificates and revocation lists (RFC 5280, section 4.1.2.4).

use x509_parser::asn1_rs::Tag;
use x509_parser::x509::AttributeTypeAndValue;

/// The value of an attribute, in any of the string types that authorities use. `None` if it is malformed.
pub fn text_of(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let (tag, bytes) = (attribute.attr_value().tag(), attribute.as_slice());
    let characters = |width: usize| -> Option<String> {
        let number = |unit: &[u8]| unit.iter().fold(0_u32, |high, low| (high << 8) | u32::from(*low));
        bytes.chunks(width).map(|unit| char::from_u32(number(unit)).filter(|_| unit.len() == width)).collect()
    };
    if tag == Tag::BmpString {
        characters(2)
    } else if tag == Tag::UniversalString {
        characters(4)
    } else if tag == Tag::TeletexString {
        // Tools fill this type with UTF-8 or with Latin-1.
        String::from_utf8(bytes.to_vec()).ok().or_else(|| characters(1))
    } else {
        attribute.as_str().ok().map(str::to_owned)
    }
}

/// The first common name of the subject of a certificate in DER.
pub fn common_name(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let first = certificate.subject().iter_common_name().next()?;
    text_of(first)
}
