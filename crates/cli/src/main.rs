//! The `meridian` binary: command line, configuration file, logging. Everything else is in `meridian-server`.

mod args;
mod audit_file;
mod config;
mod damage;
#[cfg(test)]
mod deployed;
mod layout;
mod log_line;
mod log_queue;
mod logging;
mod pages;
mod proof;
mod sim;
mod variants;
mod workload;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use meridian_server::{Priority, Runtimes, ServerError};
use meridian_types::cores;
use tokio::runtime::Builder;

use crate::args::{Cli, ClockCommand, Command, DemoCommand, NodeCommand, UpgradeCommand};

#[global_allocator]
static ALLOCATOR: meridian_kernel::CountingAllocator = meridian_kernel::CountingAllocator;

/// Stack of a thread that serves SQL. Plans are run and dropped by recursion, and the planner's limits of nesting and of
/// chains are set so that the deepest plan it lets through needs less than half of this. Memory is taken when it is used.
const SQL_STACK: usize = 128 << 20;

/// Replication recurses into nothing that a client has sent.
const REPLICATION_STACK: usize = 2 << 20;

/// How long tasks may take to end at the exit.
const EXIT_WITHIN: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let (args, warnings) = match config::expand(std::env::args_os().collect()) {
        Ok(expanded) => expanded,
        Err(error) => return fail(&error.to_string()),
    };
    let cli = Cli::parse_from(args);
    let named = cli.cores.and_then(|cores| std::num::NonZeroUsize::new(cores.into()));
    if let Some(cores) = named.or_else(meridian_kernel::cores_of_quota) {
        meridian_types::set_cores(cores);
    }
    let _log = match logging::start(&cli) {
        Ok(log) => log,
        Err(error) => return fail(&format!("cannot start the log: {error}")),
    };
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    if let Err(error) = variants::install(&cli) {
        return fail(&error);
    }
    if let Some(megabytes) = cli.memory_mb {
        meridian_server::limit_memory((megabytes as usize) << 20);
    }
    meridian_server::choose_page_size();
    let serves = match &cli.command {
        Command::Demo(args) => args.command.is_none(),
        Command::Start(_) | Command::TimeMaster(_) => true,
        _ => false,
    };
    if !serves {
        meridian_kernel::end_with_the_reader();
    }
    let command = match cli.command {
        // It has one thread and its own time.
        Command::Sim(args) => return sim::sim(&args.into()),
        Command::Completion(args) => return pages::completion(args.shell),
        Command::Man(args) => return pages::manual(args.folder.as_deref()),
        Command::Cert(args) => {
            let written =
                args.run().map(|paths| paths.iter().for_each(|path| println!("{}", path.display())));
            return written.map_or_else(|error| fail(&error.to_string()), |()| ExitCode::SUCCESS);
        }
        command => command,
    };
    let started = (
        threads("meridian", main_workers(), SQL_STACK).build(),
        threads("replication", 1, REPLICATION_STACK).build(),
        threads("beats", 1, REPLICATION_STACK).build(),
        // Expressions of a schema change are as deep as those of any statement.
        threads("jobs", job_workers(), SQL_STACK).on_thread_start(meridian_server::give_way).build(),
        long_statements(),
    );
    let (main, replication, beats, jobs, long) = match started {
        (Ok(main), Ok(replication), Ok(beats), Ok(jobs), Ok(long)) => (main, replication, beats, jobs, long),
        (Err(error), ..)
        | (_, Err(error), ..)
        | (_, _, Err(error), ..)
        | (.., Err(error), _)
        | (.., Err(error)) => {
            return fail(&format!("cannot start threads: {error}"));
        }
    };
    let serves_sql = matches!(command, Command::Demo(_) | Command::Start(_));
    let loops = match meridian_loops::start(if serves_sql { cores() } else { 0 }, SQL_STACK) {
        Ok(loops) => loops,
        Err(error) => return fail(&format!("cannot start threads: {error}")),
    };
    let runtimes = Runtimes {
        replication: replication.handle().clone(),
        beats: beats.handle().clone(),
        jobs: jobs.handle().clone(),
        long_statements: long.each_ref().map(|runtime| runtime.handle().clone()),
    };
    let result = match command {
        Command::Check(args) => return proof::check(&args),
        Command::Workload(args) => return main.block_on(workload::workload(args.step)),
        Command::Upgrade(UpgradeCommand::Damage(args)) => return main.block_on(damage::find(args.url)),
        Command::Import(args) => {
            let (ends, step) = args.step();
            let done = main.block_on(meridian_import::run(ends, step));
            return done.map_or_else(|error| fail(&error.to_string()), |()| ExitCode::SUCCESS);
        }
        command => main.block_on(run(command, &runtimes)),
    };
    // Connections of clients that never leave must not hold up the exit.
    let deadline = Instant::now() + EXIT_WITHIN;
    for runtime in loops {
        runtime.shutdown_timeout(deadline.saturating_duration_since(Instant::now()));
    }
    main.shutdown_timeout(EXIT_WITHIN);
    long.into_iter().for_each(|runtime| runtime.shutdown_timeout(EXIT_WITHIN));
    jobs.shutdown_timeout(EXIT_WITHIN);
    replication.shutdown_timeout(EXIT_WITHIN);
    beats.shutdown_timeout(EXIT_WITHIN);
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error.to_string()),
    }
}

