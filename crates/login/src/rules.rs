//! The rules that are in force on a node.

use std::hash::{DefaultHasher, Hasher};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::boxed;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::client::Client;
use crate::examiner::Examiner;
use crate::file::{Lines, Listed, Place, RuleError, hash_contents};
use crate::guesses::Guesses;
use crate::ident::{self, ListedMapping, Mapping};
use crate::method::{ClientCertificate, Method, Reading, Service};
use crate::refusal::{Cause, Refusal};
use crate::rule::{ListedRule, Rule};

/// Where a node's rules come from.
#[derive(Clone, Debug)]
pub struct RuleFiles {
    /// In the form of `pg_hba.conf`.
    pub hba: PathBuf,
    /// In the form of `pg_ident.conf`.
    pub ident: Option<PathBuf>,
    /// The node encrypts. Without that it has only the methods `trust` and `reject`.
    pub has_certificates: bool,
    /// Calls of directories and checks of tokens run here, away from the loops that serve sessions.
    pub runtime: Handle,
}

/// The proof that a client has yet to give.
#[derive(Clone)]
pub enum Demand {
    /// None, since its certificate is one for the role.
    Certificate {
        /// `SYSTEM_USER`
        system_user: String,
    },
    /// The password of the role's verifier. A node without certificates gets no other demand, and waives this one.
    Password,
    /// A directory's password or a token, sent as a password in clear text.
    Secret(Examiner),
    /// A token, sent by SASL OAUTHBEARER.
    Bearer(Examiner),
}

impl Demand {
    /// The method, as `pg_hba.conf` spells it.
    pub fn method(&self) -> &'static str {
        match self {
            Demand::Certificate { .. } => "cert",
            Demand::Password => "scram-sha-256",
            Demand::Secret(examiner) | Demand::Bearer(examiner) => examiner.method(),
        }
    }
}

/// The answer to a password or a token.
#[derive(Debug)]
#[must_use]
pub struct Verdict {
    /// `SYSTEM_USER`, or the refusal.
    pub outcome: Result<String, Refusal>,
    /// The client must learn nothing of the outcome before this time.
    pub not_before: Instant,
}

/// The rules and maps of one reading of the files.
struct RuleSet {
    rules: Vec<Rule>,
    mappings: Arc<Vec<Mapping>>,
    reading: Reading,
    runtime: Handle,
}

/// Decides on the logins of a node, at all of its ports. The default has no rules.
#[derive(Default)]
pub struct AccessRules {
    /// The files, and their last valid contents.
    source: Option<(RuleFiles, RwLock<Arc<RuleSet>>)>,
    /// Held during a reload, so that an older reading never replaces a newer one.
    seen: Mutex<Seen>,
    is_stale: AtomicBool,
    guesses: Guesses,
    refused: AtomicU64,
}

/// The fingerprints of the files at their last reading, and at the last look for changes.
#[derive(Default)]
struct Seen {
    read: u64,
    last: u64,
}

type Warnings = Vec<(Place, String)>;

impl RuleFiles {
    fn fingerprint(&self) -> u64 {
        let mut state = DefaultHasher::new();
        std::iter::once(&self.hba).chain(&self.ident).for_each(|file| hash_contents(file, &mut state));
        state.finish()
    }

    fn rules(
        &self,
        reading: &mut Reading,
        warnings: &mut Warnings,
    ) -> Result<Vec<Listed<(Option<Rule>, ListedRule)>>, RuleError> {
        let lines = Lines::read(&self.hba)?;
        warnings.extend(lines.warnings);
        let mut rules = Vec::new();
        for Listed { place, entry } in lines.entries {
            let entry = entry.and_then(|fields| Rule::parse(&place, &fields, reading));
            warnings.extend(reading.warnings.drain(..).map(|warning| (place.clone(), warning)));
            rules.push(Listed { place, entry });
        }
        Ok(rules)
    }

    fn mappings(&self) -> Result<Vec<Listed<Mapping>>, RuleError> {
        let Some(file) = &self.ident else { return Ok(Vec::new()) };
        let mut mappings = Vec::new();
        for Listed { place, entry } in Lines::read(file)?.entries {
            let entry = entry.and_then(|fields| Mapping::parse(&fields));
            mappings.push(Listed { place, entry });
        }
        Ok(mappings)
    }

