//! Where the replicas of a shard are to be, from what the catalog says of databases and tables.
//!
//! ```text
//!   keys       | table 7, home eu | table 9, home eu | table 12, GLOBAL | table 13, no regions |
//!   borders                                          ^                  ^
//! ```
//! A shard has one policy, so shards are split where that of one table ends and another one begins. Until then a shard
//! with several has none, and its replicas stay where they are.
//!
//! No table can be used without the system shard, so its policy follows from all the others.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{
    CatalogSnapshot, DatabaseDesc, Locality, Part, Placement, Regions, Survival, TableDesc,
};
use meridian_keys::change_log::Lane;
use meridian_keys::home::Home;
use meridian_keys::large_object::Space;
use meridian_keys::{Direction, IndexId, KeyBuilder, TableId, index_span, pieces, system_span, table_span};
use meridian_placement::{Policy, Votes};
use meridian_types::{Key, Span};

/// Voters in fewer regions can't survive the loss of each one.
pub const REGIONS_TO_SURVIVE: usize = 3;

/// The policies of all tables, in the order of their keys.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    tables: Vec<(Span, Arc<Policy>)>,
}

/// What is known of the keys of a shard.
#[derive(Debug, PartialEq)]
pub(crate) enum Found {
    /// One policy holds for all of them.
    One(Arc<Policy>),
    /// They have several; see [`Policies::borders`].
    Border,
}

fn policy(regions: &Regions, locality: &Locality) -> Policy {
    let (home, readers) = match locality {
        Locality::Global | Locality::ByRow => (&regions.primary, regions.all.clone()),
        Locality::Regional(home) => (home.as_ref().unwrap_or(&regions.primary), Default::default()),
    };
    let is_global = !readers.is_empty();
    let within = regions.super_of(home).filter(|_| !is_global).map(|(_, within)| within);
    let spread = match regions.survival {
        Survival::Zone => Default::default(),
        Survival::Region => within.unwrap_or(&regions.all).clone(),
    };
    let within = within.cloned().unwrap_or_default();
    Policy { home: Some(home.clone()), is_global, spread, within, readers, ..Policy::default() }
}

/// A policy with what a placement says in the place of its own.
fn placed(mut policy: Policy, placement: Placement) -> Policy {
    let Placement { votes, mut regions, mut readers, mut leader } = placement;
    // A super region goes before a placement.
    for named in [&mut regions, &mut readers] {
        named.iter_mut().for_each(|named| named.retain(|region| policy.tolerates(region)));
        named.take_if(|named| named.is_empty());
    }
    leader.take_if(|leader| !policy.tolerates(leader));
    if let Some(regions) = regions {
        let kept = policy.home.filter(|home| regions.contains(home));
        policy.home = kept.or_else(|| regions.first().cloned());
        policy.spread = regions.into_iter().collect();
    }
    if let Some(leader) = leader {
        policy.spread.extend((!policy.spread.is_empty()).then(|| leader.clone()));
        policy.home = Some(leader);
    }
    if policy.spread.len() == 1 {
        policy.spread.clear();
    }
    policy.readers.extend(readers.into_iter().flatten());
    let count = |(all, witnesses): (u8, u8)| Votes {
        voters: usize::from(all - witnesses),
        witnesses: witnesses.into(),
    };
    Policy { votes: votes.map(count), ..policy }
}

/// Whether a table can have large values apart from its rows.
fn has_pieces(catalog: &CatalogSnapshot, table: &TableDesc) -> bool {
    let mut others =
        table.columns.iter().filter(|c| table.primary.columns.iter().all(|key| key.column != c.id));
    catalog.has(meridian_types::Gate::Catalog3) && others.any(|column| column.ty.can_be_large())
}