/// Threads for the command itself and for a node's background tasks. Connections run on the loops.
fn main_workers() -> usize {
    (cores() / 2).max(1)
}

/// Threads for index builds, backups and restores. A job needs two: one reads rows while the other encodes them.
fn job_workers() -> usize {
    (cores() / 2).max(2)
}

/// The threads of long statements, for each priority.
fn long_statements() -> std::io::Result<[tokio::runtime::Runtime; 3]> {
    let build = |name: &str, priority: Priority| {
        threads(name, cores(), SQL_STACK)
            .on_thread_start(move || meridian_server::give_way_as(priority))
            .build()
    };
    Ok([
        build("long-low", Priority::Low)?,
        build("long", Priority::Normal)?,
        build("long-high", Priority::High)?,
    ])
}

fn threads(name: &str, workers: usize, stack: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(workers).thread_stack_size(stack).enable_all().thread_name(name);
    builder
}

async fn run(command: Command, runtimes: &Runtimes) -> Result<(), ServerError> {
    match command {
        Command::Demo(args) => match args.command {
            None => meridian_server::demo(args.into(), runtimes).await,
            Some(DemoCommand::Cut { region }) => meridian_server::demo_cut(args.http_port, region).await,
            Some(DemoCommand::Heal) => meridian_server::demo_heal(args.http_port).await,
        },
        Command::Start(args) => meridian_server::start(args.try_into()?, runtimes).await,
        Command::Init(args) => match args.standby.pairing() {
            Some(pairing) => meridian_server::init_standby(&args.host.into(), pairing).await,
            None => {
                meridian_server::init(&args.host.into(), args.isolation, args.postgres_version.as_deref())
                    .await
            }
        },
        Command::Standby(args) => {
            let (target, command) = args.command();
            meridian_server::standby(&target, command).await
        }
        Command::TimeMaster(args) => meridian_server::time_master(args.into()).await,
        Command::Upgrade(UpgradeCommand::Check(args)) => meridian_server::upgrade_check(&args.into()).await,
        Command::Node(NodeCommand::List(args)) => meridian_server::node_list(&args.into()).await,
        Command::Node(NodeCommand::Drain(args)) => {
            let options = meridian_server::DrainOptions {
                wait: args.wait,
                sessions: args.sessions,
                is_forced: args.force,
            };
            meridian_server::node_drain(&args.target.into(), options).await
        }
        Command::Node(NodeCommand::Decommission(args)) => {
            meridian_server::node_decommission(&args.target.into(), args.node, args.yes).await
        }
        Command::Node(NodeCommand::Recover(args)) => {
            meridian_server::node_recover(&args.target.into(), &args.lost, args.yes, args.give_up).await
        }
        Command::Clock(ClockCommand::Accept(args)) => {
            meridian_server::clock_accept(&args.target.into(), args.yes).await
        }
        Command::Clock(ClockCommand::Source(args)) => {
            meridian_server::clock_source(&args.target.into(), args.source.map(|source| source == "utc"))
                .await
        }
        Command::Debug(command) => command.run().await,
        Command::Key(command) => command.run().await,
        Command::Salvage(args) if args.tentative_writes => {
            meridian_server::print_tentative_writes(&args.data, &args.keys.into()).await
        }
        Command::Salvage(args) => match args.odd_rows {
            Some(action) => {
                meridian_server::salvage_odd_rows(&args.data, &args.keys.into(), action.into(), args.yes)
                    .await
            }
            None => meridian_server::salvage(&args.data, &args.keys.into(), args.yes).await,
        },
        Command::Clock(ClockCommand::ShiftBack(args)) => {
            meridian_server::clock_shift_back(&args.target.into(), args.yes).await
        }
        Command::Status(args) => meridian_server::status(&args.target.into(), args.json).await,
        Command::Sim(_) | Command::Completion(_) | Command::Man(_) | Command::Cert(_) => {
            unreachable!("they need no runtime, and were run without")
        }
        Command::Check(_)
        | Command::Workload(_)
        | Command::Import(_)
        | Command::Upgrade(UpgradeCommand::Damage(_)) => {
            unreachable!("they end with a status of their own")
        }
        Command::Version => {
            println!("meridian {} ({})", env!("CARGO_PKG_VERSION"), layout::of_this_program());
            Ok(())
        }
    }
}

fn fail(message: &str) -> ExitCode {
    eprintln!("meridian: {message}");
    ExitCode::from(1)
}