    /// Reads both files, and logs their warnings.
    fn load(&self) -> Result<Arc<RuleSet>, RuleError> {
        let (mut reading, mut warnings) = (Reading::new(self.has_certificates), Vec::new());
        let mut rules: Vec<Rule> = Vec::new();
        for listed in self.rules(&mut reading, &mut warnings)? {
            rules.extend(listed.into_entry()?.0);
        }
        // A write to a full disk leaves such a file.
        if rules.is_empty() {
            let detail = "it has no rule for any client; to admit none, write \"host all all all reject\"";
            return Err(RuleError { file: self.hba.clone(), detail: detail.to_owned() });
        }
        let mappings = self.mappings()?.into_iter().map(Listed::into_entry);
        let mappings = mappings.collect::<Result<Vec<Mapping>, _>>()?;
        for rule in &rules {
            if let Some(map) = &rule.authentication.map
                && !mappings.iter().any(|mapping| mapping.listed.map == *map)
            {
                let warning = format!("the line admits no client, since --ident has no map \"{map}\"");
                warnings.push((rule.place.clone(), warning));
            }
        }
        for (place, warning) in warnings {
            tracing::warn!("{place}: {warning}");
        }
        Ok(Arc::new(RuleSet { rules, mappings: Arc::new(mappings), reading, runtime: self.runtime.clone() }))
    }
}

/// The rows of a file's view. A file that can't be read has one, with the line 0.
fn listing<T, U>(read: Result<Vec<Listed<T>>, RuleError>, shown: fn(T) -> U) -> Vec<Listed<U>> {
    match read {
        Ok(all) => {
            all.into_iter().map(|one| Listed { place: one.place, entry: one.entry.map(shown) }).collect()
        }
        Err(RuleError { file, detail }) => {
            vec![Listed { place: Place { file, line: 0 }, entry: Err(detail) }]
        }
    }
}

impl AccessRules {
    /// Reads the files.
    ///
    /// # Errors
    /// One of them is invalid.
    pub fn open(files: RuleFiles) -> Result<AccessRules, RuleError> {
        let read = files.fingerprint();
        let set = RwLock::new(files.load()?);
        Ok(AccessRules {
            source: Some((files, set)),
            seen: Mutex::new(Seen { read, last: read }),
            ..AccessRules::default()
        })
    }

    /// Reads the files again, for the logins from now on. An issuer's keys stay until they are fetched again.
    ///
    /// # Errors
    /// One of them is invalid. The old rules and the old maps then stay in force.
    pub fn reload(&self) -> Result<(), RuleError> {
        let Some((files, set)) = &self.source else { return Ok(()) };
        let mut seen = self.seen.lock();
        seen.read = files.fingerprint();
        let loaded = files.load().map(|new| {
            let mut set = set.write();
            new.reading.issuers.iter().for_each(|issuer| issuer.inherit_keys(&set.reading.issuers));
            *set = new;
        });
        self.is_stale.store(loaded.is_err(), Ordering::Relaxed);
        loaded
    }

    /// Reloads files that have changed. They may be half written, so a change must have lasted since the last call.
    ///
    /// # Errors
    /// As of [`Self::reload`], once for each change.
    pub fn reload_if_changed(&self) -> Result<(), RuleError> {
        let Some(files) = self.files() else { return Ok(()) };
        let mut seen = self.seen.lock();
        let now = files.fingerprint();
        let has_changed = std::mem::replace(&mut seen.last, now) == now && now != seen.read;
        drop(seen);
        if has_changed { self.reload() } else { Ok(()) }
    }

    /// Starts the fetches of signing keys that are due, so that no login has to wait for one.
    pub fn fetch_keys_ahead(&self) {
        let Some(set) = self.in_force() else { return };
        for issuer in set.reading.issuers.iter().map(Arc::clone) {
            set.runtime.spawn(async move { issuer.fetch_ahead().await });
        }
    }

    /// `None` on a node without rules.
    pub fn files(&self) -> Option<&RuleFiles> {
        self.source.as_ref().map(|(files, _)| files)
    }

    fn in_force(&self) -> Option<Arc<RuleSet>> {
        self.source.as_ref().map(|(_, set)| set.read().clone())
    }

    /// The rules as the files have them now. As in PostgreSQL, an operator can thus check an edit before a reload.
    pub fn listed_rules(&self) -> Vec<Listed<ListedRule>> {
        let Some(files) = self.files() else { return Vec::new() };
        listing(files.rules(&mut Reading::new(files.has_certificates), &mut Vec::new()), |(_, listed)| listed)
    }

    /// The maps as the files have them now.
    pub fn listed_mappings(&self) -> Vec<Listed<ListedMapping>> {
        let Some(files) = self.files() else { return Vec::new() };
        listing(files.mappings(), |mapping| mapping.listed)
    }

    /// Finds the first rule that fits a client, and checks the client's certificate against it.
    ///
    /// # Errors
    /// No rule fits, the rule rejects, or the certificate does not satisfy it.
    #[boxed]
    pub async fn demand(&self, client: &Client<'_>) -> Result<Demand, Refusal> {
        let Some(set) = self.in_force() else { return Ok(usual(client)) };
        let unmatched = "no pg_hba.conf entry for";
        for rule in &set.rules {
            match rule.fits(client).await {
                Ok(true) => return demand_of(&set, rule, client),
                Ok(false) => {}
                Err(error) => {
                    return Err(kept_out(unmatched, "", client, format!("{}: {error}", rule.place)));
                }
            }
        }
        Err(kept_out(unmatched, "", client, "no rule fits".to_owned()))
    }

