//! `meridian workload`. The status is 0 when the database kept the workload's rules, and 1 when it did not or when that
//! could not be found out.

use std::fs::File;
use std::io::BufWriter;
use std::pin::pin;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use meridian_workload::tpcc::{self, Layout, Pace, Scale};
use meridian_workload::{Counts, Options, Recorder, Workload, WorkloadError, places};
use tokio::signal::ctrl_c;

use crate::args::{WorkloadInit, WorkloadRun, WorkloadStep};
use crate::proof::complain;

/// What a shell reports of a process that Ctrl-C has ended.
const INTERRUPTED: i32 = 130;

pub(crate) async fn workload(step: WorkloadStep) -> ExitCode {
    if let Some(misuse) = misuse(&step) {
        return complain(misuse, 2);
    }
    let is_sound = match step {
        WorkloadStep::Init(args) => init(&args).await.map(|()| true),
        WorkloadStep::Run(args) => match meridian_workload::by_name(&args.target.name) {
            Some(workload) => run(workload, &args).await,
            None => run_tpcc(&args).await,
        },
    };
    match is_sound {
        Ok(is_sound) => ExitCode::from(u8::from(!is_sound)),
        Err(error) => complain(&error.to_string(), 1),
    }
}

fn misuse(step: &WorkloadStep) -> Option<&'static str> {
    match step {
        WorkloadStep::Init(args) if args.target.name == tpcc::NAME => None,
        WorkloadStep::Init(args) => {
            (args.warehouses.is_some() || args.by_region || args.families || args.small)
                .then_some("--warehouses, --by-region, --families and --small are flags of tpcc")
        }
        WorkloadStep::Run(args) if args.target.name == tpcc::NAME => {
            args.history.as_ref().map(|_| "tpcc records no history")
        }
        WorkloadStep::Run(args) => {
            (args.think || args.no_check).then_some("--think and --no-check are flags of tpcc")
        }
    }
}

async fn init(args: &WorkloadInit) -> Result<(), WorkloadError> {
    let places = places(&args.target.url);
    match meridian_workload::by_name(&args.target.name) {
        Some(workload) => meridian_workload::setup(workload.as_ref(), &places).await,
        None => {
            let warehouses = args.warehouses.unwrap_or(1);
            let scale = if args.small { Scale::small(warehouses) } else { Scale::standard(warehouses) };
            let layout = match (args.by_region, args.families) {
                (true, _) => Layout::ByRegion,
                (_, true) => Layout::Families,
                _ => Layout::Plain,
            };
            tpcc::load(scale, layout, &places).await
        }
    }
}

async fn run(workload: Box<dyn Workload>, args: &WorkloadRun) -> Result<bool, WorkloadError> {
    let file = args
        .history
        .as_ref()
        .map(File::create)
        .transpose()
        .map_err(|error| WorkloadError::History { error })?;
    let recorder = file.map(|file| Recorder::new(Box::new(BufWriter::new(file))));
    let running = meridian_workload::start(workload, options(args), recorder);
    print_progress(args.duration, |before| running.progress(before)).await;
    let summary = running.finish().await?;
    println!("\n{summary}");
    Ok(summary.violations.is_empty())
}

async fn run_tpcc(args: &WorkloadRun) -> Result<bool, WorkloadError> {
    let running = tpcc::start(options(args), if args.think { Pace::Human } else { Pace::Flat }).await?;
    print_progress(args.duration, |before| running.progress(before)).await;
    println!("\n{}", running.finish().await);
    if args.no_check {
        return Ok(true);
    }
    let violations = tpcc::check(&places(&args.target.url)).await?;
    for violation in &violations {
        println!("VIOLATION: {violation}");
    }
    if violations.is_empty() {
        println!("all consistency conditions hold");
    }
    Ok(violations.is_empty())
}

fn options(args: &WorkloadRun) -> Options {
    let WorkloadRun { clients, seed, limit, isolation, .. } = *args;
    Options { places: places(&args.target.url), clients, seed, limit, isolation }
}

/// Prints a line each second, until the duration has passed or Ctrl-C ends the run early.
async fn print_progress(duration: Duration, line: impl Fn(&mut Counts) -> String) {
    let began = Instant::now();
    let mut before = Counts::default();
    let mut interrupt = pin!(ctrl_c());
    while let Some(left) = duration.checked_sub(began.elapsed()) {
        tokio::select! {
            () = tokio::time::sleep(left.min(Duration::from_secs(1))) => println!("{}", line(&mut before)),
            _ = &mut interrupt => break,
        }
    }
    // The signal's default action does not come back, and the final checks can take minutes.
    tokio::spawn(async {
        if ctrl_c().await.is_ok() {
            std::process::exit(INTERRUPTED);
        }
    });
}
