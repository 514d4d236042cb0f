//! What the session knows of itself.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, SHOW_REGIONS};
use meridian_datum::{DataType, Datum, EvalContext, Result, SqlError, SqlState, absent, parse_text};

use super::{CatalogFunction, Scope, describe};

/// The session, as functions and tables of the catalog see it.
pub trait SessionInfo {
    /// Its database.
    fn database(&self) -> &str;

    /// `current_user`.
    fn user(&self) -> Cow<'_, str>;

    /// `session_user`: who logged in.
    fn session_user(&self) -> Cow<'_, str>;

    /// The name under which the client was let in although there was no such role. That name may do everything, as all
    /// could before there were roles. A name whose role was dropped or renamed since has no privileges.
    fn unlisted_login(&self) -> Option<&str>;

    /// `true` if `current_user` is the [unlisted login](SessionInfo::unlisted_login).
    fn is_unlisted(&self) -> bool {
        self.unlisted_login().is_some_and(|login| login == self.user())
    }

    /// The search path, as set; `$user` is not replaced.
    fn search_path(&self) -> Vec<String>;

    /// The process id of cancel requests.
    fn backend_pid(&self) -> i32;

    /// Where the client connects from; `None` over a local socket.
    fn client_address(&self) -> Option<SocketAddr>;

    /// Where the node accepted the connection.
    fn server_address(&self) -> Option<SocketAddr>;

    /// When the node started: microseconds since 2000-01-01 UTC.
    fn server_start(&self) -> i64;

    /// A number that tells the transactions of the session's node apart. Who asks for it gives it to the transaction.
    fn transaction_id(&self) -> i64;

    /// The same; `None` for a transaction that has needed none so far.
    fn assigned_transaction_id(&self) -> Option<i64>;

    /// A setting as `SHOW` prints it; `None` where there is none of this name.
    fn setting(&self, name: &str) -> Option<String>;

    /// Sets a setting, until the end of the transaction where `local`, and returns its value as `SHOW` prints it.
    ///
    /// # Errors
    /// 42704 for an unknown setting, 22023 for a value that it does not take, 55P02 for one that cannot be changed.
    fn set_setting(&self, name: &str, value: Option<&str>, local: bool) -> Result<String>;

    /// The release of PostgreSQL that the session behaves as.
    fn postgres_version(&self) -> meridian_datum::PostgresVersion {
        self.setting("postgres_version")
            .and_then(|name| meridian_datum::PostgresVersion::named(&name))
            .unwrap_or_default()
    }

    /// `meridian.merge_receipts`
    fn merge_receipts(&self, _first: &str, _second: &str) -> Result<String> {
        Err(SqlError::unsupported("meridian.merge_receipts in this place"))
    }

    /// The text that the client has sent; `None` in work without a client.
    fn current_query(&self) -> Option<Arc<str>> {
        None
    }

    /// The channels that it listens to.
    fn channels(&self) -> Vec<String> {
        Vec::new()
    }
}

/// `true` if `pg_attribute` and change streams show the column to this session.
pub fn shows_regions(session: &dyn SessionInfo) -> bool {
    match session.setting(SHOW_REGIONS).filter(|value| !value.is_empty()) {
        Some(value) => ["on", "true", "yes", "1"].iter().any(|yes| value.eq_ignore_ascii_case(yes)),
        None => crate::dumps::is_dump(session),
    }
}

/// The name under which a session keeps `SYSTEM_USER` among its settings. No client can set a name with a blank.
pub const SYSTEM_USER: &str = "system user";

/// UTF8 in PostgreSQL's numbering.
pub(crate) const UTF8: i64 = 6;

/// PostgreSQL's encodings in the order of their numbers.
const ENCODINGS: &str = "SQL_ASCII EUC_JP EUC_CN EUC_KR EUC_TW EUC_JIS_2004 UTF8 MULE_INTERNAL LATIN1 LATIN2 LATIN3 \
    LATIN4 LATIN5 LATIN6 LATIN7 LATIN8 LATIN9 LATIN10 WIN1256 WIN1258 WIN866 WIN874 KOI8R WIN1251 WIN1252 ISO_8859_5 \
    ISO_8859_6 ISO_8859_7 ISO_8859_8 WIN1250 WIN1253 WIN1254 WIN1255 WIN1257 KOI8U SJIS BIG5 GBK UHC GB18030 JOHAB \
    SHIFT_JIS_2004";

