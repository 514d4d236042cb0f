//! Two sites and a view service as child processes. Each has its own time master.

use std::fs::OpenOptions;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_workload::{Place, Standing, places};

use crate::cluster::{connect, consecutive_ports, eventually, meridian_binary, new_folder};
use crate::network::Network;
use crate::processes::Processes;

/// The bound of every wait. It allows for an overloaded machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

const NAMES: [&str; 3] = ["east", "west", "views"];

/// The ports of a node. A site's time master has the fourth port of its first node.
#[derive(Clone, Copy)]
enum Port {
    Rpc,
    Sql,
    Http,
    Time,
}

/// The clusters of a test with a standby. Ends their processes when dropped.
pub struct Sites {
    children: Processes,
    /// The number of nodes at each site.
    nodes: usize,
    /// The first port of each node.
    ports: Vec<u16>,
    data: PathBuf,
    network: Option<Network>,
}

impl Sites {
    /// The first primary.
    pub const EAST: usize = 0;
    /// The first standby.
    pub const WEST: usize = 1;
    /// The view service.
    pub const VIEWS: usize = 2;

    /// Starts the first primary, on loopback. [`Sites::pair`] adds its standby.
    pub async fn start(name: &str, nodes: usize) -> Sites {
        Self::start_on(name, nodes, None).await
    }

    /// The same with each node in a network namespace, so that links can be cut. Reports a skip without that right.
    pub async fn start_apart(name: &str, nodes: usize) -> Option<Sites> {
        match Network::create(NAMES.len() * nodes) {
            Ok(network) => Some(Self::start_on(name, nodes, Some(network)).await),
            Err(error) => {
                crate::skip(&format!("no network namespaces can be made here (needs root): {error}"));
                None
            }
        }
    }

    async fn start_on(name: &str, nodes: usize, network: Option<Network>) -> Sites {
        let ports = (0..NAMES.len() * nodes).map(|_| consecutive_ports(4)[0]).collect();
        let children = Processes::new(NAMES.len() * (nodes + 1));
        let sites = Sites { children, nodes, ports, data: new_folder(name), network };
        sites.initialise(Self::EAST, &["init"]).await;
        sites
    }

    /// Lets the processes run for hours.
    pub fn without_limit(mut self) -> Sites {
        self.children.remove_limit();
        self
    }

    /// Starts the standby, and waits until it has its first copy.
    pub async fn pair(&self) {
        let east = self.hosts(Self::EAST);
        let init = ["init", "--standby-of", &east, "--name", "west", "--primary-name", "east"];
        self.initialise(Self::WEST, &init).await;
    }

    /// Starts the view service, and enrols the pair at its first primary.
    pub async fn add_arbiter(&self) {
        self.initialise(Self::VIEWS, &["init"]).await;
        self.insist(Self::EAST, &["standby", "arbiter", "--at", &self.hosts(Self::VIEWS)]).await;
    }

    async fn initialise(&self, site: usize, init: &[&str]) {
        self.restart(site);
        self.insist(site, init).await;
        for place in self.places(site) {
            eventually("a node serves SQL", PATIENCE, || async { Standing::at(&*place).await.is_some() })
                .await;
        }
    }

    fn address(&self, site: usize, node: usize, port: Port) -> String {
        let number = site * self.nodes + node;
        let ip = match (&self.network, port) {
            (None, _) => Ipv4Addr::LOCALHOST,
            (Some(network), Port::Time) => network.outside(),
            (Some(network), _) => network.node(number),
        };
        format!("{ip}:{}", self.ports[number] + port as u16)
    }

    /// The internal addresses of a site's nodes, with commas between them.
    pub fn hosts(&self, site: usize) -> String {
        (0..self.nodes).map(|node| self.address(site, node, Port::Rpc)).collect::<Vec<_>>().join(",")
    }

    /// The host and port at which a node serves SQL.
    pub fn sql_address(&self, site: usize, node: usize) -> String {
        self.address(site, node, Port::Sql)
    }

    /// The connection URL of a node.
    pub fn url(&self, site: usize, node: usize) -> String {
        format!("postgresql://root@{}/defaultdb?connect_timeout=5", self.sql_address(site, node))
    }

