//! The command line of certificates.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use meridian_authority::{AUTHORITY_DAYS, Authority, AuthorityError, CERTIFICATE_DAYS, Holder};

#[derive(Args, Debug)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    command: CertCommand,
    /// The authority's directory. Keep it away from the nodes.
    #[arg(long, env = "MERIDIAN_CERTS", default_value = "certs", global = true)]
    certs: PathBuf,
    /// The validity. The default is 825 days, and ten years for an authority and its revocation list.
    #[arg(long, global = true, value_parser = clap::value_parser!(u32).range(0..=36_500))]
    days: Option<u32>,
}

#[derive(Subcommand, Debug)]
enum CertCommand {
    /// Make what a cluster still lacks: the authority, the operator's certificate, and a directory for each machine.
    Cluster {
        /// A machine's name or address, and after commas the others that are dialled for it.
        #[arg(required = true, value_name = "HOST")]
        machines: Vec<String>,
    },
    /// Make the authority: ca.crt and ca.key. Neither is ever replaced.
    Ca,
    /// Make node.crt and node.key.
    Node {
        /// The names and addresses that peers and clients dial.
        #[arg(required = true, value_name = "HOST", value_delimiter = ',')]
        hosts: Vec<String>,
    },
    /// Make client.USER.crt and client.USER.key.
    Client {
        /// A SQL user. The certificate of root is also the operator's.
        user: String,
    },
    /// Make standby.crt and standby.key, which nodes show to the other site and to the view service.
    Standby,
    /// Issue all certificates again that are not revoked, with the same names and new keys.
    Renew,
    /// Add certificates to the revocation list ca.crl, and renew that.
    Revoke {
        /// The certificates.
        files: Vec<PathBuf>,
    },
}

impl CertArgs {
    /// Returns the certificates or the list that it has written.
    pub(crate) fn run(self) -> Result<Vec<PathBuf>, AuthorityError> {
        let CertArgs { command, certs, days } = self;
        let (short, long) = (days.unwrap_or(CERTIFICATE_DAYS), days.unwrap_or(AUTHORITY_DAYS));
        let holder = match command {
            CertCommand::Cluster { machines } => {
                let names = |machine: &String| machine.split(',').map(str::to_owned).collect();
                return Authority::equip(&certs, &machines.iter().map(names).collect::<Vec<_>>(), short);
            }
            CertCommand::Ca => return Ok(vec![Authority::create(&certs, long)?.1]),
            CertCommand::Renew => return Authority::open(&certs)?.renew(short),
            CertCommand::Revoke { files } => {
                let authority = Authority::open(&certs)?;
                let list = authority.revoke(&files, long)?;
                if let Err(expired) = authority.check_expiry() {
                    eprintln!("meridian: {expired}");
                }
                // They are only named: nodes that still use one would be cut off.
                for path in authority.valid_predecessors(&files)? {
                    eprintln!(
                        "meridian: {} is of the same holder, and stays valid until you revoke it too",
                        path.display()
                    );
                }
                return Ok(vec![list]);
            }
            CertCommand::Node { hosts } => Holder::Node(hosts),
            CertCommand::Client { user } => Holder::Client(user),
            CertCommand::Standby => Holder::Standby,
        };
        Ok(vec![Authority::open(&certs)?.issue(&holder, short)?])
    }
}
