//! Compares Meridian's answers to random statements with PostgreSQL's.
//!
//! ```text
//! differential 'host=127.0.0.1 port=5432 user=postgres dbname=a' 'host=127.0.0.1 port=15432 user=root dbname=b' [SECONDS [SEED [SEEDS]]]
//! differential POSTGRESQL MERIDIAN cache [STATEMENTS [SEED]]
//! ```
//! The databases should be empty: tables named t1, t2 and so on are made and dropped. Without a seed, one that nobody has tried
//! before; each difference is printed with its own.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meridian_sql_tests::differential::Pair;

/// Messages that are printed of each kind.
const SHOWN: usize = 40;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [oracle, subject, numbers @ ..] = args.as_slice() else {
        eprintln!("usage: differential POSTGRESQL MERIDIAN [SECONDS [SEED [SEEDS]]]");
        return ExitCode::from(2);
    };
    let number = |i: usize| numbers.get(i).and_then(|n| n.parse::<u64>().ok());
    let new = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |since| since.as_secs());
    let pair = Pair::connect(oracle, subject).await;
    if numbers.first().is_some_and(|word| word == "cache") {
        let (report, hits) =
            pair.run_cached(number(2).unwrap_or_else(new), number(1).unwrap_or(1_000_000)).await;
        report.differences.iter().take(SHOWN).for_each(|difference| println!("{difference}"));
        let (all, equal, wrong) = (report.statements, report.equal, report.differences.len());
        println!(
            "{all} statements: {equal} answers equal to PostgreSQL's, {hits} from the cache, {wrong} changed by it"
        );
        return ExitCode::from(u8::from(wrong > 0 || hits == 0));
    }
    let within = Duration::from_secs(number(0).unwrap_or(60));
    let report = pair.run(number(1).unwrap_or_else(new), number(2).unwrap_or(u64::MAX), within).await;
    let refused = show("refused by both", &report.refused_by_both);
    let missing = show("missing", &report.missing);
    let explained = show("explained", &report.explained);
    println!(
        "{} statements: {} equal, {refused} refused by both, {missing} need what is not there, \
         {explained} differ for a known reason, {} unexplained",
        report.statements,
        report.equal,
        report.differences.len()
    );
    ExitCode::from(u8::from(!report.differences.is_empty()))
}

/// Prints what was met most often; how often in all.
fn show(what: &str, counts: &BTreeMap<String, u64>) -> u64 {
    let mut most: Vec<(&String, &u64)> = counts.iter().collect();
    most.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    most.iter().take(SHOWN).for_each(|(message, count)| println!("{what}, {count}: {message}"));
    counts.values().sum()
}
