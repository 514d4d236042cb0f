//! Single statements under watch: for the log of slow statements, and for the traces of clients.
//!
//! A watch begins with a query string, a Parse or an Execute. It ends when the session is idle or the next statement
//! begins, so it includes the commit of a statement that is a transaction of its own. The time between the client's
//! messages does not count. A statement that is neither traced nor under a threshold has no watch.

mod comment;
pub(crate) mod conflicts;
mod damage;
mod wounds;

use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_datum::{SqlError, SqlState};
use meridian_kv_api::Waits;
use meridian_plan::masked;
use meridian_services::statistics::Took;
use meridian_trace::{Context, Kind, Span};

use crate::client::Client;
use crate::measure::StatementClock;
use crate::session::Session;

/// The target of the log's events.
pub const SLOW: &str = "slow";

/// Longer statement texts are truncated in logs and traces.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// A statement's time, by phase.
#[derive(Clone, Copy, Default)]
struct Spent {
    plan: Duration,
    run: Duration,
    locks: Duration,
    send: Duration,
    replication: Duration,
    commit_wait: Duration,
}

/// The measurements of one statement.
pub(crate) struct Watch {
    text: Arc<str>,
    slow_after: Option<Duration>,
    span: Option<Span>,
    /// The watch began at Parse, and an Execute of the same text continues it.
    is_parsed: bool,
    /// The time of the messages that have ended.
    took: Duration,
    /// Arrival of the current message; `None` between messages.
    since: Option<Instant>,
    spent: Spent,
    retries: u32,
    conflict: Option<SqlError>,
    state: SqlState,
}

impl Watch {
    fn pause(&mut self) {
        self.took += self.since.take().map_or(Duration::ZERO, |since| since.elapsed());
    }

    /// The span of a stage that has just ended.
    fn stage(&self, name: &'static str, took: Duration) -> Option<Span> {
        let parent = self.span.as_ref()?;
        let span = Span::begin(parent.context, Kind::Internal, name, parent.node);
        Some(Span { start: span.start - took, ..span })
    }

    /// The part that took longest. `other` is what no part measures, such as the wait for a schema change.
    fn reason(&self) -> &'static str {
        let Spent { plan, run, locks, send, replication, commit_wait } = self.spent;
        let parts = [
            ("plan", plan),
            ("run", run),
            ("locks", locks),
            ("send", send),
            ("replication", replication),
            ("commit_wait", commit_wait),
        ];
        let other = self.took.saturating_sub(parts.iter().map(|(_, took)| *took).sum());
        parts.into_iter().fold(("other", other), |most, part| if part.1 > most.1 { part } else { most }).0
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn millis(time: Duration) -> f64 {
    micros(time) as f64 / 1e3
}

/// The text to plan, and the trace that its comment names.
fn split(sql: &str) -> (Arc<str>, Option<Context>) {
    if !meridian_trace::is_on() {
        return (sql.into(), None);
    }
    let (text, parent) = comment::split(sql);
    (text.into(), parent)
}

impl StatementClock {
    /// Resumes timing at the statement's next message.
    pub(crate) fn resume_watch(&mut self) {
        if let Some(watch) = self.watch.get_mut() {
            watch.since.get_or_insert_with(Instant::now);
        }
    }

    pub(crate) fn watch_plan(&self, took: Duration) {
        let Some(watch) = &mut *self.watch.lock() else { return };
        watch.spent.plan += took;
        if let Some(span) = watch.stage("plan", took) {
            span.end_after(took, None);
        }
    }

    pub(crate) fn watch_run(&mut self, took: Took) {
        let Some(watch) = self.watch.get_mut() else { return };
        watch.spent.run += took.whole.saturating_sub(took.locks + took.send);
        watch.spent.locks += took.locks;
        watch.spent.send += took.send;
        if let Some(span) = watch.stage("run", took.whole) {
            let span =
                span.number("meridian.locks_us", micros(took.locks)).number("meridian.rows", self.row_count);
            span.number("meridian.send_us", micros(took.send)).end_after(took.whole, None);
        }
    }

    pub(crate) fn watch_commit(&mut self, took: Duration, waits: Waits) {
        let Some(watch) = self.watch.get_mut() else { return };
        let locks = waits.locks.min(took);
        watch.spent.locks += locks;
        watch.spent.replication += took.saturating_sub(locks + waits.commit);
        watch.spent.commit_wait += waits.commit;
        if let Some(span) = watch.stage("commit", took) {
            let span = span.number("meridian.commit_wait_us", micros(waits.commit));
            span.number("meridian.hidden_wait_us", micros(waits.hidden)).end_after(took, None);
        }
    }

    /// Records a retry and its conflict.
    pub(crate) fn watch_retry(&mut self, conflict: &SqlError) {
        if let Some(watch) = self.watch.get_mut() {
            watch.retries += 1;
            watch.conflict = Some(conflict.clone());
        }
    }

    /// Records the error that the client gets.
    pub(crate) fn watch_error(&self, error: &SqlError) {
        if let Some(watch) = &mut *self.watch.lock() {
            watch.state = error.state;
            if meridian_exec::is_retry(error) {
                watch.conflict = Some(error.clone());
            }
        }
    }
}

impl Session {
    /// Pauses timing between messages of the extended protocol, except during a COPY.
    pub(crate) fn pause_watch(&mut self) {
        if let Some(watch) = self.client.clock.watch.get_mut().as_mut().filter(|_| self.copy.is_none()) {
            watch.pause();
        }
    }
}

impl Client {
    /// A query string begins. Returns the text to run.
    pub(crate) fn watch_query(&mut self, sql: &str) -> Arc<str> {
        let (text, parent) = split(sql);
        self.begin_watch(&text, parent, false);
        text
    }

