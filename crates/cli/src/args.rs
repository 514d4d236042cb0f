//! The command line. Every flag may also come from a `MERIDIAN_*` variable or from the configuration file.

mod addresses;
mod cert;
mod damage;
mod debug;
mod import;
mod key;
mod standby;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{Args, Parser, Subcommand};
use meridian_history::Isolation;
use meridian_server::{
    ClockSource, Collector, DEFAULT_CHRONYD, DemoOptions, Latency, MachineClock, MasterOptions,
    MasterReference, Network, ServerError, StartOptions, Target,
};
use meridian_sim::cluster::Faults;
use meridian_workload::tpcc;

use crate::sim::SimOptions;
use addresses::{Ports, node_address};
use cert::CertArgs;
use damage::DamageArgs;
use debug::DebugCommand;
use import::ImportArgs;
use key::{KeyArgs, KeyCommand};
use standby::{PairingArgs, StandbyArgs};

/// A globally distributed SQL database that speaks the Postgres protocol.
#[derive(Parser, Debug)]
#[command(name = "meridian", version, args_override_self = true)]
pub(crate) struct Cli {
    /// Log filter, as in `info` or `meridian_node=debug,warn`.
    #[arg(long, env = "MERIDIAN_LOG", default_value = "warn", global = true)]
    pub(crate) log: String,

    /// Log format.
    #[arg(long, env = "MERIDIAN_LOG_FORMAT", default_value = "text", global = true, value_parser = ["text", "json"])]
    pub(crate) log_format: String,

    /// Megabytes of memory that the process keeps within. The default is that of its machine or control group.
    #[arg(long, env = "MERIDIAN_MEMORY_MB", global = true, value_parser = clap::value_parser!(u32).range(256..))]
    pub(crate) memory_mb: Option<u32>,

    /// The cores by which the process sizes its threads. The default is those of its machine or control group.
    #[arg(long, env = "MERIDIAN_CORES", global = true, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) cores: Option<u16>,

    /// For tests: the variants under which the process runs, such as `small,checked`. A release refuses them.
    #[arg(long, env = "MERIDIAN_VARIANTS", global = true, hide = true)]
    pub(crate) variants: Option<meridian_tuning::Choice>,

    /// For tests: a file to which the process appends the thresholds that it crosses. A release refuses it.
    #[arg(long, env = "MERIDIAN_CROSSINGS", global = true, hide = true)]
    pub(crate) crossings: Option<std::path::PathBuf>,

    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a whole cluster with its time masters in this process.
    Demo(DemoArgs),
    /// Run one node.
    Start(StartArgs),
    /// Initialise a new cluster, once.
    Init(InitArgs),
    /// Run a time master.
    TimeMaster(TimeMasterArgs),
    /// Show nodes, shards, leaders and clocks.
    Status(StatusArgs),
    /// Look after the members of a cluster.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Decide about a time that the nodes doubt.
    #[command(subcommand)]
    Clock(ClockCommand),
    /// Make, renew and revoke the certificates of a cluster.
    Cert(CertArgs),
    /// Make master keys, and rotate the keys of data at rest.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Let a stopped node go on with damaged data that has no sound copy. Says what is lost, and asks.
    Salvage(SalvageArgs),
    /// Look after a standby cluster at a second site.
    #[command(subcommand)]
    Standby(StandbyArgs),
    /// Renew the nodes of a cluster one after the other.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Move a PostgreSQL database into a cluster, and compare the two.
    #[command(subcommand)]
    Import(ImportArgs),
    /// Prepare a bug report.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Simulate whole clusters under faults on virtual time, and check them.
    Sim(SimArgs),
    /// Check a recorded history for strict serializability, or a weaker isolation level: status 0 when valid, 1 when not, 2 when it can't be read.
    Check(CheckArgs),
    /// Prepare or run a workload that checks what it sees, against any addresses.
    Workload(WorkloadArgs),
    /// Print what completes commands and flags in a shell.
    Completion(CompletionArgs),
    /// Print the manual page.
    Man(ManArgs),
    /// Print the version, and whether the code is laid out for speed.
    Version,
}

