//! Subscriptions: what another server publishes and a database follows.
//!
//! There are two records. One says what is wanted, and which node follows at the moment; the other how far all tables are, and is
//! written in the same transactions as their rows. So every change is applied once, whatever node dies.
//!
//! Invariant: who begins to follow writes a token of its own into the second record, and applies changes only while it is there.

use bytes::Bytes;
use meridian_datum::{SqlError, SqlState};
use meridian_kv_api::SiteStatus;
use meridian_types::{Duration, Gate, NodeId, Timestamp, TtInterval};
use prost::Message;

use crate::descriptor::TableRef;
use crate::ids::{DatabaseId, TableId};
use crate::role::RoleId;
use crate::snapshot::{CatalogSnapshot, Relation};

/// For how long a node follows a subscription without saying so again.
pub const FOLLOW_LEASE: Duration = Duration::from_secs(8);

/// Part of the error of a subscription whose tables no longer follow from its publisher's changes.
pub const FORKED: &str = "the publisher's history has forked";

/// Part of the error of a subscription or a job that a detached copy holds back.
pub const INHERITED: &str = "belongs to the cluster from which this one was copied";

/// Who follows a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Follower {
    /// The node.
    pub node: NodeId,
    /// What it has written into [`Followed::token`].
    pub token: u64,
    /// Until when others leave it alone.
    pub until: Timestamp,
}

/// A subscription.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscription {
    /// Its number.
    pub oid: u32,
    /// The database that has the tables.
    pub database: DatabaseId,
    /// Its name, which is unique in the database.
    pub name: String,
    /// The name that its owner had on becoming that. [`Subscription::owner_in`] has the present one.
    pub owner: String,
    /// Its owner. `None` for a name without a role, and in records from before `Gate::Sql6`: the name counts then.
    pub role: Option<RoleId>,
    /// How to connect to the publisher.
    pub connection: String,
    /// The slot there.
    pub slot: Option<String>,
    /// What is followed.
    pub publications: Vec<String>,
    /// Whether it is followed at all.
    pub is_enabled: bool,
    /// An error that comes of what is applied ends it.
    pub stops_on_error: bool,
    /// `synchronous_commit`, which PostgreSQL's tools ask for.
    pub synchronous_commit: String,
    /// Grows with every change by a statement, after which it is followed anew.
    pub version: u32,
    /// Who follows it.
    pub follower: Option<Follower>,
    /// Why it was not followed the last time.
    pub error: Option<String>,
    /// The tables have all that the publisher committed before this time. `None` until the first changes arrive, and
    /// after a node of an earlier release has written the record.
    pub caught_up: Option<Timestamp>,
    /// The lineage of the cluster that may use the slot; see [`SiteStatus::stamp`].
    pub lineage: Option<u128>,
    /// The options that earlier releases lack.
    pub options: SubscriptionOptions,
}

/// The options of a subscription that need [`Gate::Sql4`] unless they have their defaults,
/// which are what PostgreSQL 15 does.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SubscriptionOptions {
    /// `streaming` is `on` or `parallel`. It allows a publisher to send open transactions, and is not made use of.
    #[prost(bool, tag = "1")]
    pub streams: bool,
    /// `streaming = parallel`
    #[prost(bool, tag = "2")]
    pub is_parallel: bool,
    /// `origin = none`: the publisher leaves out the changes that it has itself received by replication.
    #[prost(bool, tag = "3")]
    pub skips_replicated: bool,
    /// `run_as_owner = false`: each table is changed with the privileges of its own owner.
    #[prost(bool, tag = "4")]
    pub runs_as_table_owner: bool,
    /// `password_required = false`
    #[prost(bool, tag = "5")]
    pub needs_no_password: bool,
    /// Its owner was no superuser when it became that. So a name without a role must not count as a superuser's.
    #[prost(bool, tag = "6")]
    pub is_delegated: bool,
}

/// A table of a subscription.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FollowedTable {
    /// The table here, which stays followed when it is renamed. Records of older releases have the names alone.
    pub id: Option<TableId>,
    /// Its schema on both sides, when it was last looked up.
    pub schema: String,
    /// Its name on both sides, when it was last looked up.
    pub name: String,
    /// The place as of which its rows were copied; `None` where they are to be.
    pub copied: Option<u64>,
}