/// The search path without the schemas that the current role may not use, which statements skip too.
pub fn open_path(snapshot: &CatalogSnapshot, session: &dyn SessionInfo) -> Vec<String> {
    let who = Scope { snapshot, session }.authority();
    who.open_path(snapshot, session.database(), &session.user(), session.search_path())
}

/// The open search path with `$user` replaced, without schemas that do not exist.
pub(crate) fn effective_path(snapshot: &CatalogSnapshot, session: &dyn SessionInfo) -> Vec<String> {
    existing_path(snapshot, session, false)
}

/// With `has_temporary`, `pg_temp` counts too. Before the session has that schema it counts only in the first place,
/// where CREATE would make it, and keeps its alias.
fn existing_path(snapshot: &CatalogSnapshot, session: &dyn SessionInfo, has_temporary: bool) -> Vec<String> {
    let user = session.user();
    let mut path: Vec<String> = Vec::new();
    for entry in open_path(snapshot, session) {
        let name = if entry == "$user" { user.clone().into_owned() } else { entry };
        let found = if has_temporary && name == "pg_temp" {
            let own = snapshot.schema_by_id(meridian_catalog::SchemaId::TEMPORARY);
            own.map(|own| own.name.clone()).or(path.is_empty().then_some(name))
        } else {
            snapshot.has_schema(session.database(), &name).then_some(name)
        };
        if let Some(name) = found.filter(|name| !path.contains(name)) {
            path.push(name);
        }
    }
    path
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    use CatalogFunction as F;
    let session = scope.session;
    let port = |a: Option<SocketAddr>| a.map(|a| i32::from(a.port())).into();
    let read = |text: Option<String>| {
        text.map_or(Ok(Datum::Null), |text| {
            parse_text(&EvalContext::default(), &text, &function.result_type())
        })
    };
    let host = |a: Option<SocketAddr>| read(a.map(|a| a.ip().to_string()));
    Ok(match function {
        F::Version => Datum::from(version(scope.session.postgres_version())),
        F::CurrentDatabase => Datum::from(session.database()),
        F::GatewayRegion => {
            let own = session.setting("gateway_region").unwrap_or_default();
            let database = scope.snapshot.database(session.database());
            let regions = database.and_then(|database| database.notes.regions.as_ref());
            // Rows of a region that the database does not have are at home in its primary one.
            match regions.filter(|regions| !regions.all.contains(&own)) {
                Some(regions) => Datum::from(regions.primary.as_str()),
                None => Datum::from(own),
            }
        }
        F::GatewayBuckets => {
            let region = evaluate(F::GatewayRegion, &[], scope)?;
            let database = scope.snapshot.database(session.database());
            let regions = database.and_then(|database| database.notes.regions.as_ref());
            let own =
                regions.map_or(0..0, |regions| regions.buckets_of(region.expect_str().unwrap_or_default()));
            let bounds = vec![Datum::Int(own.start.into()), Datum::Int(own.end.into())];
            Datum::Array(std::sync::Arc::new(meridian_datum::ArrayValue::new(
                meridian_datum::DataType::Int4,
                bounds,
            )))
        }
        F::DatabaseRegion => {
            let region = args[0].expect_str().unwrap_or_default();
            let database = scope.snapshot.database(session.database());
            let regions = database.and_then(|database| database.notes.regions.as_ref());
            if let Some(regions) = regions.filter(|regions| !regions.all.contains(region)) {
                let all: Vec<&str> = regions.all.iter().map(String::as_str).collect();
                let message =
                    format!("region \"{region}\" is not a region of database \"{}\"", session.database());
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message)
                    .with_hint(format!("It has these: {}.", all.join(", "))));
            }
            args[0].clone()
        }
        F::CurrentSchema => existing_path(scope.snapshot, session, true).into_iter().next().into(),
        F::CurrentSchemas => {
            let mut path = existing_path(scope.snapshot, session, true);
            if args[0].expect_bool() == Some(true) && !path.iter().any(|s| s == "pg_catalog") {
                path.insert(0, "pg_catalog".to_owned());
            }
            if let Some(temporary) = scope.snapshot.schema_by_id(meridian_catalog::SchemaId::TEMPORARY)
                && args[0].expect_bool() == Some(true)
                && !path.contains(&temporary.name)
            {
                path.insert(0, temporary.name.clone());
            }
            describe::array(DataType::Name, path.into_iter().map(Datum::from).collect())
        }
        F::CurrentUser => Datum::from(&*session.user()),
        F::SystemUser => session.setting(SYSTEM_USER).into(),
        F::SessionUser => Datum::from(&*session.session_user()),
        F::BackendPid => Datum::from(session.backend_pid()),
        F::ServerAddress => host(session.server_address())?,
        F::ServerPort => port(session.server_address()),
        F::ClientAddress => host(session.client_address())?,
        F::ClientPort => port(session.client_address()),
        F::TransactionId => Datum::Int(session.transaction_id()),
        F::AssignedTransactionId => session.assigned_transaction_id().map_or(Datum::Null, Datum::Int),
        F::FullTransactionId => read(Some(session.transaction_id().to_string()))?,
        F::AssignedFullTransactionId => read(session.assigned_transaction_id().map(|id| id.to_string()))?,
        F::ServerStart => Datum::TimestampTz(session.server_start()),
        F::CurrentQuery => session.current_query().map_or(Datum::Null, |text| Datum::from(&*text)),
        F::CurrentSetting => current_setting(args, session)?,
        F::SetConfig => set_config(args, session)?,
        F::ListeningChannels => {
            describe::array(DataType::Text, session.channels().into_iter().map(Datum::from).collect())
        }
        F::MergeReceipts => {
            let [first, second] = [0, 1].map(|at| args[at].expect_str().unwrap_or_default());
            Datum::from(session.merge_receipts(first, second)?)
        }
        F::EncodingToChar => {
            let number = args[0].expect_int().and_then(|number| usize::try_from(number).ok());
            Datum::from(number.and_then(|number| ENCODINGS.split(' ').nth(number)).unwrap_or_default())
        }
        F::CharToEncoding => {
            let wanted = args[0].expect_str().unwrap_or_default().replace(['-', '_'], "");
            let found =
                ENCODINGS.split(' ').position(|name| name.replace('_', "").eq_ignore_ascii_case(&wanted));
            Datum::Int(found.map_or(-1, |number| number as i64))
        }
        F::DatabaseEncoding => Datum::from("UTF8"),
        F::ClientEncoding => scope.session.setting("client_encoding").into(),
        other => panic!("{other:?} does not ask the session"),
    })
}

/// What `version()` answers. Clients parse the number behind the first word.
fn version(version: meridian_datum::PostgresVersion) -> String {
    format!("PostgreSQL {} (Meridian {})", version.release(), env!("CARGO_PKG_VERSION"))
}

fn current_setting(args: &[Datum], session: &dyn SessionInfo) -> Result<Datum> {
    let name = args[0].expect_str().unwrap_or_default();
    let missing_ok = args.get(1).and_then(Datum::expect_bool).unwrap_or(false);
    match session.setting(name) {
        Some(value) => Ok(Datum::from(value)),
        None if missing_ok => Ok(Datum::Null),
        None => {
            absent::refuse(absent::Kind::Setting, &name.to_ascii_lowercase())?;
            let message = format!("unrecognized configuration parameter \"{name}\"");
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
        }
    }
}

fn set_config(args: &[Datum], session: &dyn SessionInfo) -> Result<Datum> {
    let Some(name) = args[0].expect_str() else {
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "SET requires parameter name"));
    };
    let local = args[2].expect_bool().unwrap_or(false);
    session.set_setting(name, args[1].expect_str(), local).map(Datum::from)
}