#[derive(Args, Debug)]
pub(crate) struct CompletionArgs {
    /// Which shell.
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Args, Debug)]
pub(crate) struct ManArgs {
    /// Write the pages of all commands into this directory instead.
    pub(crate) folder: Option<PathBuf>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum DemoCommand {
    /// Cut a region of the running demo off from the others.
    Cut {
        /// The region, as in `europe-west`.
        region: String,
    },
    /// Connect all regions of the running demo again.
    Heal,
}

#[derive(Args, Debug)]
pub(crate) struct DemoArgs {
    #[command(subcommand)]
    pub(crate) command: Option<DemoCommand>,
    /// How many nodes.
    #[arg(long, env = "MERIDIAN_NODES", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Also run a standby cluster of as many nodes, and a view service, on the following ports.
    #[arg(long, env = "MERIDIAN_STANDBY")]
    standby: bool,
    /// The isolation level of clients that name none: `serializable` in a new cluster, `repeatable-read`, or
    /// `read-committed` as in PostgreSQL.
    #[arg(long, env = "MERIDIAN_ISOLATION", value_name = "LEVEL", value_parser = isolation_level)]
    isolation: Option<&'static str>,
    /// The release of PostgreSQL that databases report and behave as, unless they name one: 15 in a new cluster, or 18.
    #[arg(long, env = "MERIDIAN_POSTGRES_VERSION", value_name = "VERSION", value_parser = ["15", "18"])]
    postgres_version: Option<String>,
    /// The nodes' regions, dealt out in turn.
    #[arg(long, env = "MERIDIAN_REGIONS", value_delimiter = ',')]
    regions: Vec<String>,
    /// Round trips between regions: `none`, `world`, or a TOML file.
    #[arg(long, env = "MERIDIAN_LATENCY", default_value = "none")]
    latency: Latency,
    /// Keep the data here, and find it again at the next start; a temporary directory otherwise.
    #[arg(long, env = "MERIDIAN_DATA")]
    data: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyArgs,
    /// Say that this machine's time is right, so that expiry and garbage collection catch up with a pause at once.
    #[arg(long)]
    accept_clock: bool,
    /// Bring the data back from the future, after this machine's time was ahead. Gives up the past.
    #[arg(long, requires = "data")]
    shift_back: bool,
    /// SQL port of the first node.
    #[arg(long, env = "MERIDIAN_PG_PORT", default_value_t = 15432)]
    pg_port: u16,
    /// HTTP port of the first node.
    #[arg(long, env = "MERIDIAN_HTTP_PORT", default_value_t = 18080, global = true)]
    pub(crate) http_port: u16,
    /// Into how many shards a new table is split.
    #[arg(long, env = "MERIDIAN_SHARDS_PER_TABLE", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    shards_per_table: u16,
    /// The threads of a node that replicate its shards: 1, 2, 4, 8 or 16. The default is half of the cores.
    #[arg(long, env = "MERIDIAN_TURNS", value_parser = turns)]
    turns: Option<usize>,
    /// An OpenTelemetry collector, as in http://localhost:4318, for the spans of statements with a `traceparent` comment.
    #[arg(long, env = "MERIDIAN_OTLP")]
    otlp: Option<Collector>,
}

#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    pub(crate) host: HostArgs,
    /// The isolation level of clients that name none: `serializable` in a new cluster, `repeatable-read`, or
    /// `read-committed` as in PostgreSQL.
    #[arg(long, env = "MERIDIAN_ISOLATION", value_name = "LEVEL", value_parser = isolation_level)]
    pub(crate) isolation: Option<&'static str>,
    /// The release of PostgreSQL that databases report and behave as, unless they name one: 15 in a new cluster, or 18.
    #[arg(long, env = "MERIDIAN_POSTGRES_VERSION", value_name = "VERSION", value_parser = ["15", "18"])]
    pub(crate) postgres_version: Option<String>,
    #[command(flatten)]
    pub(crate) standby: PairingArgs,
}