    /// Precedes the check of a password or a token, and spares it if the client would be refused in any case.
    ///
    /// # Errors
    /// Too many logins of this role and address are waiting.
    pub fn check_room(&self, client: &Client<'_>) -> Result<(), Refusal> {
        let has_room = self.guesses.has_room(client.user, client.address, Instant::now());
        if has_room { Ok(()) } else { Err(crowded(client.user, client.address)) }
    }

    /// Follows the check of a password or a token, and says when the client may learn the outcome.
    pub fn judge(&self, client: &Client<'_>, outcome: Result<String, Refusal>) -> Verdict {
        let is_wrong =
            matches!(&outcome, Err(r) if matches!(r.cause, Cause::WrongPassword | Cause::WrongSecret));
        let now = Instant::now();
        match self.guesses.settle(client.user, client.address, is_wrong, now) {
            Some(not_before) => Verdict { outcome, not_before },
            None => Verdict { outcome: Err(crowded(client.user, client.address)), not_before: now },
        }
    }

    /// Counts a refused login.
    pub fn count_refusal(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// The counter of refused logins, with the name of its metric.
    pub fn counters(&self) -> [(&'static str, u64); 1] {
        [("logins_refused", self.refused.load(Ordering::Relaxed))]
    }

    /// The faults that keep clients out until an operator acts, with the names of their metrics.
    pub fn gauges(&self) -> [(&'static str, u64); 2] {
        let silent = self.in_force().map_or(0, |set| {
            set.reading.directories.iter().filter(|directory| directory.has_failed()).count()
                + set.reading.issuers.iter().filter(|issuer| issuer.has_failed()).count()
        });
        let is_stale = self.is_stale.load(Ordering::Relaxed);
        [("login_services_silent", silent as u64), ("login_rules_stale", u64::from(is_stale))]
    }
}

/// The demand without rules.
fn usual(client: &Client<'_>) -> Demand {
    match client.certified {
        Some(name) if name == client.user => by_certificate(name),
        _ => Demand::Password,
    }
}

fn by_certificate(name: &str) -> Demand {
    Demand::Certificate { system_user: format!("cert:CN={name}") }
}

fn demand_of(set: &RuleSet, rule: &Rule, client: &Client<'_>) -> Result<Demand, Refusal> {
    let (authentication, place) = (&rule.authentication, &rule.place);
    let failed =
        |reason: String| Refusal::failed(Cause::Rules, "cert", client.user, format!("{place}: {reason}"));
    let signed = || client.certified.ok_or_else(|| failed("the client has shown no certificate".to_owned()));
    let named = || {
        let name = signed()?;
        ident::check(&set.mappings, authentication.map.as_deref(), name, client)
            .map(|()| name)
            .map_err(failed)
    };
    let demand = match &authentication.method {
        Method::Reject => {
            return Err(kept_out("pg_hba.conf rejects connection for", "reject", client, place.to_string()));
        }
        Method::Usual => usual(client),
        Method::Password => Demand::Password,
        Method::Certificate => by_certificate(named()?),
        Method::Service(service) => {
            let examiner = Examiner {
                service: service.clone(),
                map: authentication.map.clone(),
                mappings: set.mappings.clone(),
                runtime: set.runtime.clone(),
            };
            match service {
                Service::OAuth(_) => Demand::Bearer(examiner),
                Service::Ldap(_) | Service::Jwt(_) => Demand::Secret(examiner),
            }
        }
    };
    match authentication.certificate {
        ClientCertificate::Optional => Ok(demand),
        ClientCertificate::Signed => signed().map(|_| demand),
        ClientCertificate::Named => named().map(|_| demand),
    }
}

fn kept_out(how: &str, method: &'static str, client: &Client<'_>, reason: String) -> Refusal {
    let Client { user, database, .. } = *client;
    let encryption = if client.is_encrypted { "SSL encryption" } else { "no encryption" };
    let host = client.address.to_canonical();
    let message = format!("{how} host \"{host}\", user \"{user}\", database \"{database}\", {encryption}");
    Refusal { cause: Cause::Rules, method, message, reason }
}

fn crowded(user: &str, address: IpAddr) -> Refusal {
    let message =
        format!("too many failed logins for user \"{user}\" from host \"{}\"", address.to_canonical());
    let reason = "all places for logins that wait after a wrong password are taken".to_owned();
    Refusal { cause: Cause::Crowded, method: "", message, reason }
}
