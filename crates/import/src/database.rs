//! The database itself: its locale, owner and rights.

use crate::definitions;
use crate::error::Result;
use crate::findings::{Findings, Weight};
use crate::server::Server;
use crate::sides::{Sides, has_rules_of_18};
use crate::sql::{ident, literal};

/// Operators give the source this connection limit to stop its writers.
const CLOSED: &str = "0";

struct Locale {
    /// `c` for libc, `i` for ICU, `b` for the built-in one.
    provider: String,
    collate: String,
    ctype: String,
    /// The locale of the other providers than libc.
    name: String,
    rules: String,
}

/// `en_us` for `en_US.UTF-8`, and `c` for `POSIX`.
fn language(locale: &str) -> String {
    let name = locale.split('.').next().unwrap_or_default().to_lowercase();
    if name == "posix" { "c".to_owned() } else { name }
}

impl Locale {
    async fn of(server: &mut Server) -> Result<Locale> {
        // The columns differ between the releases.
        let sql = "SELECT coalesce(j->>'datlocprovider', 'c'), j->>'datcollate', j->>'datctype',
                          coalesce(j->>'datlocale', j->>'daticulocale'), j->>'daticurules'
                   FROM (SELECT to_jsonb(d) AS j FROM pg_database d WHERE datname = current_database()) s";
        let [provider, collate, ctype, name, rules] = server.row::<5>(sql).await?;
        Ok(Locale { provider, collate, ctype, name, rules })
    }

    /// Two locales sort alike if this text is equal.
    fn order(&self) -> String {
        match (self.provider.as_str(), language(&self.collate).as_str()) {
            ("i", _) => format!("ICU's {} {}", self.name, self.rules).trim_end().to_owned(),
            ("b", _) | (_, "c") => "bytes".to_owned(),
            (_, language) => format!("libc's {language}"),
        }
    }

    /// False if only the letters of ASCII have cases.
    fn has_all_cases(&self) -> bool {
        match self.provider.as_str() {
            "c" => self.ctype != "C" && self.ctype != "POSIX",
            _ => self.name != "C",
        }
    }

    async fn is_known_to(&self, target: &mut Server) -> Result<bool> {
        if self.provider != "c" || language(&self.collate) == "c" {
            return Ok(true);
        }
        let name = self.collate.split('.').next().unwrap_or_default();
        Ok(target.refusal(&format!("SELECT '' COLLATE {}", ident(name))).await?.is_none())
    }

    fn clauses(&self) -> String {
        // The target stores UTF-8, whatever encoding the names have.
        let in_utf8 = |name: &str| match name.split_once('.') {
            Some((language, encoding)) if !encoding.to_lowercase().starts_with("utf") => {
                literal(&format!("{language}.UTF-8"))
            }
            _ => literal(name),
        };
        let provider = match (self.provider.as_str(), literal(&self.name)) {
            ("i", name) if self.rules.is_empty() => format!(" LOCALE_PROVIDER icu ICU_LOCALE {name}"),
            ("i", name) => {
                format!(" LOCALE_PROVIDER icu ICU_LOCALE {name} ICU_RULES {}", literal(&self.rules))
            }
            ("b", name) => format!(" LOCALE_PROVIDER builtin BUILTIN_LOCALE {name}"),
            _ => String::new(),
        };
        format!("LC_COLLATE {} LC_CTYPE {}{provider}", in_utf8(&self.collate), in_utf8(&self.ctype))
    }
}

pub(crate) async fn check(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    let locale = Locale::of(&mut sides.source).await?;
    let order = locale.order();
    if sides.has_database() {
        let other = Locale::of(&mut sides.target).await?;
        if other.order() != order {
            findings.omission(format!(
                "the locale: the source sorts by {order}, and the target's database by {}. Drop that database, and \
                 the import creates it",
                other.order()
            ));
        } else if other.has_all_cases() != locale.has_all_cases() {
            findings.note(
                "the locale of the target's database differs in the cases of letters beyond ASCII".to_owned(),
            );
        }
    } else if !locale.is_known_to(&mut sides.target).await? {
        findings.omission(format!(
            "the locale {} is not known, so the target would sort by bytes",
            locale.collate
        ));
    }
    if order.starts_with("libc") {
        findings.note(format!(
            "under the locale {}, punctuation may sort otherwise than in glibc",
            locale.collate
        ));
    }
    let encoding = sides.source.value("SHOW server_encoding").await?;
    if encoding != "UTF8" {
        findings.note(format!("a client that names no client_encoding gets UTF8 instead of {encoding}"));
    }
    if encoding == "SQL_ASCII" {
        findings
            .note("the encoding is SQL_ASCII: a text that is not valid UTF-8 will stop the copy".to_owned());
    }
    Ok(())
}