/// The parts of a table that have a policy each. Rows that each have a region lie in its order, and the indexes of such a
/// table are read everywhere.
fn parts(catalog: &CatalogSnapshot, table: &TableDesc) -> Vec<(Span, Policy)> {
    let id = TableId::new(table.storage.0.into());
    let (regions, locality) = (catalog.regions_of(table), catalog.locality_of(table));
    let available_in =
        catalog.schema_by_id(table.schema).filter(|_| table.is_available()).map(|schema| schema.database.0);
    let of = |part, locality: &Locality| {
        let mut regional = regions.map(|regions| policy(regions, locality)).unwrap_or_default();
        regional.is_on_every_node = catalog.lies_on_every_node(table);
        regional.is_global |= regional.is_on_every_node;
        Policy { available_in, ..placed(regional, catalog.placement_of(table, part)) }
    };
    let regional = catalog.regional_spans(table);
    if !regional.is_empty() {
        let locality =
            |home: Option<String>| home.map_or(Locality::Global, |home| Locality::Regional(Some(home)));
        return regional.into_iter().map(|own| (own.span, of(own.part, &locality(own.home)))).collect();
    }
    let rows = index_span(id, IndexId::PRIMARY);
    let by_row = regions.filter(|_| locality == Locality::ByRow && table.hides_key());
    // Large values lie where their rows do.
    let with_rows =
        [Some(IndexId::PRIMARY), has_pieces(catalog, table).then_some(pieces::PIECES)].into_iter().flatten();
    let mut parts: Vec<_> = match by_row {
        Some(regions) => {
            let of_region = |(index, region): (IndexId, &String)| {
                let mut key = KeyBuilder::index(id, index);
                key.push_bytes(region.as_bytes(), Direction::Ascending);
                (Span::prefix(&key.finish()), of(Part::Whole, &Locality::Regional(Some(region.clone()))))
            };
            with_rows
                .flat_map(|index| regions.all.iter().map(move |region| (index, region)))
                .map(of_region)
                .collect()
        }
        // Its first row is where the table begins, so that the border has its name.
        None if table.notes.placements.keys().all(|part| *part == Part::Whole) => {
            return vec![(Span::new(rows.start, table_span(id).end), of(Part::Whole, &locality))];
        }
        None => with_rows.map(|index| (index_span(id, index), of(Part::Whole, &locality))).collect(),
    };
    let indexes = table.indexes.iter().map(|index| index.id);
    parts.extend(
        indexes.map(|index| (index_span(id, IndexId::new(index.0)), of(Part::Index(index), &locality))),
    );
    parts
}

/// The parts of a table, and its family, which has the policy of its rows. Each of the family's tables names that part.
fn parts_with_family(catalog: &CatalogSnapshot, table: &TableDesc) -> Vec<(Span, Policy)> {
    let mut parts = parts(catalog, table);
    if let Some((family, (_, rows))) = table.family().zip(parts.first()) {
        // It ends like a whole table, so that it can share a new shard with its root.
        let part =
            (family.bounds().ending_at(table_span(TableId::new(family.id.0.into())).end), rows.clone());
        parts.push(part);
    }
    parts
}

/// The parts of a table, and of the storage that its rows are on their way to.
fn all_parts(catalog: &CatalogSnapshot, table: &TableDesc) -> Vec<(Span, Policy)> {
    let storages = std::iter::once(table).chain(table.successor.as_ref().map(|successor| &successor.table));
    storages
        .filter(|table| table.partitioning.is_none())
        .flat_map(|table| parts_with_family(catalog, table))
        .collect()
}

/// The parts of some tables, which the catalog need not have.
pub(crate) fn of_tables(catalog: &CatalogSnapshot, tables: &[&TableDesc]) -> Vec<(Span, Arc<Policy>)> {
    let stored = tables.iter().filter(|table| !table.id.is_temporary());
    let mut seen = BTreeSet::new();
    stored
        .flat_map(|table| all_parts(catalog, table))
        .filter(|(span, _)| seen.insert(span.start.clone()))
        .map(|(span, policy)| (span, Arc::new(policy)))
        .collect()
}