/// How far a subscription is.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Followed {
    /// Everything before has been applied.
    pub place: u64,
    /// Of who follows.
    pub token: u64,
    /// The tables that are followed.
    pub tables: Vec<FollowedTable>,
    /// The publisher's lineage, as receipts name it; zero if it has none, and `None` until it was asked.
    pub lineage: Option<u128>,
    /// The publisher's system identifier; `None` until it was asked at cluster version 4.
    pub system: Option<u64>,
    /// The timeline of a PostgreSQL publisher; `None` until it was asked at cluster version 4.
    pub timeline: Option<u32>,
    /// The last transaction that a PostgreSQL publisher has sent.
    pub last: Option<LastCommit>,
}

/// A transaction by which a subscription recognises the history of a PostgreSQL publisher.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LastCommit {
    /// The place of its commit record.
    #[prost(fixed64, tag = "1")]
    pub place: u64,
    /// Its commit time, in microseconds.
    #[prost(fixed64, tag = "2")]
    pub time: u64,
    /// The publications that were followed. Others need not have the transaction.
    #[prost(string, repeated, tag = "3")]
    pub publications: Vec<String>,
}

impl Subscription {
    /// The subscription as it counts at `site`. An inherited one is disabled, since it would consume the original's slot.
    #[must_use]
    pub fn at(self, site: &SiteStatus) -> Self {
        if !self.is_enabled || site.owns(self.lineage) {
            return self;
        }
        let error =
            format!("the subscription {INHERITED}: ALTER SUBSCRIPTION ... ENABLE takes its slot over");
        Subscription { is_enabled: false, follower: None, error: Some(error), ..self }
    }

    /// The present name of its owner, with whose privileges changes are applied.
    ///
    /// # Errors
    /// 42704 if that role is gone. Its name must not count as a superuser's, nor as a later role's.
    pub fn owner_in<'a>(&'a self, catalog: &'a CatalogSnapshot) -> Result<&'a str, SqlError> {
        let name = match self.role {
            Some(id) => catalog.roles().get(id).map(|role| role.name.as_str()),
            None if self.options.is_delegated && catalog.roles().named(&self.owner).is_none() => None,
            None => Some(self.owner.as_str()),
        };
        name.ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{}\" does not exist", self.owner))
                .with_hint("Give the subscription another owner.")
        })
    }

    /// The oid of its owner.
    pub fn owner_id(&self, catalog: &CatalogSnapshot) -> RoleId {
        self.role.unwrap_or_else(|| catalog.roles().id_of(&self.owner))
    }

    /// Makes the role of this name its owner. A node of an earlier release would drop the id, and follow the name.
    pub fn give_to(&mut self, catalog: &CatalogSnapshot, owner: &str) {
        let role = catalog.roles().named(owner);
        owner.clone_into(&mut self.owner);
        self.role = role.filter(|_| catalog.has(Gate::Sql6)).map(|role| role.id);
        self.options.is_delegated = role.is_some_and(|role| !role.attributes.superuser);
    }

    /// `ENABLE` or `DISABLE`. Either ends the alert about an inherited subscription.
    pub fn enable(&mut self, is_enabled: bool, site: &SiteStatus) {
        self.is_enabled = is_enabled;
        self.error.take_if(|error| error.contains(INHERITED));
        if is_enabled {
            self.lineage = site.stamp();
        }
    }

    /// True while it stands still because a history has forked, here or at the publisher.
    pub fn has_forked(&self) -> bool {
        let cause = if self.is_enabled { FORKED } else { INHERITED };
        self.error.as_ref().is_some_and(|error| error.contains(cause))
    }

    /// Who follows it. The lease is over where it surely is, whatever a clock's error.
    pub fn follower(&self, now: TtInterval) -> Option<Follower> {
        self.follower.filter(|follower| !now.after(follower.until))
    }

    /// Reads a row.
    ///
    /// # Errors
    /// XX000 for a row that is none.
    pub fn decode(database: DatabaseId, name: &str, row: &[u8]) -> Result<Self, SqlError> {
        let record = SubscriptionRecord::decode(row)
            .map_err(|e| SqlError::internal(format!("subscription \"{name}\" can't be read: {e}")))?;
        let follower = |f: FollowerRecord| Follower {
            node: NodeId::new(f.node),
            token: f.token,
            until: Timestamp::from_nanos(f.until),
        };
        Ok(Subscription {
            oid: record.oid,
            database,
            name: name.to_owned(),
            owner: record.owner,
            role: record.role.map(RoleId),
            connection: record.connection,
            slot: record.slot,
            publications: record.publications,
            is_enabled: record.is_enabled,
            stops_on_error: record.stops_on_error,
            synchronous_commit: record.synchronous_commit,
            version: record.version,
            follower: record.follower.map(follower),
            error: record.error,
            caught_up: record.caught_up.map(Timestamp::from_nanos),
            lineage: record.lineage.try_into().ok().map(u128::from_be_bytes),
            options: record.options.unwrap_or_default(),
        })
    }

    /// The row.
    pub fn encode(&self) -> Bytes {
        let follower =
            |f: Follower| FollowerRecord { node: f.node.get(), token: f.token, until: f.until.as_nanos() };
        let record = SubscriptionRecord {
            oid: self.oid,
            owner: self.owner.clone(),
            role: self.role.map(|role| role.0),
            connection: self.connection.clone(),
            slot: self.slot.clone(),
            publications: self.publications.clone(),
            is_enabled: self.is_enabled,
            stops_on_error: self.stops_on_error,
            synchronous_commit: self.synchronous_commit.clone(),
            version: self.version,
            follower: self.follower.map(follower),
            error: self.error.clone(),
            caught_up: self.caught_up.map(Timestamp::as_nanos),
            lineage: self.lineage.map(|id| id.to_be_bytes().to_vec()).unwrap_or_default(),
            options: Some(self.options).filter(|options| *options != SubscriptionOptions::default()),
        };
        record.encode_to_vec().into()
    }
}

