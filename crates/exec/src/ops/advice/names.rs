//! Guesses from names, for schemas whose foreign keys do not show the tenant.

const TENANT_WORDS: [&str; 12] = [
    "tenant",
    "account",
    "org",
    "organization",
    "organisation",
    "company",
    "workspace",
    "team",
    "shop",
    "store",
    "merchant",
    "site",
];
const LOOKUP_WORDS: [&str; 8] =
    ["currency", "country", "language", "locale", "status", "type", "kind", "category"];

/// The form in which `tenant_id`, `tenantId` and `TenantID` are equal.
pub(super) fn folded(name: &str) -> String {
    name.replace('_', "").to_lowercase()
}

/// A name without each of its prefixes in turn, folded: `ol_w_id` gives `olwid`, `wid` and `id`.
pub(super) fn endings(name: &str) -> impl Iterator<Item = String> {
    std::iter::successors(Some(name), |rest| rest.split_once('_').map(|(_, rest)| rest)).map(folded)
}

/// The folded name and its possible singulars.
fn singulars(name: &str) -> Vec<String> {
    let name = folded(name);
    let forms = [("", ""), ("s", ""), ("es", ""), ("ies", "y")];
    forms
        .iter()
        .filter_map(|(plural, singular)| Some(format!("{}{singular}", name.strip_suffix(*plural)?)))
        .collect()
}

/// `true` for a column's name that says what it identifies, as `w_id` does and `id` does not.
pub(super) fn is_telling(column: &str) -> bool {
    let name = folded(column);
    let is_key = ["id", "key", "code"].iter().any(|end| name.len() > end.len() && name.ends_with(*end));
    is_key && name != "uuid" && name != "guid" || means_tenant(column)
}

/// The folded names of columns that refer to a table with this key.
pub(super) fn references(table: &str, key: &str) -> Vec<String> {
    let forms = |one: String| [format!("{one}id"), format!("{one}{}", folded(key)), one];
    singulars(table).into_iter().flat_map(forms).chain(is_telling(key).then(|| folded(key))).collect()
}

/// `true` for the usual names of a tenant's table or column.
pub(super) fn means_tenant(name: &str) -> bool {
    singulars(name).iter().any(|one| TENANT_WORDS.contains(&one.strip_suffix("id").unwrap_or(one)))
}

/// `true` if a name is one of `words`, also in the plural or behind a prefix.
fn ends_in(name: &str, words: &[&str]) -> bool {
    endings(name).flat_map(|ending| singulars(&ending)).any(|one| words.contains(&one.as_str()))
}

/// `true` for the usual names of a tenant's table, also behind the prefix of a module: `core_organization`.
pub(super) fn means_tenants(table: &str) -> bool {
    ends_in(table, &TENANT_WORDS)
}

/// `true` for the usual names of a table of users.
pub(super) fn means_users(table: &str) -> bool {
    ends_in(table, &["user", "customuser", "person", "people", "login"])
}

/// `true` for the usual names of a table that is polled.
pub(super) fn means_queue(table: &str) -> bool {
    let name = table.to_lowercase();
    name.contains("queue") || name.contains("outbox")
}

/// `true` for the usual names of lookup tables, also behind a prefix.
pub(super) fn means_lookup(table: &str) -> bool {
    singulars(table).iter().any(|one| LOOKUP_WORDS.iter().any(|word| one.ends_with(*word)))
}