/// The system's data that has a home in a region of a database.
fn homes(database: &DatabaseDesc) -> Vec<(Span, Policy)> {
    let Some(regions) = &database.notes.regions else { return Vec::new() };
    let placement = database.notes.placements.get(&Part::Whole).cloned().unwrap_or_default();
    let home = |region: &String| {
        let wanted = placed(policy(regions, &Locality::Regional(Some(region.clone()))), placement.clone());
        (Home::of_database(database.id.0, region).span(), wanted)
    };
    regions.all.iter().map(home).collect()
}

/// The cluster's data that has a home in a region. It stays within each super region that has this region.
fn cluster_homes(catalog: &CatalogSnapshot) -> Vec<(Span, Policy)> {
    let all = || catalog.databases().filter_map(|database| database.notes.regions.as_ref());
    let named: BTreeSet<&String> = all().flat_map(|regions| &regions.all).collect();
    let home = |region: &String| {
        let supers = all().filter_map(|regions| Some(regions.super_of(region)?.1.clone()));
        let within = supers.reduce(|a, b| &a & &b).unwrap_or_default();
        (Home::of_cluster(region).span(), Policy { home: Some(region.clone()), within, ..Policy::default() })
    };
    named.into_iter().map(home).collect()
}

/// The lanes of a database's change log. They are shared out among its regions, and survive what its tables survive.
fn lanes(database: &DatabaseDesc) -> impl Iterator<Item = (Span, Policy)> {
    Lane::all(database.id.0).map(|lane| {
        let at_home = |regions: &Regions| {
            let home = regions.all.iter().nth(lane.home(regions.all.len()));
            policy(regions, &Locality::Regional(home.cloned()))
        };
        let placement = database.notes.placements.get(&Part::Whole).cloned().unwrap_or_default();
        (lane.span(), placed(database.notes.regions.as_ref().map(at_home).unwrap_or_default(), placement))
    })
}

/// The large objects of a database. They lie where its tables do by default.
fn large_objects(database: &DatabaseDesc) -> Option<(Span, Policy)> {
    let regional = database.notes.regions.as_ref().map(|regions| policy(regions, &Locality::Regional(None)));
    let placement = database.notes.placements.get(&Part::Whole).cloned().unwrap_or_default();
    let wanted = placed(regional.unwrap_or_default(), placement);
    (wanted != Policy::default()).then(|| (Space::of(database.id.0).span(), wanted))
}

/// The buckets of a database's counters. They are dealt out to its regions, and survive what its tables survive.
fn counters(catalog: &CatalogSnapshot, database: &DatabaseDesc) -> Vec<(Span, Policy)> {
    let Some(regions) = catalog.regions_with_counters(database.id) else { return Vec::new() };
    let tables = catalog.database_tables(database.id);
    let placements =
        tables.map(|table| &table.notes).chain([&database.notes]).flat_map(|notes| notes.placements.values());
    let votes = beyond_default(placements.filter_map(|placement| Some(placement.votes?.0.into())));
    let dealt = regions.all.iter().map(|region| (region, regions.buckets_of(region)));
    let at_home = |(region, buckets): (&String, std::ops::Range<u32>)| {
        let span = meridian_keys::counters::span(database.id.0, buckets);
        (span, Policy { votes, ..policy(regions, &Locality::Regional(Some(region.clone()))) })
    };
    dealt.filter(|(_, buckets)| !buckets.is_empty()).map(at_home).collect()
}

/// As many voters as the largest of these numbers of votes, if that is more than a shard has anyway.
fn beyond_default(votes: impl Iterator<Item = usize>) -> Option<Votes> {
    votes.max().filter(|most| *most > meridian_kv::VOTERS).map(|voters| Votes { voters, witnesses: 0 })
}

