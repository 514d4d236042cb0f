//! Lists of identifiers: `"$user", public`.

use crate::objects::NAME_BYTES_MAX;

/// The names of a list: those without quotes in lower case. `None` for what is no list.
pub fn split_names(list: &str) -> Option<Vec<String>> {
    let mut rest = list.trim_start();
    let mut names = Vec::new();
    if rest.is_empty() {
        return Some(names);
    }
    loop {
        let mut name = String::new();
        if let Some(quoted) = rest.strip_prefix('"') {
            rest = quoted;
            loop {
                let (part, after) = rest.split_once('"')?;
                name.push_str(part);
                rest = after;
                match rest.strip_prefix('"') {
                    Some(more) => {
                        name.push('"');
                        rest = more;
                    }
                    None => break,
                }
            }
        } else {
            let end = rest.find(|c: char| c == ',' || c.is_ascii_whitespace()).unwrap_or(rest.len());
            if end == 0 {
                return None;
            }
            name = rest[..end].to_ascii_lowercase();
            rest = &rest[end..];
        }
        name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
        names.push(name);
        rest = rest.trim_start();
        if rest.is_empty() {
            return Some(names);
        }
        rest = rest.strip_prefix(',')?.trim_start();
    }
}

#[cfg(test)]
mod tests {
    use super::split_names;

    #[test]
    fn quotes_keep_a_name_as_it_is() {
        for (list, names) in [
            ("\"$user\", public", Some(vec!["$user", "public"])),
            ("Tenant,\"Tenant\"", Some(vec!["tenant", "Tenant"])),
            ("\"a, b\" , \"c\"\"d\"", Some(vec!["a, b", "c\"d"])),
            ("", Some(vec![])),
            ("\"\"", Some(vec![""])),
            ("a,", None),
            ("a b", None),
            ("\"a", None),
            (",a", None),
        ] {
            let names = names.map(|n| n.into_iter().map(str::to_owned).collect());
            assert_eq!(split_names(list), names, "{list}");
        }
    }
}