/// Creates a database with the source's locale.
pub(crate) async fn create_like_source(sides: &mut Sides, name: &str, options: &str) -> Result<()> {
    let locale = Locale::of(&mut sides.source).await?;
    let clauses = if locale.is_known_to(&mut sides.target).await? { locale.clauses() } else { String::new() };
    let name = ident(name);
    sides
        .target
        .run(&format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8' {clauses} {options}"))
        .await
}

/// Creates the target's database if it is missing, and moves the session there.
pub(crate) async fn create(sides: &mut Sides) -> Result<()> {
    if sides.has_database() {
        return Ok(());
    }
    let name = sides.database.clone();
    create_like_source(sides, &name, "").await?;
    println!("database {} is created", sides.database);
    sides.enter_database().await
}

/// Gives the target's database the source's owner, rights, limit and comment. Only the first start revokes
/// rights, since the source may later revoke CONNECT to stop its writers.
pub(crate) async fn copy_properties(sides: &mut Sides, is_first: bool) -> Result<()> {
    let Sides { source, target, database, renames } = sides;
    let name = ident(database);
    let own = "pg_database d WHERE datname = current_database()";
    let sql = format!(
        "SELECT pg_get_userbyid(datdba), datconnlimit, shobj_description(oid, 'pg_database') FROM {own}"
    );
    let [owner, limit, comment] = source.row::<3>(&sql).await?;
    let mut statements = vec![format!("ALTER DATABASE {name} OWNER TO {}", ident(&renames.of(&owner)))];
    if limit != CLOSED {
        statements.push(format!("ALTER DATABASE {name} CONNECTION LIMIT {limit}"));
    }
    if !comment.is_empty() {
        statements.push(format!("COMMENT ON DATABASE {name} IS {}", literal(&comment)));
    }
    if has_rules_of_18(source) {
        statements.push(format!("ALTER DATABASE {name} SET postgres_version = 18"));
    }
    let sql = format!(
        "SELECT a.privilege_type, r.rolname, a.is_grantable
         FROM aclexplode((SELECT datacl FROM {own})) a LEFT JOIN pg_roles r ON r.oid = a.grantee"
    );
    let rights = source.rows::<3>(&sql).await?;
    if is_first && !rights.is_empty() {
        statements.push(format!("REVOKE ALL ON DATABASE {name} FROM PUBLIC"));
    }
    for [privilege, role, is_grantable] in rights {
        let role = if role.is_empty() { "PUBLIC".to_owned() } else { ident(&renames.of(&role)) };
        let option = if is_grantable == "t" { " WITH GRANT OPTION" } else { "" };
        statements.push(format!("GRANT {privilege} ON DATABASE {name} TO {role}{option}"));
    }
    for statement in &statements {
        target.run(statement).await?;
    }
    Ok(())
}

pub(crate) async fn compare(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    let sql = format!(
        "SELECT {}, {}, datconnlimit, shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = current_database()",
        sides.renames.sql("pg_get_userbyid(datdba)"),
        definitions::rights("coalesce(datacl, acldefault('d', datdba))", "datdba", &sides.renames)
    );
    let (wanted, found) = (sides.source.row::<4>(&sql).await?, sides.target.row::<4>(&sql).await?);
    for ((subject, wanted), found) in
        ["owner", "rights", "connection limit", "comment"].iter().zip(wanted).zip(found)
    {
        let weight = match *subject {
            _ if wanted == found => continue,
            "connection limit" if wanted == CLOSED => Weight::Note,
            "comment" => Weight::Kept,
            _ => Weight::Difference,
        };
        findings.tell(
            weight,
            format!("the {subject} of the database: the source has '{wanted}', and the target '{found}'"),
        );
    }
    Ok(())
}