/// The policy of the system shard, which survives whatever another shard is to survive.
///
/// It has the most votes that any policy asks for. Its voters spread over all regions that are named, also by databases
/// that only survive a zone: their tables must not fail with a region that is not their home. Each of them has
/// a replica, also where they are too few for that.
fn of_system<'a>(
    others: impl Iterator<Item = &'a Policy> + Clone,
    of_databases: impl Iterator<Item = &'a String>,
) -> Policy {
    let named = others.clone().flat_map(|policy| policy.home.iter().chain(&policy.spread));
    let mut spread: BTreeSet<String> = named.chain(of_databases).cloned().collect();
    let readers = if spread.len() > 1 { spread.clone() } else { BTreeSet::new() };
    if spread.len() < REGIONS_TO_SURVIVE {
        spread.clear();
    }
    let votes =
        beyond_default(others.filter_map(|policy| policy.votes).map(|votes| votes.voters + votes.witnesses));
    Policy { readers, spread, votes, ..Policy::default() }
}

/// Gives the default policy to the unnamed keys before a table on every node, and to those behind the last table. Large
/// objects and new tables lie there, and their writes must not wait for timestamps that are closed ahead.
fn fenced(parts: Vec<(Span, Arc<Policy>)>) -> Vec<(Span, Arc<Policy>)> {
    let mut all: Vec<(Span, Arc<Policy>)> = Vec::with_capacity(parts.len());
    for (span, policy) in parts {
        let before = all.last().filter(|(_, before)| policy.is_on_every_node && !before.is_on_every_node);
        let start = before.and_then(|(before, _)| before.end.clone()).filter(|start| *start < span.start);
        all.extend(start.map(|start| (Span::new(start, Some(span.start.clone())), Arc::<Policy>::default())));
        all.push((span, policy));
    }
    let start = all.last().filter(|(_, last)| last.is_on_every_node).and_then(|(last, _)| last.end.clone());
    all.extend(start.map(|start| (Span::new(start, None), Arc::<Policy>::default())));
    all
}

impl Policies {
    pub(crate) fn new(catalog: &CatalogSnapshot) -> Self {
        // Most clusters have none, and tables may be many.
        if catalog
            .databases()
            .all(|database| database.notes.regions.is_none() && database.notes.placements.is_empty())
            && catalog.placed_tables().all(|table| {
                table.notes.placements.is_empty() && !table.is_available() && !table.is_on_every_node()
            })
        {
            return Policies::default();
        }
        // Tables share policies, of which there are few.
        let mut known = vec![Arc::new(Policy::default())];
        let mut tables = Vec::new();
        let publishing = catalog.databases().filter(|d| catalog.is_logged(d.id));
        let of_databases =
            publishing.flat_map(|d| lanes(d)).chain(catalog.databases().filter_map(|d| large_objects(d)));
        let of_databases = of_databases.chain(catalog.databases().flat_map(|d| counters(catalog, d)));
        let of_databases =
            of_databases.chain(catalog.databases().flat_map(|d| homes(d))).chain(cluster_homes(catalog));
        for (span, wanted) in catalog.tables().flat_map(|table| all_parts(catalog, table)).chain(of_databases)
        {
            let shared = known.iter().find(|policy| ***policy == wanted).cloned().unwrap_or_else(|| {
                known.push(Arc::new(wanted));
                known[known.len() - 1].clone()
            });
            tables.push((span, shared));
        }
        let regions = catalog.databases().filter_map(|d| d.notes.regions.as_ref()).flat_map(|r| &r.all);
        tables.push((system_span(), Arc::new(of_system(known.iter().map(|policy| &**policy), regions))));
        tables.sort_by(|(a, _), (b, _)| a.start.cmp(&b.start));
        tables.dedup_by(|(a, _), (b, _)| a == b);
        // Where rows have homes, unnamed keys may have one too, and must keep their regions.
        if !known.iter().any(|policy| policy.has_home()) {
            tables = fenced(tables);
        }
        Policies { tables }
    }

    /// Gives the storages from `first` on, whose ids no node has taken, the system shard's policy. New tables begin there,
    /// so they would otherwise need the region of the last table. Returns their span if they get a policy.
    pub(crate) fn add_unused(&mut self, first: u64) -> Option<Span> {
        let (_, system) = self.inside(&system_span()).next().filter(|(_, policy)| policy.has_home())?;
        let policy = Arc::new(Policy { readers: BTreeSet::new(), ..Policy::clone(system) });
        let span = Span::new(table_span(TableId::new(first)).start, None);
        self.inside(&span).next().is_none().then(|| {
            self.tables.push((span.clone(), policy));
            span
        })
    }