    /// A Parse begins. Returns the text to prepare. Only the statement's next execution belongs to the trace: drivers
    /// keep prepared statements for longer than a trace lasts.
    pub(crate) fn watch_parse(&mut self, sql: &str) -> Arc<str> {
        let (text, parent) = split(sql);
        self.clock.parsed_trace.take_if(|(parsed, _)| *parsed == text);
        if let Some(parent) = parent {
            self.clock.parsed_trace = Some((text.clone(), parent));
        }
        self.begin_watch(&text, parent, true);
        text
    }

    /// An Execute begins.
    pub(crate) fn watch_execute(&mut self, text: &Arc<str>) {
        let parent = self.clock.parsed_trace.take_if(|(parsed, _)| parsed == text).map(|(_, parent)| parent);
        match self.clock.watch.get_mut() {
            Some(watch) if watch.is_parsed && watch.text == *text => {
                watch.is_parsed = false;
                self.clock.resume_watch();
            }
            _ => self.begin_watch(text, parent, false),
        }
    }

    fn begin_watch(&mut self, text: &Arc<str>, parent: Option<Context>, is_parsed: bool) {
        if self.clock.watch.get_mut().is_some() {
            self.end_watch();
        }
        let own = self.settings.effective().slow_after;
        let slow_after = own.into_iter().chain(self.shared.server.cluster.slow_after()).min();
        if (slow_after.is_none() && parent.is_none()) || self.origin.is_node() {
            return;
        }
        let node = self.shared.cluster.local_node().get();
        let span = parent.map(|parent| Span::begin(parent, Kind::Server, "", node));
        meridian_trace::set_current(span.as_ref().map(|span| span.context));
        *self.clock.watch.get_mut() = Some(Box::new(Watch {
            text: text.clone(),
            slow_after,
            span,
            is_parsed,
            took: Duration::ZERO,
            since: Some(Instant::now()),
            spent: Spent::default(),
            retries: 0,
            conflict: None,
            state: SqlState::SUCCESSFUL_COMPLETION,
        }));
    }

    /// Ends the watch: logs a slow statement and closes its span.
    pub(crate) fn end_watch(&self) {
        let Some(mut watch) = self.clock.watch.lock().take() else { return };
        watch.pause();
        let is_slow = watch.slow_after.is_some_and(|after| watch.took >= after);
        if !is_slow && watch.span.is_none() {
            return;
        }
        // Literals are masked, since they may be passwords.
        let mut statement = masked(&watch.text).unwrap_or_default();
        statement.truncate(statement.floor_char_boundary(TEXT_BYTES_MAX));
        let conflict = watch.conflict.as_ref().map(|conflict| self.conflict_text(conflict, false));
        if is_slow {
            self.log_slow(&watch, &statement, conflict.as_deref());
        }
        let Some(span) = watch.span.take() else { return };
        meridian_trace::set_current(None);
        let verb = statement.split(|c: char| !c.is_ascii_alphabetic()).find(|word| !word.is_empty());
        let name =
            if watch.is_parsed { "parse".to_owned() } else { verb.unwrap_or("statement").to_uppercase() };
        let mut span = Span { name: name.into(), ..span }
            .text("db.system.name", "postgresql")
            .text("db.namespace", &*self.database)
            .text("db.query.text", statement)
            .text("db.response.status_code", watch.state.code())
            .text("meridian.user", &*self.identity.user)
            .number("meridian.retries", watch.retries);
        if let Some(conflict) = conflict {
            span = span.text("meridian.conflict", conflict);
        }
        // Only the SQLSTATE is exported, since error messages quote values.
        span.end((watch.state != SqlState::SUCCESSFUL_COMPLETION).then(|| watch.state.code().to_owned()));
    }

    fn log_slow(&self, watch: &Watch, statement: &str, conflict: Option<&str>) {
        let (pid, application) = {
            let info = self.info.lock();
            (info.pid, info.application.clone())
        };
        let spent = watch.spent;
        tracing::warn!(
            target: SLOW,
            ms = millis(watch.took),
            reason = watch.reason(),
            plan_ms = millis(spent.plan),
            run_ms = millis(spent.run),
            locks_ms = millis(spent.locks),
            send_ms = millis(spent.send),
            replication_ms = millis(spent.replication),
            commit_wait_ms = millis(spent.commit_wait),
            retries = watch.retries,
            conflict,
            state = watch.state.code(),
            user = &*self.identity.user,
            database = &*self.database,
            application = &*application,
            pid,
            trace = watch.span.as_ref().map(|span| format!("{:032x}", span.context.trace)),
            statement,
            "slow statement",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_the_longest_part() {
        let ms = Duration::from_millis;
        let reason = |took, spent| {
            let (text, state) = ("".into(), SqlState::SUCCESSFUL_COMPLETION);
            Watch {
                text,
                slow_after: None,
                span: None,
                is_parsed: false,
                took,
                since: None,
                spent,
                retries: 0,
                conflict: None,
                state,
            }
            .reason()
        };
        let spent = Spent { run: ms(2), locks: ms(7), commit_wait: ms(3), ..Spent::default() };
        assert_eq!(reason(ms(13), spent), "locks");
        assert_eq!(reason(ms(30), spent), "other");
        assert_eq!(reason(ms(30), Spent { replication: ms(15), ..spent }), "replication");
    }
}
