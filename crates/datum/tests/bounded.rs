//! Every built-in function and operator gets arguments that make results large or work long. Each call has to stay near its
//! allowance, and has to reach a tick at which it can be cancelled. A new function is covered without a change here.

#![allow(clippy::unwrap_used)]

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use meridian_budget::{set_check, take_thread_peak, thread_bytes};
use meridian_datum::func::{all_functions, all_operators, all_set_functions};
use meridian_datum::{
    DataType, Datum, EvalContext, ResolvedFunction, Result, SqlError, SqlState, Ty, interruptible, parse_text,
};
use meridian_types::SeededRng;

#[global_allocator]
static ALLOCATOR: meridian_kernel::CountingAllocator = meridian_kernel::CountingAllocator;

/// Parts of a large argument. A result of the square of this size is beyond [`PEAK_MAX`].
const PARTS: usize = 4_000;
const ALLOWANCE: usize = 1 << 20;
const PEAK_MAX: isize = 12 << 20;

/// A call is cancelled at this check.
const CHECKS: u32 = 6;

/// Lists of arguments for each function. All combinations are taken where they are fewer.
const CALLS: usize = 100;

/// Ends the test where a loop has no tick. Calls take milliseconds.
const HANG: Duration = Duration::from_secs(60);

thread_local! {
static CHECKED: Cell<u32> = const { Cell::new(0) };
}

fn list(separator: &str, part: impl Fn(usize) -> String) -> String {
    (0..PARTS).map(part).collect::<Vec<_>>().join(separator)
}

/// Texts, of which a type takes those that it can read.
fn texts(ty: &DataType) -> Vec<String> {
    let (long, numbers) = ("a".repeat(PARTS), list(",", |i| i.to_string()));
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    match ty {
        DataType::Text | DataType::Varchar(_) | DataType::Char(_) => owned(&[
            "",
            "a",
            "g",
            &long,
            &"w1 ".repeat(PARTS),
            &format!("{}a", "b".repeat(PARTS)),
            &"\\&%1$s".repeat(PARTS),
            "%200000000s",
            "(.*)",
            &format!("StartSel={long},HighlightAll=1"),
            "$2a$31$abcdefghijklmnopqrstuu",
        ]),
        DataType::Bytea => owned(&["a", &long, &format!("{}a", "b".repeat(PARTS))]),
        DataType::Numeric(_) => {
            owned(&["2", "30000", &"7".repeat(PARTS), &format!("1.{}", "3".repeat(PARTS))])
        }
        DataType::Json | DataType::Jsonb => owned(&[
            &format!("[{numbers}]"),
            &format!("\"{long}\""),
            &format!("{}{numbers}{}", "[".repeat(900), "]".repeat(900)),
            &format!("{{{}}}", list(",", |i| format!("\"{i}\":\"w1\""))),
        ]),
        DataType::JsonPath => owned(&[
            "$.**.**.**",
            "$[*] ? (@ > $[*])",
            &format!("$[{}]", list(",", |_| "0 to last".to_owned())),
        ]),
        DataType::Array(_) => owned(&[
            "{1}",
            "{9000000}",
            &format!("{{{numbers}}}"),
            &format!("{{{}}}", list(",", |_| "a".to_owned())),
            &format!("{{{}}}", list(",", |_| "NULL".to_owned())),
        ]),
        _ => owned(&[
            "1",
            "30000000",
            "english",
            "2020-01-01 10:00",
            "<(0,0),1>",
            "[1,5)",
            &"1".repeat(PARTS),
            &format!("a=>{long}"),
            &format!("[{numbers}]"),
            &list(",", |i| format!("{i}=>1")),
            &list(" ", |i| format!("w{i}:{}", i + 1)),
            &list("|", |i| format!("w{i}")),
            &list("&", |_| "w:*".to_owned()),
            &list(",", |i| format!("({i},{})", i * i)),
            &format!("{{{}}}", list(",", |i| format!("[{},{})", 3 * i, 3 * i + 1))),
        ]),
    }
}