impl FollowedTable {
    /// The table here; `None` where it was dropped.
    pub fn local(&self, catalog: &CatalogSnapshot, database: DatabaseId) -> Option<TableRef> {
        match self.id {
            Some(id) => catalog.table(id).cloned(),
            None => Self::named(catalog, database, (&self.schema, &self.name)),
        }
    }

    /// The table here that takes the rows of the publisher's table with this schema and name.
    pub fn named(
        catalog: &CatalogSnapshot,
        database: DatabaseId,
        (schema, name): (&str, &str),
    ) -> Option<TableRef> {
        match catalog.relation_in(catalog.schema(database, schema)?.id, name)? {
            Relation::Table(table) => Some(table),
            _ => None,
        }
    }
}

impl Followed {
    /// The place from which the tables need every change; `None` while they have nothing of the publisher.
    pub fn needs_from(&self) -> Option<u64> {
        let oldest_copy = self.tables.iter().filter_map(|table| table.copied).min()?;
        Some(self.place.max(oldest_copy)).filter(|place| *place > 0)
    }

    /// Goes on from `place`, at whichever publisher the subscription meets next.
    pub fn advance(&mut self, place: u64) {
        // A copy that the stream has passed must hide no change, also if another publisher has lower places.
        for copied in self.tables.iter_mut().filter_map(|table| table.copied.as_mut()) {
            if *copied <= self.place {
                *copied = place.min(*copied);
            }
        }
        (self.place, self.lineage, self.system) = (place, None, None);
        (self.timeline, self.last) = (None, None);
    }

    /// Brings ids and names of the tables up to date. A table that was dropped keeps what it had.
    pub fn look_up(&mut self, catalog: &CatalogSnapshot, database: DatabaseId) {
        for table in &mut self.tables {
            if let Some(local) = table.local(catalog, database) {
                table.id = Some(local.id);
                catalog.schema_name(&local).clone_into(&mut table.schema);
                table.name.clone_from(&local.name);
            }
        }
    }

    /// Reads a row.
    ///
    /// # Errors
    /// XX000 for a row that is none.
    pub fn decode(row: &[u8]) -> Result<Self, SqlError> {
        let record = FollowedRecord::decode(row)
            .map_err(|e| SqlError::internal(format!("the places of a subscription can't be read: {e}")))?;
        let table = |t: TableRecord| FollowedTable {
            id: t.id.map(TableId),
            schema: t.schema,
            name: t.name,
            copied: t.copied,
        };
        Ok(Followed {
            place: record.place,
            token: record.token,
            lineage: record.lineage.try_into().ok().map(u128::from_be_bytes),
            system: record.system,
            timeline: record.timeline,
            last: record.last,
            tables: record.tables.into_iter().map(table).collect(),
        })
    }

