//! Row TTL: the storage parameters by which a table's rows expire.

use crate::descriptor::TableDesc;

/// The rule by which a table's rows expire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ttl<'a> {
    /// A `timestamptz` over the table's columns by name. It calls only built-in functions.
    pub expression: &'a str,
    /// The [times](crate::Times) at which expired rows are deleted.
    pub times: &'a str,
    /// Rows expire even if a policy hides them from the table's owner.
    pub bypasses_policies: bool,
}

impl<'a> Ttl<'a> {
    /// The parameter of [`Ttl::expression`].
    pub const EXPRESSION: &'static str = "ttl_expiration_expression";
    /// The parameter of [`Ttl::times`].
    pub const TIMES: &'static str = "ttl_job_cron";
    /// The parameter of [`Ttl::bypasses_policies`].
    pub const BYPASS: &'static str = "ttl_bypass_row_security";

    /// The rule among a table's storage parameters.
    pub fn among(parameters: &'a [(String, String)]) -> Option<Ttl<'a>> {
        let value =
            |wanted| parameters.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
        Some(Ttl {
            expression: value(Ttl::EXPRESSION)?,
            times: value(Ttl::TIMES).unwrap_or("@daily"),
            bypasses_policies: value(Ttl::BYPASS).and_then(Ttl::switch) == Some(true),
        })
    }

    /// The value of a Boolean parameter.
    pub fn switch(text: &str) -> Option<bool> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "on" | "yes" | "1" => Some(true),
            "false" | "off" | "no" | "0" => Some(false),
            _ => None,
        }
    }
}

impl TableDesc {
    /// The rule by which its rows expire, if they do.
    pub fn ttl(&self) -> Option<Ttl<'_>> {
        Ttl::among(&self.storage_parameters)
    }
}