fn isolation_level(name: &str) -> Result<&'static str, &'static str> {
    let name = name.to_ascii_lowercase().replace(['-', '_'], " ");
    let level =
        ["serializable", "repeatable read", "read committed"].into_iter().find(|level| *level == name);
    level.ok_or("use serializable, repeatable-read or read-committed")
}

fn machine_name(name: &str) -> Result<String, &'static str> {
    if name.is_empty() || name.contains(':') {
        Err("a machine has a name, without a colon")
    } else {
        Ok(name.to_owned())
    }
}

impl From<DemoArgs> for DemoOptions {
    fn from(args: DemoArgs) -> Self {
        DemoOptions {
            nodes: usize::from(args.nodes),
            standby: args.standby,
            isolation: args.isolation,
            postgres_version: args.postgres_version,
            regions: args.regions,
            latency: args.latency,
            accepts_clock: args.accept_clock,
            shifts_back: args.shift_back,
            data: args.data,
            keys: args.keys.into(),
            pg_port: args.pg_port,
            http_port: args.http_port,
            shards_per_table: u32::from(args.shards_per_table),
            turns: args.turns,
            otlp: args.otlp,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct StartArgs {
    /// Where this node keeps its data.
    #[arg(long, env = "MERIDIAN_DATA")]
    data: PathBuf,
    #[command(flatten)]
    keys: KeyArgs,
    /// Address for the other nodes. The default is 0.0.0.0:17000 with `--certs`, and else 127.0.0.1:17000.
    #[arg(long, env = "MERIDIAN_LISTEN")]
    listen: Option<SocketAddr>,
    /// Address for SQL clients. The default is port 5432: at the address of `--listen` with `--certs`, and else at 127.0.0.1.
    #[arg(long, env = "MERIDIAN_PG")]
    pg: Option<SocketAddr>,
    /// Addresses or ranges of balancers that name their SQL clients by the PROXY protocol. They must do so.
    #[arg(long, env = "MERIDIAN_PROXY_FROM", value_name = "RANGE", value_delimiter = ',')]
    proxy_from: Vec<Network>,
    /// Address for the console, metrics and health. The default is port 8080: at the address of `--listen` with
    /// `--http-login`, and else at 127.0.0.1.
    #[arg(long, env = "MERIDIAN_HTTP")]
    http: Option<SocketAddr>,
    /// Addresses of the nodes of the cluster; for a new one, of all that shall form it. The default port is 17000.
    #[arg(long, env = "MERIDIAN_JOIN", value_delimiter = ',', required = true, value_parser = node_address)]
    join: Vec<String>,
    /// The address that other nodes use for this one. Where it is not given, it is the one of `--join` that leads here, or
    /// else `--listen`.
    #[arg(long, env = "MERIDIAN_ADVERTISE", value_parser = node_address)]
    advertise: Option<String>,
    /// This node's region.
    #[arg(long, env = "MERIDIAN_REGION", default_value = "default")]
    region: String,
    /// This node's zone.
    #[arg(long, env = "MERIDIAN_ZONE", default_value = "default")]
    zone: String,
    /// The machine that this node runs on, where the host name does not tell, as in a container. Voters keep apart by machines.
    #[arg(long, env = "MERIDIAN_MACHINE", value_parser = machine_name)]
    machine: Option<String>,
    /// Addresses of the time masters; those that begin with https:// are asked over TLS.
    #[arg(long, env = "MERIDIAN_TIME_MASTERS", value_delimiter = ',', conflicts_with = "clock")]
    time_masters: Vec<String>,
    /// `system` takes this machine's own clock, as far as its error is known; `inherited` only in a cluster that is on UTC.
    /// Without this flag and time masters, the cluster keeps its own time.
    #[arg(long, env = "MERIDIAN_CLOCK", value_parser = ["system", "inherited"])]
    clock: Option<String>,
    /// With `--clock system`: what the clock's error never exceeds. Needed where the daemon that keeps it tells none.
    #[arg(long, env = "MERIDIAN_CLOCK_ERROR", value_parser = parse_span)]
    clock_error: Option<Duration>,
    /// With `--clock system`: where chronyd is asked how far off the clock is.
    #[arg(long, env = "MERIDIAN_CHRONYD", default_value_t = DEFAULT_CHRONYD)]
    chronyd: SocketAddr,
    /// Follow a jump of the time source by more than 10 s without waiting for `meridian clock accept`.
    #[arg(long, env = "MERIDIAN_FOLLOW_CLOCK_JUMPS")]
    follow_clock_jumps: bool,
    /// Directory of ca.crt, node.crt and node.key: everything is encrypted, and clients need a certificate or a password.
    #[arg(long, env = "MERIDIAN_CERTS")]
    certs: Option<PathBuf>,
    /// No TLS, any password.
    #[arg(long, env = "MERIDIAN_INSECURE")]
    insecure: bool,
    /// With `--certs`: SQL clients without TLS may log in by a role's password. Their statements travel in clear text.
    #[arg(long, env = "MERIDIAN_ALLOW_UNENCRYPTED")]
    allow_unencrypted: bool,
    /// A file of rules, as in PostgreSQL's pg_hba.conf, for which users may connect from where, and how they show who they
    /// are. It is read again when it changes, and at SIGHUP.
    #[arg(long, env = "MERIDIAN_HBA")]
    hba: Option<PathBuf>,
    /// A file of maps, as in PostgreSQL's pg_ident.conf, from the names in certificates and tokens to roles.
    #[arg(long, env = "MERIDIAN_IDENT", requires = "hba")]
    ident: Option<PathBuf>,
    /// Append the audit log to this file instead of standard error. A file that is moved away is begun anew.
    #[arg(long, env = "MERIDIAN_AUDIT_FILE", value_name = "FILE")]
    pub(crate) audit_file: Option<PathBuf>,
    /// With `--certs`: HTTP tells of nodes and shards only to SQL users who log in. Health and metrics stay open.
    #[arg(long, env = "MERIDIAN_HTTP_LOGIN")]
    http_login: bool,
    /// Into how many shards a new table is split.
    #[arg(long, env = "MERIDIAN_SHARDS_PER_TABLE", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    shards_per_table: u16,
    /// The threads of a node that replicate its shards: 1, 2, 4, 8 or 16. The default is half of the cores.
    #[arg(long, env = "MERIDIAN_TURNS", value_parser = turns)]
    turns: Option<usize>,
    /// An OpenTelemetry collector, as in http://localhost:4318, for the spans of statements with a `traceparent` comment.
    #[arg(long, env = "MERIDIAN_OTLP")]
    otlp: Option<Collector>,
    /// Begin each stop as `node drain --sessions TIME` does. With 0s, or without the flag, a stop takes at most 15 s.
    #[arg(long, env = "MERIDIAN_DRAIN_ON_STOP", value_name = "TIME", value_parser = parse_span)]
    drain_on_stop: Option<Duration>,
    /// A TOML file with any of these flags as keys. Flags and variables win over it.
    #[arg(long, env = "MERIDIAN_CONFIG")]
    config: Option<PathBuf>,
}

impl TryFrom<StartArgs> for StartOptions {
    type Error = ServerError;

    fn try_from(args: StartArgs) -> Result<Self, ServerError> {
        if args.certs.is_none() && !args.insecure {
            let detail = "a node needs --certs DIR, or --insecure on a trusted network";
            return Err(ServerError::Usage { detail: detail.into() });
        }
        // To clap, a switch whose variable says `false` is present, and would conflict.
        if args.insecure && (args.certs.is_some() || args.allow_unencrypted) {
            let detail = "--insecure cannot be used with --certs or --allow-unencrypted";
            return Err(ServerError::Usage { detail: detail.into() });
        }
        if args.clock.is_none() && args.clock_error.is_some() {
            let detail = "--clock-error is about this machine's clock: it needs --clock system";
            return Err(ServerError::Usage { detail: detail.into() });
        }
        let machine = MachineClock { chronyd: args.chronyd, error: args.clock_error };
        let clock = match (args.clock.as_deref(), args.time_masters) {
            (Some("inherited"), _) => ClockSource::Inherited(machine),
            (Some(_), _) => ClockSource::System(machine),
            (None, masters) if masters.is_empty() => ClockSource::Cluster,
            (None, masters) => ClockSource::Masters(masters),
        };
        let ports = Ports { listen: args.listen, pg: args.pg, http: args.http };
        let [listen, pg, http] = ports.complete(args.certs.is_some(), args.http_login);
        Ok(StartOptions {
            data: args.data,
            keys: args.keys.into(),
            advertise: args.advertise,
            listen,
            pg,
            proxies: args.proxy_from,
            http,
            join: args.join,
            region: or_default(args.region),
            zone: or_default(args.zone),
            machine: args.machine,
            clock,
            follows_clock_jumps: args.follow_clock_jumps,
            certs: args.certs,
            hba: args.hba,
            ident: args.ident,
            http_login: args.http_login,
            allows_unencrypted: args.allow_unencrypted,
            shards_per_table: u32::from(args.shards_per_table),
            turns: args.turns,
            drain_on_stop: args.drain_on_stop,
            otlp: args.otlp,
        })
    }
}

fn turns(text: &str) -> Result<usize, String> {
    let is_possible = |turns: &usize| turns.is_power_of_two() && *turns <= meridian_server::TURNS_MAX;
    text.parse()
        .ok()
        .filter(is_possible)
        .ok_or_else(|| "the number of replication threads is 1, 2, 4, 8 or 16".to_owned())
}

/// Where the name of a place comes from a variable that is empty, there is none.
fn or_default(place: String) -> String {
    if place.is_empty() { "default".to_owned() } else { place }
}

#[derive(Args, Debug)]
pub(crate) struct HostArgs {
    /// A node's address (`--listen`). The default port is 17000.
    #[arg(long, env = "MERIDIAN_HOST", value_parser = node_address)]
    host: String,
    /// Directory of ca.crt and the operator's client.root.crt and client.root.key (or the node's own), for a cluster with
    /// certificates.
    #[arg(long, env = "MERIDIAN_CERTS")]
    certs: Option<PathBuf>,
}

impl From<HostArgs> for Target {
    fn from(args: HostArgs) -> Self {
        Target::new(args.host, args.certs)
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum UpgradeCommand {
    /// Say whether the next node may be renewed with this binary, and what keeps the cluster's version from rising.
    Check(HostArgs),
    /// Find what releases up to 0.5 have damaged, and print a script that mends it: status 1 with findings, 2 if a part could not be checked. Changes nothing.
    Damage(DamageArgs),
}

#[derive(Subcommand, Debug)]
pub(crate) enum ClockCommand {
    /// Say that the time sources are right, so that the nodes follow a jump. Shows their times, and asks.
    Accept(ClockArgs),
    /// Bring back a cluster that has committed in the future, once its time sources are right. Gives up the past, and asks.
    ShiftBack(ClockArgs),
    /// Show the cluster's source of time, or change it while the cluster serves.
    Source(ClockSourceArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ClockSourceArgs {
    /// `cluster` for a time that the nodes keep themselves, or `utc` for each node's --time-masters or --clock.
    #[arg(value_parser = ["cluster", "utc"])]
    pub(crate) source: Option<String>,
    #[command(flatten)]
    pub(crate) target: HostArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ClockArgs {
    #[command(flatten)]
    pub(crate) target: HostArgs,
    /// Do not ask.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Subcommand, Debug)]
pub(crate) enum NodeCommand {
    /// List the nodes.
    List(HostArgs),
    /// Prepare the node at --host for its stop: fail /readyz, hand its shards over, and wait for its open transactions.
    Drain(DrainArgs),
    /// Move every replica away from a node, which may be dead, and take it out of the cluster for good.
    Decommission(DecommissionArgs),
    /// Bring back the shards that have lost a majority of their voters for good. Says what may be lost, and asks.
    Recover(RecoverArgs),
}

#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    pub(crate) target: HostArgs,
    /// How long open transactions may take. The command then fails, and lists them.
    #[arg(long, value_name = "TIME", default_value = "45s", value_parser = parse_span)]
    pub(crate) wait: Duration,
    /// First give pools this time to leave. Then refuse logins, and close each session between two transactions.
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    pub(crate) sessions: Option<Duration>,
    /// Drain even if a shard has no quorum without this node.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct SalvageArgs {
    /// The node's data directory.
    #[arg(long)]
    pub(crate) data: PathBuf,
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
    /// Only print the node's tentative writes of available tables, as JSON.
    #[arg(long)]
    pub(crate) tentative_writes: bool,
    /// Only deal with the rows of replicas that a scrub has found odd: print them as JSON, delete them, or serve them again.
    #[arg(long, value_name = "ACTION", conflicts_with = "tentative_writes")]
    pub(crate) odd_rows: Option<OddRowsAction>,
    /// Do not ask.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(crate) enum OddRowsAction {
    Print,
    Drop,
    Trust,
}

impl From<OddRowsAction> for meridian_server::OddRows {
    fn from(action: OddRowsAction) -> Self {
        match action {
            OddRowsAction::Print => Self::Print,
            OddRowsAction::Drop => Self::Drop,
            OddRowsAction::Trust => Self::Trust,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    pub(crate) target: HostArgs,
    /// The nodes that will never come back.
    #[arg(long, required = true, value_delimiter = ',')]
    pub(crate) lost: Vec<u32>,
    /// Also give up the rows that only these nodes had, such as those of a whole region.
    #[arg(long)]
    pub(crate) give_up: bool,
    /// Do not ask.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct DecommissionArgs {
    #[command(flatten)]
    pub(crate) target: HostArgs,
    /// Which node; the one at --host where it is not said.
    // A request names the node at the host by 0.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) node: Option<u32>,
    /// Do not ask, even if the node is away and may have tentative writes.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) target: HostArgs,
    /// For machines.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct TimeMasterArgs {
    /// The address to serve on.
    #[arg(long, env = "MERIDIAN_LISTEN")]
    listen: SocketAddr,
    /// The least error bound that the master advertises (100us where it is not said); also what the error of this machine's
    /// clock never exceeds where the daemon that keeps it tells none.
    #[arg(long, env = "MERIDIAN_UNCERTAINTY", value_parser = parse_span)]
    uncertainty: Option<Duration>,
    /// `system` serves this machine's clock while its error is known; `unchecked` serves it as it is, for clusters on one
    /// machine, and is the default on loopback addresses.
    #[arg(long, env = "MERIDIAN_CLOCK", value_parser = ["system", "unchecked"])]
    clock: Option<String>,
    /// Where chronyd is asked how far off this machine's clock is.
    #[arg(long, env = "MERIDIAN_CHRONYD", default_value_t = DEFAULT_CHRONYD)]
    chronyd: SocketAddr,
    /// How far it is really off; beyond the bound it lies.
    #[arg(long, env = "MERIDIAN_OFFSET", default_value = "0s", value_parser = parse_signed_span, allow_hyphen_values = true)]
    offset: i64,
    /// How fast it drifts.
    #[arg(long, env = "MERIDIAN_DRIFT_PPM", default_value_t = 0, allow_hyphen_values = true)]
    drift_ppm: i64,
    /// Seed of its jitter.
    #[arg(long, env = "MERIDIAN_SEED", default_value_t = 0)]
    seed: u64,
    /// Directory of ca.crt, node.crt and node.key: answers over TLS only, to holders of a certificate.
    #[arg(long, env = "MERIDIAN_CERTS")]
    certs: Option<PathBuf>,
}

impl From<TimeMasterArgs> for MasterOptions {
    fn from(args: TimeMasterArgs) -> Self {
        // A master that is told to be wrong is there to be tried with.
        let is_for_trials = args.listen.ip().is_loopback() || args.offset != 0 || args.drift_ppm != 0;
        let reference = match args.clock.as_deref() {
            Some("unchecked") => MasterReference::Unchecked,
            None if is_for_trials => MasterReference::Unchecked,
            _ => MasterReference::Checked { chronyd: args.chronyd },
        };
        MasterOptions {
            reference,
            listen: args.listen,
            uncertainty: args.uncertainty,
            offset_ns: args.offset,
            drift_ppm: args.drift_ppm,
            seed: args.seed,
            certs: args.certs,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct SimArgs {
    /// The first seed; a fresh one otherwise. The same seed gives the same run.
    #[arg(long)]
    seed: Option<u64>,
    /// How many seeds, one after the other.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "for")]
    count: u64,
    /// As many seeds as begin within this time.
    #[arg(long, value_parser = parse_span)]
    r#for: Option<Duration>,
    /// The faults of a run end after so many steps of its scheduler.
    #[arg(long)]
    steps: Option<u64>,
    /// The faults of a run end after this much virtual time.
    #[arg(long, default_value = "30s", value_parser = parse_span)]
    time: Duration,
    /// Which faults may happen: `all`, `none`, or a list such as `crash,loss,clocks`.
    #[arg(long, default_value = "all")]
    faults: Faults,
    /// Write the trace of the (last) run here.
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Count the cost of a transaction in clusters of these sizes, without faults, as in `10,30,100,300`.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(3..=1_000))]
    #[arg(conflicts_with_all = ["count", "for", "steps", "time", "faults", "trace", "quiet"])]
    nodes: Vec<u32>,
    /// One line at the end instead of one for each seed.
    #[arg(long)]
    quiet: bool,
}

impl From<SimArgs> for SimOptions {
    fn from(args: SimArgs) -> Self {
        SimOptions {
            seed: args.seed,
            count: args.count,
            within: args.r#for,
            steps: args.steps,
            time: args.time,
            faults: args.faults,
            nodes: args.nodes,
            trace: args.trace,
            quiet: args.quiet,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    /// The history: EDN, one event a line, as `meridian workload run --history` and Jepsen write it.
    pub(crate) file: PathBuf,
    /// What its transactions asked for: read-committed, repeatable-read or serializable.
    #[arg(long, value_name = "LEVEL", default_value_t = Isolation::Serializable)]
    pub(crate) isolation: Isolation,
}

#[derive(Args, Debug)]
pub(crate) struct WorkloadArgs {
    #[command(subcommand)]
    pub(crate) step: WorkloadStep,
}

#[derive(Subcommand, Debug)]
pub(crate) enum WorkloadStep {
    /// Make the workload's tables anew.
    Init(WorkloadInit),
    /// Run the workload: status 1 when it saw what must not be.
    Run(WorkloadRun),
}

#[derive(Args, Debug)]
pub(crate) struct WorkloadTarget {
    /// Which workload.
    #[arg(value_parser = PossibleValuesParser::new(meridian_workload::NAMES.into_iter().chain([meridian_workload::POLLER, tpcc::NAME])))]
    pub(crate) name: String,
    /// Connection strings of the servers.
    #[arg(
        long,
        env = "MERIDIAN_URL",
        value_delimiter = ',',
        default_value = "postgresql://root@127.0.0.1:15432/defaultdb"
    )]
    pub(crate) url: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct WorkloadInit {
    #[command(flatten)]
    pub(crate) target: WorkloadTarget,
    /// For tpcc: how many warehouses, of about 500,000 rows each. The default is one.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..=1_000_000))]
    pub(crate) warehouses: Option<i32>,
    /// For tpcc: deal the warehouses out to the database's regions, and make the items a GLOBAL table.
    #[arg(long)]
    pub(crate) by_region: bool,
    /// For tpcc: store each warehouse's rows and indexes together, and make the items a GLOBAL table.
    #[arg(long, conflicts_with = "by_region")]
    pub(crate) families: bool,
    /// For tpcc: a thirtieth of the rows in each warehouse, for a quick trial.
    #[arg(long)]
    pub(crate) small: bool,
}

#[derive(Args, Debug)]
pub(crate) struct WorkloadRun {
    #[command(flatten)]
    pub(crate) target: WorkloadTarget,
    /// For how long.
    #[arg(long, default_value = "60s", value_parser = parse_span)]
    pub(crate) duration: Duration,
    /// How many clients.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub(crate) clients: u64,
    /// Seed of the mix of transactions.
    #[arg(long, default_value_t = 0)]
    pub(crate) seed: u64,
    /// Give a transaction up when it takes longer.
    #[arg(long, default_value = "20s", value_parser = parse_span)]
    pub(crate) limit: Duration,
    /// What the transactions ask for: read-committed, repeatable-read or serializable.
    #[arg(long, value_name = "LEVEL", default_value_t = Isolation::Serializable)]
    pub(crate) isolation: Isolation,
    /// Record the history here, for `meridian check` with the same isolation level.
    #[arg(long)]
    pub(crate) history: Option<PathBuf>,
    /// For tpcc: pause for keying and thinking, as people at terminals do.
    #[arg(long)]
    pub(crate) think: bool,
    /// For tpcc: do not check the consistency conditions afterwards.
    #[arg(long)]
    pub(crate) no_check: bool,
}

/// A span of time with its unit: `250us`, `1ms`, `3s`.
fn parse_span(text: &str) -> Result<Duration, String> {
    let split = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let scale = match unit {
        "ns" => 1.0,
        "us" => 1e3,
        "ms" => 1e6,
        "s" => 1e9,
        _ => return Err(format!("'{text}' needs a unit: ns, us, ms or s")),
    };
    let number: f64 = number.parse().map_err(|_| format!("'{text}' is not a span of time"))?;
    if !(0.0..=1e9).contains(&number) {
        return Err(format!("'{text}' is out of range"));
    }
    Ok(Duration::from_nanos((number * scale) as u64))
}

fn parse_signed_span(text: &str) -> Result<i64, String> {
    let (sign, rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text),
    };
    let span = parse_span(rest)?;
    Ok(sign * i64::try_from(span.as_nanos()).map_err(|_| format!("'{text}' is out of range"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_need_units() {
        assert_eq!(parse_span("1ms"), Ok(Duration::from_millis(1)));
        assert_eq!(parse_span("2.5us"), Ok(Duration::from_nanos(2500)));
        assert_eq!(parse_signed_span("-3s"), Ok(-3_000_000_000));
        assert!(parse_span("5").is_err());
        assert!(parse_span("x ms").is_err());
    }

    #[test]
    fn there_is_no_node_0_to_decommission() {
        let line = |node| ["meridian", "node", "decommission", "--host", "one", "--node", node];
        assert!(Cli::try_parse_from(line("0")).is_err());
        assert!(Cli::try_parse_from(line("1")).is_ok());
    }

    #[test]
    fn insecure_excludes_the_flags_of_tls() {
        let is_accepted = |flags: &str| {
            let line = format!("meridian start --data d --join one {flags}");
            let Command::Start(args) = Cli::try_parse_from(line.split(' ')).unwrap().command else {
                panic!("it is another command");
            };
            StartOptions::try_from(args).is_ok()
        };
        assert!(is_accepted("--insecure") && is_accepted("--certs c --allow-unencrypted"));
        assert!(!is_accepted("--insecure --certs c") && !is_accepted("--insecure --allow-unencrypted"));
    }

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }
}
