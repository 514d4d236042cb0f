//! Spans, and the queue in which they wait for the exporter.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use crate::Context;

/// Spans that wait for the exporter. Further ones are counted and dropped.
pub const QUEUED_MAX: usize = 16_384;

static IS_ON: AtomicBool = AtomicBool::new(false);
/// With the number of spans that were dropped.
static QUEUE: Mutex<(Vec<Span>, u64)> = Mutex::new((Vec::new(), 0));

/// The process has an exporter from now on.
pub fn turn_on() {
    IS_ON.store(true, Ordering::Relaxed);
}

/// `true` if the process exports spans.
#[inline]
pub fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

/// The spans that have ended since the last call, and how many more were dropped.
pub fn take() -> (Vec<Span>, u64) {
    std::mem::take(&mut QUEUE.lock())
}

/// A span's role, with its number in OTLP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A stage of its parent.
    Internal = 1,
    /// Work for a request that came in.
    Server = 2,
    /// The wait for the answer to a request that went out.
    Client = 3,
}

/// The value of an attribute.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// A string.
    Text(String),
    /// An integer.
    Number(u64),
}

/// A piece of work on one node.
#[derive(Clone, Debug)]
pub struct Span {
    /// The context of its children.
    pub context: Context,
    /// The span that it is a part of.
    pub parent: u64,
    /// One of few names, so that tools can group by it.
    pub name: Cow<'static, str>,
    /// Its role.
    pub kind: Kind,
    /// The node that did the work.
    pub node: u32,
    /// By the machine's time of day, which the client's spans use, too.
    pub start: SystemTime,
    /// Zero until it has ended.
    pub took: Duration,
    /// By their names.
    pub attributes: Vec<(&'static str, Value)>,
    /// Why it failed.
    pub error: Option<String>,
}

impl Span {
    /// A span that begins now.
    pub fn begin(parent: Context, kind: Kind, name: impl Into<Cow<'static, str>>, node: u32) -> Span {
        Span {
            context: Context { trace: parent.trace, span: rand::random::<u64>().max(1) },
            parent: parent.span,
            name: name.into(),
            kind,
            node,
            start: SystemTime::now(),
            took: Duration::ZERO,
            attributes: Vec::new(),
            error: None,
        }
    }

    /// Adds an attribute.
    #[must_use]
    pub fn text(mut self, name: &'static str, value: impl Into<String>) -> Span {
        self.attributes.push((name, Value::Text(value.into())));
        self
    }

    /// Adds an attribute.
    #[must_use]
    pub fn number(mut self, name: &'static str, value: impl Into<u64>) -> Span {
        self.attributes.push((name, Value::Number(value.into())));
        self
    }

    /// How long ago it began.
    pub fn age(&self) -> Duration {
        self.start.elapsed().unwrap_or_default()
    }

    /// Ends it now, and hands it to the exporter.
    pub fn end(self, error: Option<String>) {
        let took = self.age();
        self.end_after(took, error);
    }

    /// The same for a span whose length was measured otherwise.
    pub fn end_after(self, took: Duration, error: Option<String>) {
        let (spans, dropped) = &mut *QUEUE.lock();
        if spans.len() < QUEUED_MAX {
            spans.push(Span { took, error, ..self });
        } else {
            *dropped += 1;
        }
    }
}