    pub(crate) fn places(&self, site: usize) -> Vec<Arc<dyn Place>> {
        places(&(0..self.nodes).map(|node| self.url(site, node)).collect::<Vec<_>>())
    }

    /// The role of a site's first node; `None` if it serves no SQL.
    pub async fn standing(&self, site: usize) -> Option<Standing> {
        Standing::at(&*self.places(site)[0]).await
    }

    /// The folder with all data and logs.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Runs `meridian WORDS --host` at a site's first node.
    ///
    /// # Errors
    /// All that a failed command has printed.
    pub async fn command(&self, site: usize, words: &[&str]) -> Result<String, String> {
        let mut command = Command::new(meridian_binary());
        command.args(words).args(["--host", &self.address(site, 0, Port::Rpc)]);
        let out = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
        let text = String::from_utf8_lossy(&out.stdout).into_owned();
        if out.status.success() {
            Ok(text)
        } else {
            Err(format!("{text}{}", String::from_utf8_lossy(&out.stderr)))
        }
    }

    /// Repeats a command until it succeeds, and returns its output.
    pub async fn insist(&self, site: usize, words: &[&str]) -> String {
        let began = Instant::now();
        loop {
            match self.command(site, words).await {
                Ok(output) => return output,
                Err(error) => assert!(began.elapsed() < PATIENCE, "{words:?} at {}: {error}", NAMES[site]),
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }

    /// Repeats a statement at a site until it succeeds.
    pub async fn execute(&self, site: usize, sql: &str) {
        eventually(sql, PATIENCE, || async {
            let Ok(client) = connect(&self.url(site, 0)).await else { return false };
            client.batch_execute(sql).await.is_ok()
        })
        .await;
    }

    /// Sends SIGKILL to a site's nodes and its time master.
    pub fn kill(&self, site: usize) {
        (0..=self.nodes).for_each(|process| self.children.kill(site * (self.nodes + 1) + process));
    }

    /// Starts the processes of a site that do not run.
    pub fn restart(&self, site: usize) {
        let master = self.address(site, 0, Port::Time);
        let mut command = Command::new(meridian_binary());
        command.args(["time-master", "--listen", &master, "--clock", "unchecked"]);
        self.spawn(site, self.nodes, command);
        for node in 0..self.nodes {
            let mut command = Command::new(meridian_binary());
            if let Some(network) = &self.network {
                command = Command::new("ip");
                command.args(["netns", "exec", &network.namespace(site * self.nodes + node)]);
                command.arg(meridian_binary());
            }
            command.args(["start", "--insecure", "--time-masters", &master, "--join", &self.hosts(site)]);
            command.arg("--data").arg(self.data.join(format!("{}-{node}", NAMES[site])));
            for (flag, port) in [("--listen", Port::Rpc), ("--pg", Port::Sql), ("--http", Port::Http)] {
                command.args([flag, &self.address(site, node, port)]);
            }
            self.spawn(site, node, command);
        }
    }

    fn spawn(&self, site: usize, process: usize, mut command: Command) {
        let path = self.data.join(format!("{}-{process}.log", NAMES[site]));
        let log = OpenOptions::new().create(true).append(true).open(path).unwrap();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.children.lock()[site * (self.nodes + 1) + process]
            .get_or_insert_with(|| command.spawn().unwrap());
    }

    /// Drops all packets between two sites. Clients still reach both.
    pub(crate) fn cut(&mut self, one: usize, other: usize) {
        let network = self.network.as_mut().expect("the sites were started apart");
        for here in one * self.nodes..(one + 1) * self.nodes {
            for there in other * self.nodes..(other + 1) * self.nodes {
                network.cut(here, there);
                network.cut(there, here);
            }
        }
    }

    /// Opens all links again.
    pub(crate) fn heal(&mut self) {
        if let Some(network) = &mut self.network {
            network.heal();
        }
    }
}

impl Drop for Sites {
    fn drop(&mut self) {
        self.children.kill_all();
        if std::thread::panicking() {
            eprintln!("logs and data of the failed test are in {}", self.data.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.data);
        }
    }
}