    /// The row.
    pub fn encode(&self) -> Bytes {
        let table = |t: &FollowedTable| TableRecord {
            schema: t.schema.clone(),
            name: t.name.clone(),
            copied: t.copied,
            id: t.id.map(|id| id.0),
        };
        let tables = self.tables.iter().map(table).collect();
        let lineage = self.lineage.map(|id| id.to_be_bytes().to_vec()).unwrap_or_default();
        let Followed { place, token, system, timeline, .. } = *self;
        FollowedRecord { place, token, tables, lineage, system, timeline, last: self.last.clone() }
            .encode_to_vec()
            .into()
    }
}

#[derive(Clone, PartialEq, Message)]
struct SubscriptionRecord {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    owner: String,
    #[prost(string, tag = "3")]
    connection: String,
    #[prost(string, optional, tag = "4")]
    slot: Option<String>,
    #[prost(string, repeated, tag = "5")]
    publications: Vec<String>,
    #[prost(bool, tag = "6")]
    is_enabled: bool,
    #[prost(bool, tag = "7")]
    stops_on_error: bool,
    #[prost(string, tag = "8")]
    synchronous_commit: String,
    #[prost(uint32, tag = "9")]
    version: u32,
    #[prost(message, optional, tag = "10")]
    follower: Option<FollowerRecord>,
    #[prost(string, optional, tag = "11")]
    error: Option<String>,
    #[prost(bytes = "vec", tag = "120")]
    lineage: Vec<u8>,
    #[prost(message, optional, tag = "300")]
    options: Option<SubscriptionOptions>,
    #[prost(fixed64, optional, tag = "400")]
    caught_up: Option<u64>,
    #[prost(uint32, optional, tag = "620")]
    role: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct FollowerRecord {
    #[prost(uint32, tag = "1")]
    node: u32,
    #[prost(fixed64, tag = "2")]
    token: u64,
    #[prost(fixed64, tag = "3")]
    until: u64,
}

#[derive(Clone, PartialEq, Message)]
struct TableRecord {
    #[prost(string, tag = "1")]
    schema: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(fixed64, optional, tag = "3")]
    copied: Option<u64>,
    #[prost(uint32, optional, tag = "4")]
    id: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
struct FollowedRecord {
    #[prost(fixed64, tag = "1")]
    place: u64,
    #[prost(fixed64, tag = "2")]
    token: u64,
    #[prost(message, repeated, tag = "3")]
    tables: Vec<TableRecord>,
    #[prost(uint32, optional, tag = "105")]
    timeline: Option<u32>,
    #[prost(message, optional, tag = "106")]
    last: Option<LastCommit>,
    #[prost(fixed64, optional, tag = "120")]
    system: Option<u64>,
    #[prost(bytes = "vec", tag = "200")]
    lineage: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_stay_as_they_are() {
        let until = Timestamp::from_nanos(9);
        let subscription = Subscription {
            oid: 7,
            database: DatabaseId(2),
            name: "s".into(),
            owner: "o".into(),
            role: None,
            connection: "c".into(),
            slot: Some("l".into()),
            publications: vec!["p".into(), "q".into()],
            is_enabled: true,
            stops_on_error: true,
            synchronous_commit: "off".into(),
            version: 3,
            follower: Some(Follower { node: NodeId::new(1), token: 5, until }),
            error: Some("e".into()),
            caught_up: None,
            lineage: None,
            options: SubscriptionOptions::default(),
        };
        let hex = |bytes: &Bytes| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        let bytes = subscription.encode();
        let golden = "080712016f1a016322016c2a01702a01713001380142036f6666480352140801110500000000000000190900000000000000\
                      5a0165";
        assert_eq!(hex(&bytes), golden);
        assert_eq!(Subscription::decode(DatabaseId(2), "s", &bytes).unwrap(), subscription);
        let table = FollowedTable { id: None, schema: "s".into(), name: "t".into(), copied: Some(4) };
        let mut followed = Followed { place: 6, token: 5, tables: vec![table], ..Followed::default() };
        let bytes = followed.encode();
        assert_eq!(
            hex(&bytes),
            "0906000000000000001105000000000000001a0f0a01731201741904000000000000 00".replace(' ', "")
        );
        assert_eq!(Followed::decode(&bytes).unwrap(), followed);
        followed.tables[0].id = Some(TableId(8));
        assert!(hex(&followed.encode()).ends_with("2008"));
        assert_eq!(Followed::decode(&followed.encode()).unwrap(), followed);
        assert!(
            Followed::decode(b"\xff").is_err() && Subscription::decode(DatabaseId(2), "s", b"\xff").is_err()
        );
    }
}