/// The type that the test passes for one in a signature.
fn type_for(ty: Ty) -> DataType {
    match ty {
        Ty::AnyArray => DataType::array(DataType::Text),
        other => other.data_type().unwrap_or(DataType::Text),
    }
}

struct Walk {
    values: HashMap<String, Vec<Datum>>,
    progress: Sender<String>,
    greedy: Vec<String>,
    stopped: Vec<SqlState>,
}

impl Walk {
    fn values(&mut self, ty: Ty) -> Vec<Datum> {
        if matches!(ty, Ty::AnyEnum | Ty::Record) {
            return Vec::new();
        }
        let ty = type_for(ty);
        let read = || {
            texts(&ty).iter().filter_map(|text| parse_text(&EvalContext::default(), text, &ty).ok()).collect()
        };
        self.values.entry(ty.to_string()).or_insert_with(read).clone()
    }

    fn function<T>(&mut self, name: &str, types: &[Ty], call: impl Fn(&[Datum]) -> Result<T>) {
        let choices: Vec<Vec<Datum>> = types.iter().map(|ty| self.values(*ty)).collect();
        let (all, mut rng) = (choices.iter().map(Vec::len).product::<usize>(), SeededRng::new(1));
        for turn in 0..all.min(CALLS) {
            let mut number = if all <= CALLS { turn } else { rng.below(all as u64) as usize };
            let (mut args, mut picked) = (Vec::new(), Vec::new());
            for values in &choices {
                picked.push(number % values.len());
                args.push(values[number % values.len()].clone());
                number /= values.len();
            }
            let shown = format!("{name}{types:?} with the values {picked:?}");
            self.progress.send(shown.clone()).unwrap();
            CHECKED.set(0);
            set_check(Some(|_| match CHECKED.replace(CHECKED.get() + 1) {
                ..CHECKS => Ok(()),
                _ => Err(Box::new(SqlError::new(SqlState::QUERY_CANCELED, "cancelled"))),
            }));
            take_thread_peak();
            let before = thread_bytes();
            self.stopped.extend(interruptible(ALLOWANCE, || call(&args)).err().map(|error| error.state));
            let peak = take_thread_peak() - before;
            if peak > PEAK_MAX {
                return self.greedy.push(format!("{shown} took {} MB", peak >> 20));
            }
        }
    }
}

fn walk(progress: Sender<String>) {
    let mut walk = Walk { values: HashMap::new(), progress, greedy: Vec::new(), stopped: Vec::new() };
    let ctx = EvalContext::default();
    for def in all_functions().chain(all_operators()) {
        let function = ResolvedFunction {
            def,
            arg_types: def.args.iter().copied().map(type_for).collect(),
            result_type: DataType::Unknown,
        };
        walk.function(def.name, def.args, |args| function.call(&ctx, args));
    }
    for def in all_set_functions() {
        walk.function(def.name, def.args, |args| def.call(&ctx, args));
    }
    assert!(walk.greedy.is_empty(), "{:#?}", walk.greedy);
    for state in [SqlState::OUT_OF_MEMORY, SqlState::QUERY_CANCELED] {
        assert!(
            walk.stopped.iter().filter(|found| **found == state).count() > 100,
            "few calls met {state:?}"
        );
    }
}

#[test]
fn functions_keep_to_their_allowance_and_can_be_cancelled() {
    let (progress, calls) = channel();
    let walker = std::thread::Builder::new().stack_size(128 << 20).spawn(|| walk(progress)).unwrap();
    let mut last = String::new();
    loop {
        match calls.recv_timeout(HANG) {
            Ok(call) => last = call,
            Err(RecvTimeoutError::Timeout) => panic!("{last} cannot be cancelled"),
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    assert!(walker.join().is_ok(), "the last call was {last}");
}
