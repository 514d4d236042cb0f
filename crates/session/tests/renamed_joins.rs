//! Views over random joins, whose tables then rename and add columns: each view keeps its rows, and so does its text.

use std::collections::BTreeSet;

use meridian_session::Session;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use super::backups::run;
use super::{World, run_block};

/// So few that names meet.
const NAMES: [&str; 6] = ["a", "b", "c", "d", "k", "a_1"];
const TABLES: [(&str, [&str; 2]); 4] =
    [("t0", ["a", "b"]), ("t1", ["a", "c"]), ("t2", ["b", "c"]), ("t3", ["a", "d"])];
const WITH: &str = "with w as (select * from t3)";
const JOINS: [&str; 4] = ["join", "left join", "right join", "full join"];

type Names = Vec<&'static str>;

/// An item of FROM.
struct Item {
    text: String,
    columns: Names,
    /// The aliases that are visible outside of it, with their columns.
    aliases: Vec<(String, Names)>,
}

fn unique(names: &Names) -> impl Iterator<Item = &'static str> {
    names.iter().copied().filter(|name| names.iter().filter(|other| *other == name).count() == 1)
}

struct Generator {
    rng: StdRng,
    aliases: usize,
}

impl Generator {
    fn alias(&mut self) -> String {
        self.aliases += 1;
        format!("x{}", self.aliases)
    }

    /// Gives an item an alias, and sometimes its first column too.
    fn named(&mut self, text: &str, mut columns: Names) -> Item {
        let alias = self.alias();
        let mut text = format!("{text} {alias}");
        if self.rng.random_ratio(1, 4) {
            columns[0] = NAMES.choose(&mut self.rng).unwrap();
            text += &format!("({})", columns[0]);
        }
        Item { text, aliases: vec![(alias, columns.clone())], columns }
    }

    fn item(&mut self, depth: u32) -> Item {
        if depth == 0 || self.rng.random_ratio(1, 5) {
            let (table, columns) = *TABLES.choose(&mut self.rng).unwrap();
            return match self.rng.random_range(0..8) {
                0 => self.named(&format!("(select * from {table})"), columns.to_vec()),
                1 => self.named("w", TABLES[3].1.to_vec()),
                _ => self.named(table, columns.to_vec()),
            };
        }
        let right_depth = *[0, 0, depth - 1].choose(&mut self.rng).unwrap();
        let (left, right) = (self.item(depth - 1), self.item(right_depth));
        let mut merged: Names =
            unique(&left.columns).filter(|name| unique(&right.columns).any(|r| r == *name)).collect();
        merged.shuffle(&mut self.rng);
        merged.truncate(self.rng.random_range(0..4));
        let others = left.columns.iter().chain(&right.columns).filter(|name| !merged.contains(name));
        let columns = merged.iter().chain(others).copied().collect();
        let text = match JOINS.choose(&mut self.rng).filter(|_| !merged.is_empty()) {
            Some(join) => format!("({} {join} {} using ({}))", left.text, right.text, merged.join(", ")),
            None => format!("({} cross join {})", left.text, right.text),
        };
        if self.rng.random_ratio(2, 5) {
            return self.named(&text, columns);
        }
        Item { text, columns, aliases: left.aliases.into_iter().chain(right.aliases).collect() }
    }

    fn query(&mut self) -> String {
        let depth = self.rng.random_range(1..=3);
        let Item { text, columns, aliases } = self.item(depth);
        let qualified =
            aliases.iter().flat_map(|(alias, own)| unique(own).map(move |name| format!("{alias}.{name}")));
        let mut results: Vec<String> = unique(&columns).map(str::to_owned).chain(qualified).collect();
        results.shuffle(&mut self.rng);
        let results = results.iter().take(3).enumerate().map(|(at, result)| format!(", {result} as r{at}"));
        format!("{WITH} select 0 as zero{} from {text}", results.collect::<String>())
    }
}

async fn sorted_answer(session: &mut Session, query: &str) -> Vec<String> {
    let mut lines: Vec<String> = run_block(session, query).await.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

async fn check(session: &mut Session, seed: u64) {
    let mut generator = Generator { rng: StdRng::seed_from_u64(seed), aliases: 0 };
    run(session, &format!("create schema s{seed}; set search_path = s{seed}")).await;
    for (table, [first, second]) in TABLES {
        let [a, b, c, d] = [(); 4].map(|()| generator.rng.random_range(1..4));
        let rows = format!("insert into {table} values ({a}, {b}), ({c}, {d})");
        run(session, &format!("create table {table} ({first} int, {second} int); {rows}")).await;
    }
    let mut views = Vec::new();
    for view in 0..12 {
        let query = generator.query();
        run(session, &format!("create view v{view} as {query}")).await;
        views.push((sorted_answer(session, &query).await, query));
    }
    let (mut columns, mut changes) = (TABLES.map(|(_, columns)| columns.to_vec()), String::new());
    for _ in 0..4 {
        let (rng, at) = (&mut generator.rng, changes.len());
        let table = rng.random_range(0..TABLES.len());
        let own = &mut columns[table];
        let free: Names = NAMES.into_iter().filter(|name| !own.contains(name)).collect();
        let (name, column) = (*free.choose(rng).unwrap(), rng.random_range(0..=own.len()));
        changes += &if let Some(old) = own.get_mut(column) {
            format!("alter table t{table} rename {} to {name};", std::mem::replace(old, name))
        } else {
            own.push(name);
            format!("alter table t{table} add {name} int default 9;")
        };
        run(session, &changes[at..]).await;
        for (view, (right, query)) in views.iter().enumerate() {
            let found = sorted_answer(session, &format!("table v{view}")).await;
            assert_eq!(found, *right, "seed {seed}: {query}; {changes}");
            let shown = run(session, &format!("select pg_get_viewdef('v{view}', {})", view % 2 == 0)).await;
            let text = &shown[shown.find(" WITH").unwrap()..shown.rfind(';').unwrap()];
            assert_eq!(sorted_answer(session, text).await, *right, "seed {seed}: {query}; {changes}\n{text}");
        }
    }
}

#[tokio::test]
async fn views_and_their_texts_outlive_new_names() {
    let world = World::new().await;
    let mut session = world.session().await;
    let seeds = if std::env::var_os("MORE_SEEDS").is_some() { 0..1_000 } else { 0..21 };
    // These have found rare faults.
    for seed in seeds.chain([84, 192, 317, 368, 410, 913]).collect::<BTreeSet<u64>>() {
        check(&mut session, seed).await;
    }
}
