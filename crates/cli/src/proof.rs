//! `meridian check`. The status is 0 for a valid history, 1 for an anomaly, and 2 for a file that is no history.

use std::process::ExitCode;

use meridian_history::{History, Isolation};

use crate::args::CheckArgs;

pub(crate) fn complain(message: &str, status: u8) -> ExitCode {
    eprintln!("meridian: {message}");
    ExitCode::from(status)
}

/// `meridian check FILE`.
pub(crate) fn check(args: &CheckArgs) -> ExitCode {
    let path = args.file.display();
    let text = match std::fs::read(&args.file) {
        Ok(text) => text,
        Err(error) => return complain(&format!("cannot read {path}: {error}"), 2),
    };
    let history = match History::parse(&text) {
        Ok(history) => history,
        Err(error) => return complain(&format!("{path}: {error}"), 2),
    };
    match meridian_history::check_at(&history, args.isolation) {
        Err(error) => complain(&format!("{path}: {error}"), 2),
        Ok(report) if report.is_valid() => {
            println!("valid: {}", report.summary());
            ExitCode::SUCCESS
        }
        Ok(report) => {
            let promise = match args.isolation {
                Isolation::Serializable => "strictly serializable".into(),
                weaker => format!("isolated as {} promises", weaker.sql()),
            };
            println!("NOT {promise}: {}\n\n{}", report.summary(), report.explanation());
            ExitCode::from(1)
        }
    }
}
