//! Calls the functions of libraries, and has the part of `dblink` that needs no session.
//!
//! Users may declare a symbol with any signature, so arguments are taken for what they are, and results go through
//! their text.

use futures::future::BoxFuture;
use meridian_catalog::Symbol;
use meridian_datum::{ArrayValue, DataType, Datum, Input, Result, SqlError, SqlState};
use meridian_plan::routine::syntax::{Kept, Level};

use super::call::Call;
use super::steps::Run;

/// A row whose values are texts.
pub(super) type Texts = Vec<Option<String>>;

/// A request of `dblink` to the session, which has the connections. The unnamed connection has the empty name.
#[derive(Debug)]
pub enum LinkRequest {
    /// Opens a connection, with a name and a connection string.
    Connect(String, String),
    /// Closes the connection of a name.
    Disconnect(String),
    /// Runs statements. The first text names a connection, or is the connection string of one for this call.
    Run(String, String),
    /// Lists the named connections, one in each row.
    Names,
}

/// The answer to a [`LinkRequest`].
#[derive(Debug, Default)]
pub struct LinkAnswer {
    /// The rows of the last statement.
    pub rows: Vec<Vec<Option<String>>>,
    /// The command tag of the last statement.
    pub tag: String,
    /// The number of that statement's columns; `None` if it returns no rows.
    pub width: Option<usize>,
    /// The other server's settings that decide what the texts of its values mean.
    pub formats: Vec<(String, String)>,
    /// The other server's error, if it has refused a statement.
    pub error: Option<SqlError>,
}

/// The text of an argument, if it is one.
pub(super) fn text_in(argument: &Datum) -> Option<&str> {
    if matches!(argument, Datum::Text(_)) { argument.expect_str() } else { None }
}

pub(super) fn wrong_arguments() -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, "the function's arguments do not suit its symbol")
}

pub(super) fn mismatch(message: &'static str, detail: String) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(detail)
}

impl Run<'_, '_> {
    /// Runs a function of a library: its rows.
    pub(super) fn library_function<'r>(
        &'r mut self,
        symbol: Symbol,
        plans: &'r Kept,
        args: &'r [Datum],
    ) -> BoxFuture<'r, Result<Vec<Vec<Datum>>>> {
        Box::pin(async move {
            let routine = self.routine.expect("the functions of libraries have descriptors");
            if routine.gives_rows() && routine.columns.is_empty() {
                let message = "function returning record called in context that cannot accept type record";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            let types = routine.output_types();
            match symbol {
                Symbol::NormalRand => self.normal_rand(args, &types).await?,
                Symbol::Crosstab => self.crosstab(plans, args, &types).await?,
                Symbol::CrosstabByCategory => self.crosstab_by_category(plans, args, &types).await?,
                Symbol::ConnectBy => self.connect_by(plans, args, false, &types).await?,
                Symbol::ConnectByOrdered => self.connect_by(plans, args, true, &types).await?,
                _ => self.link(symbol, args, &types).await?,
            }
            Ok(std::mem::take(&mut self.rows))
        })
    }

    /// Adds a row to the result. Values that it lacks are NULL.
    pub(super) async fn give_texts(&mut self, texts: Texts, types: &[DataType]) -> Result<()> {
        if self.count_step() {
            self.host.statement().checkpoint().await?;
        }
        let (mut texts, mut row) = (texts.into_iter(), Vec::with_capacity(types.len()));
        for ty in types {
            let text = texts.next().flatten().map_or(Datum::Null, Datum::from);
            row.push(self.convert(text, &DataType::Text, ty).await?);
        }
        self.hold(std::slice::from_ref(&row))?;
        self.rows.push(row);
        Ok(())
    }

    async fn link(&mut self, symbol: Symbol, args: &[Datum], types: &[DataType]) -> Result<()> {
        let stmt = self.host.statement();
        if !stmt.authority().is_superuser() {
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, "only superusers can use dblink")
                .with_hint("Call it in a SECURITY DEFINER function of a superuser."));
        }
        stmt.eval.note(Input::Session);
        let fails = !matches!(args.last(), Some(Datum::Bool(false)));
        let mut texts: Vec<String> = args.iter().filter_map(text_in).map(str::to_owned).collect();
        let (last, first) = (texts.pop().unwrap_or_default(), texts.pop().unwrap_or_default());
        let request = match symbol {
            Symbol::LinkConnect => LinkRequest::Connect(first, last),
            Symbol::LinkDisconnect => LinkRequest::Disconnect(last),
            Symbol::LinkNames => LinkRequest::Names,
            _ => LinkRequest::Run(first, last),
        };
        stmt.announce_lasting_effect().await?;
        let mut answer = stmt.cancel.guard(stmt.session.link(request, &stmt.memory)).await??;
        if let Some(error) = answer.error.take() {
            if fails {
                return Err(error);
            }
            self.host.tell(Level::Notice, error);
            (answer.rows, answer.tag) = (Vec::new(), "ERROR".to_owned());
        } else if symbol == Symbol::LinkExecute && answer.tag.starts_with("SELECT") && !answer.rows.is_empty()
        {
            return Err(SqlError::new(SqlState::of_user("2F003"), "statement returning results not allowed"));
        }
        let gives_tag = answer.rows.is_empty() && types.len() == 1 && answer.width.is_none();
        answer.formats.retain(|(name, value)| {
            symbol == Symbol::LinkQuery && self.host.statement().session.setting(name).as_ref() != Some(value)
        });
        let _formats = Call::with_settings(self.host.statement(), None, &answer.formats)?;
        self.is_stale |= !answer.formats.is_empty();
        let rows = match symbol {
            Symbol::LinkQuery if answer.tag == "ERROR" || !gives_tag => answer.rows,
            Symbol::LinkQuery | Symbol::LinkExecute => vec![vec![Some(answer.tag)]],
            Symbol::LinkNames => {
                let names: Vec<Datum> =
                    answer.rows.into_iter().flatten().flatten().map(Datum::from).collect();
                let is_empty = names.is_empty();
                let array = Datum::Array(std::sync::Arc::new(ArrayValue::new(DataType::Text, names)));
                vec![vec![(!is_empty).then(|| self.text_of(&array, &DataType::array(DataType::Text)))]]
            }
            _ => vec![vec![Some("OK".to_owned())]],
        };
        for row in rows {
            if row.len() != types.len() {
                let detail =
                    format!("The query returns {} columns, and {} are specified.", row.len(), types.len());
                return Err(mismatch(
                    "remote query result rowtype does not match the specified FROM clause rowtype",
                    detail,
                ));
            }
            self.give_texts(row, types).await?;
        }
        Ok(())
    }
}