    /// Whether any table has a policy.
    pub(crate) fn is_empty(&self) -> bool {
        self.tables.iter().all(|(_, policy)| **policy == Policy::default())
    }

    /// All spans, in the order of their keys.
    pub(crate) fn into_spans(self) -> Vec<(Span, Arc<Policy>)> {
        self.tables
    }

    /// The spans that overlap a shard.
    pub(crate) fn inside<'a>(&'a self, shard: &Span) -> std::slice::Iter<'a, (Span, Arc<Policy>)> {
        let first = self
            .tables
            .partition_point(|(table, _)| table.end.as_ref().is_some_and(|end| *end <= shard.start));
        let rest = &self.tables[first..];
        rest[..rest.iter().take_while(|(table, _)| table.overlaps(shard)).count()].iter()
    }

    /// The keys in a shard at which another policy begins.
    pub(crate) fn borders(&self, shard: &Span) -> Vec<Key> {
        let changes = self.inside(shard).as_slice().windows(2).filter(|pair| pair[0].1 != pair[1].1);
        changes.map(|pair| pair[1].0.start.clone()).collect()
    }

    /// What holds for the keys of a shard.
    pub(crate) fn look(&self, shard: &Span) -> Found {
        let mut inside = self.inside(shard);
        let Some((_, policy)) = inside.next() else { return Found::One(Arc::default()) };
        match inside.find(|(_, other)| other != policy) {
            Some(_) => Found::Border,
            None => Found::One(policy.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn regions(survival: Survival) -> Regions {
        Regions { all: ["a", "b", "c"].map(str::to_owned).into(), survival, ..Regions::new("a".into()) }
    }

    #[test]
    fn localities_become_policies() {
        let told = |survival, locality| {
            let Policy { home, spread, readers, .. } = policy(&regions(survival), &locality);
            (home.unwrap_or_default(), spread.len(), readers.len())
        };
        let at_home = Locality::Regional(None);
        assert_eq!(told(Survival::Zone, at_home.clone()), ("a".into(), 0, 0));
        assert_eq!(told(Survival::Region, at_home), ("a".into(), 3, 0));
        assert_eq!(told(Survival::Zone, Locality::Regional(Some("c".into()))), ("c".into(), 0, 0));
        assert_eq!(told(Survival::Zone, Locality::Global), ("a".into(), 0, 3));
    }

    #[test]
    fn a_placement_goes_before_the_locality() {
        let names = |list: &[&str]| Some(list.iter().map(|name| (*name).to_owned()).collect());
        let told = |placement| {
            let Policy { home, spread, readers, votes, is_global, .. } =
                placed(policy(&regions(Survival::Zone), &Locality::Regional(None)), placement);
            assert!(!is_global);
            format!("{} {spread:?} {readers:?} {:?}", home.unwrap(), votes.map(|v| (v.voters, v.witnesses)))
        };
        let none = Placement::default;
        assert_eq!(told(Placement { votes: Some((5, 1)), ..none() }), "a {} {} Some((4, 1))");
        assert_eq!(told(Placement { regions: names(&["c"]), ..none() }), "c {} {} None");
        assert_eq!(told(Placement { regions: names(&["c", "a"]), ..none() }), r#"a {"a", "c"} {} None"#);
        assert_eq!(told(Placement { regions: names(&["c", "b"]), ..none() }), r#"c {"b", "c"} {} None"#);
        let elsewhere = Placement { leader: Some("b".into()), readers: names(&["c"]), ..none() };
        assert_eq!(told(elsewhere), r#"b {} {"c"} None"#);
    }

    #[test]
    fn a_super_region_goes_before_goals_and_placements() {
        let mut regions = regions(Survival::Region);
        regions.supers.insert("s".into(), ["a", "b"].map(str::to_owned).into());
        let of = |locality| policy(&regions, &locality);
        let inside = of(Locality::Regional(None));
        assert_eq!((inside.spread.len(), inside.within.len()), (2, 2));
        assert!(
            of(Locality::Global).within.is_empty()
                && of(Locality::Regional(Some("c".into()))).within.is_empty()
        );
        let abroad =
            Placement { leader: Some("c".into()), readers: Some(vec!["c".into()]), ..Placement::default() };
        assert_eq!(placed(inside.clone(), abroad), inside);
    }

    #[test]
    fn every_region_has_lanes_of_the_change_log() {
        let notes =
            meridian_catalog::Notes { regions: Some(regions(Survival::Region)), ..Default::default() };
        let database = DatabaseDesc { id: Default::default(), name: "d".into(), owner: "o".into(), notes };
        assert!(lanes(&database).all(|(_, policy)| policy.spread.len() == 3));
        assert_eq!(lanes(&database).filter_map(|(_, policy)| policy.home).collect::<String>(), "aaabbbcc");
    }

    #[test]
    fn large_objects_survive_what_their_database_does() {
        let database = |regions| {
            let notes = meridian_catalog::Notes { regions, ..Default::default() };
            DatabaseDesc { id: Default::default(), name: "d".into(), owner: "o".into(), notes }
        };
        assert_eq!(large_objects(&database(None)), None);
        let (_, policy) = large_objects(&database(Some(regions(Survival::Region)))).unwrap();
        assert_eq!((policy.home.as_deref(), policy.spread.len()), (Some("a"), 3));
    }

    #[test]
    fn the_system_shard_survives_what_any_shard_does() {
        let home = |region: &str| Policy { home: Some(region.into()), ..Policy::default() };
        let of = |others: &[Policy]| of_system(others.iter(), std::iter::empty());
        assert_eq!(of(&[home("a")]), Policy::default());
        let two = of(&[home("a"), home("b")]);
        assert_eq!((two.spread.len(), two.readers.len()), (0, 2), "one of two regions has a majority");
        let spread = of(&[home("a"), home("b"), home("c")]);
        assert_eq!((spread.spread.len(), &spread.home), (3, &None));
        assert_eq!(of(&[policy(&regions(Survival::Region), &Locality::Regional(None))]), spread);
        assert_eq!(of_system([home("a")].iter(), regions(Survival::Zone).all.iter()), spread);
        let votes =
            |voters, witnesses| Policy { votes: Some(Votes { voters, witnesses }), ..Policy::default() };
        assert_eq!(of(&[votes(3, 0), votes(4, 1)]), votes(5, 0));
        assert_eq!(of(&[votes(2, 1)]), Policy::default());
    }

    #[test]
    fn shards_split_where_policies_change() {
        let span = |table: u64| table_span(TableId::new(table));
        let home = |region: &str| Arc::new(Policy { home: Some(region.into()), ..Policy::default() });
        let (none, eu, us) = (Arc::new(Policy::default()), home("eu"), home("us"));
        let tables = [(7, &none), (8, &eu), (9, &eu), (12, &us)];
        let tables = tables.map(|(id, policy)| (span(id), policy.clone())).into();
        let policies = Policies { tables };
        let look = |from: u64, to: u64| policies.look(&Span::new(span(from).start, Some(span(to).start)));
        assert_eq!(look(1, 7), Found::One(none.clone()), "no table is there");
        assert_eq!(look(1, 8), Found::One(none));
        assert_eq!((look(1, 20), look(8, 20)), (Found::Border, Found::Border));
        assert_eq!(policies.borders(&Span::ALL), [span(8).start, span(12).start]);
        assert_eq!(look(8, 12), Found::One(eu.clone()));
        assert_eq!(look(10, 20), Found::One(us), "only one is inside");
        let inner = Span::new(span(9).start.next(), Some(span(9).start.next().next()));
        assert_eq!(policies.look(&inner), Found::One(eu), "a part of a table");
    }
}
