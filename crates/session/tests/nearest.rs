//! The recall of vector indexes at their defaults, on seeded data of many shapes.

use std::time::Duration;

use meridian_catalog::{CatalogChange, IndexDesc, IndexId, IndexState, Job, JobState, JobWish, JobWork};
use meridian_datum::plain::near::Lists;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::jobs::{self, settle, table};
use super::{World, run_block};
use meridian_session::Session;

const ROWS: usize = 2_000;
const QUERIES: usize = 20;
const NEAREST: usize = 10;

type Shape = fn(&mut StdRng) -> Vec<f32>;

/// Numbers that are distributed nearly normally.
fn normal(rng: &mut StdRng, count: usize) -> Vec<f32> {
    (0..count).map(|_| (0..3).map(|_| rng.random_range(-1.0..1.0_f32)).sum()).collect()
}

fn clustered(rng: &mut StdRng, count: usize, clusters: u64, spread: f32) -> Vec<f32> {
    let center = normal(&mut StdRng::seed_from_u64(rng.random_range(0..clusters)), count);
    center.iter().zip(normal(rng, count)).map(|(center, x)| center + spread * x).collect()
}

fn scaled(values: Vec<f32>, factor: f32) -> Vec<f32> {
    values.into_iter().map(|x| x * factor).collect()
}

fn distance(operator: &str, a: &[f32], b: &[f32]) -> f64 {
    let pairs = || a.iter().zip(b).map(|(a, b)| (f64::from(*a), f64::from(*b)));
    let product: f64 = pairs().map(|(a, b)| a * b).sum();
    match operator {
        "<->" => pairs().map(|(a, b)| (a - b).powi(2)).sum(),
        "<#>" => -product,
        _ => -product / pairs().map(|(_, b)| b * b).sum::<f64>().sqrt(),
    }
}

async fn run(session: &mut Session, sql: &str) -> String {
    let out = run_block(session, sql).await;
    assert!(!out.contains("ERROR"), "{sql:.200}: {out}");
    out
}

async fn lists(world: &World) -> Lists {
    table(world, "t").await.indexes[0].near.clone().unwrap().lists
}

async fn learn(world: &World) -> meridian_datum::Result<()> {
    world.factory.services().job_services().unwrap().learn_lists(table(world, "t").await.id).await
}

/// Asserts a recall of 0.95. The index is created after `early` of the rows, and is also tried after it has learnt from
/// all.
async fn check(name: &str, operator: &str, shape: Shape, early: usize) {
    let mut rng = StdRng::seed_from_u64(61);
    let all: Vec<Vec<f32>> = (0..ROWS).map(|_| shape(&mut rng)).collect();
    let world = World::new().await;
    let mut s = world.session().await;
    let create = format!("create table t (id int primary key, v vector({}))", all[0].len());
    run(&mut s, &format!("create extension vector; {create}")).await;
    let lines: Vec<String> = all.iter().enumerate().map(|(id, v)| format!("{id}\t{v:?}\n")).collect();
    let copy = |lines: &[String]| format!("copy t from stdin\n\\copy\n{}", lines.concat());
    let class = [("<->", "l2"), ("<=>", "cosine"), ("<#>", "ip")].iter().find(|c| c.0 == operator).unwrap().1;
    run(&mut s, &copy(&lines[..early])).await;
    run(&mut s, &format!("create index on t using hnsw (v vector_{class}_ops)")).await;
    run(&mut s, &copy(&lines[early..])).await;
    run(&mut s, "analyze t").await;
    let name = format!("{name}, indexed after {early} rows");
    check_recall(&mut s, &name, (operator, shape), &all, &mut rng).await;
    if early < ROWS {
        learn(&world).await.unwrap();
        assert_eq!(lists(&world).await.count(), ROWS.isqrt(), "{name}");
        check_recall(&mut s, &format!("{name}, learnt"), (operator, shape), &all, &mut rng).await;
    }
}

/// Tries queries with and without a condition.
async fn check_recall(
    s: &mut Session,
    name: &str,
    (operator, shape): (&str, Shape),
    all: &[Vec<f32>],
    rng: &mut StdRng,
) {
    for (condition, every) in [("", 1), ("where id % 7 <> 1 and id % 7 not in (2, 3, 4, 5, 6)", 7)] {
        let mut found = 0;
        for _ in 0..QUERIES {
            let query = shape(rng);
            let sql =
                format!("select id from t {condition} order by v {operator} '{query:?}' limit {NEAREST}");
            assert!(
                run(s, &format!("explain {sql}")).await.contains("Nearest Index Scan"),
                "{name} {condition}"
            );
            let mut exact: Vec<f64> =
                all.iter().step_by(every).map(|v| distance(operator, &query, v)).collect();
            let farthest = *exact.select_nth_unstable_by(NEAREST - 1, f64::total_cmp).1;
            let answer = run(s, &sql).await;
            let ids = answer.lines().filter_map(|line| line.parse::<usize>().ok());
            found += ids.filter(|id| distance(operator, &query, &all[*id]) <= farthest).count();
        }
        let recall = found as f64 / (QUERIES * NEAREST) as f64;
        assert!(recall >= 0.95, "{name}, {operator} {condition}: {recall}");
    }
}

const CITY: Shape = |rng| vec![rng.random_range(52.3..52.7), rng.random_range(13.1..13.7)];
const LENGTHS: Shape = |rng| scaled(normal(rng, 32), normal(rng, 1)[0].exp());
const NOISE: Shape = |rng| normal(rng, 48);

#[tokio::test]
async fn vectors_far_from_the_origin_are_found() {
    check("a city", "<->", CITY, ROWS).await;
    let shifted: Shape = |rng| normal(rng, 16).into_iter().map(|x| x + 100.0).collect();
    check("a narrow cone", "<=>", shifted, ROWS).await;
    check(
        "units that differ",
        "<->",
        |rng| vec![rng.random_range(0.0..5e4), rng.random(), rng.random()],
        ROWS,
    )
    .await;
}

#[tokio::test]
async fn lengths_decide_inner_products() {
    check("various lengths", "<#>", LENGTHS, ROWS).await;
    check("clusters", "<#>", |rng| clustered(rng, 64, 30, 0.5), ROWS).await;
}

#[tokio::test]
async fn vectors_with_and_without_clusters_are_found() {
    check("the unit square", "<->", |rng| vec![rng.random(), rng.random()], ROWS).await;
    check("colours", "<->", |rng| (0..3).map(|_| rng.random_range(0..256) as f32).collect(), ROWS).await;
    check("tight clusters", "<=>", |rng| clustered(rng, 64, 20, 0.1), ROWS).await;
    check("loose clusters", "<=>", |rng| clustered(rng, 64, 200, 1.0), ROWS).await;
    check("noise", "<->", NOISE, ROWS).await;
    check(
        "few numbers that are not zero",
        "<->",
        |rng| (0..40).map(|_| rng.random_range(-8.0..1.0_f32).max(0.0)).collect(),
        ROWS,
    )
    .await;
}

#[tokio::test]
async fn an_index_that_precedes_its_rows_finds_them() {
    check("a city", "<->", CITY, 0).await;
    check("various lengths", "<#>", LENGTHS, 0).await;
    check("the unit square", "<->", |rng| vec![rng.random(), rng.random()], 0).await;
    check("colours", "<->", |rng| (0..3).map(|_| rng.random_range(0..256) as f32).collect(), 0).await;
    check("tight clusters", "<=>", |rng| clustered(rng, 64, 20, 0.1), 0).await;
    check("loose clusters", "<=>", |rng| clustered(rng, 64, 200, 1.0), 0).await;
    check("noise", "<=>", NOISE, 0).await;
    check("noise", "<->", NOISE, 200).await;
}

#[tokio::test]
async fn indexes_of_other_types_learn_from_their_expressions_and_find_the_nearest() {
    const KINDS: [(&str, &str, &str); 5] = [
        ("@::halfvec(160)", "halfvec_cosine_ops", "<=>"),
        ("@::vector(160)", "vector_l1_ops", "<+>"),
        ("@::sparsevec(160)", "sparsevec_l2_ops", "<->"),
        ("binary_quantize(@)::bit(160)", "bit_hamming_ops", "<~>"),
        ("binary_quantize(@)::bit(160)", "bit_jaccard_ops", "<%>"),
    ];
    let mut rng = StdRng::seed_from_u64(62);
    let mut vector = || -> Vec<f32> {
        clustered(&mut rng, 160, 30, 0.7).into_iter().map(|x| (x - 0.5).max(0.0)).collect()
    };
    let world = World::new().await;
    let mut s = world.session().await;
    run(&mut s, "create extension vector; create table t (id int primary key, v vector)").await;
    for (form, class, _) in KINDS {
        run(&mut s, &format!("create index on t using hnsw (({}) {class})", form.replace('@', "v"))).await;
    }
    let lines: String = (0..1_200).map(|id| format!("{id}\t{:?}\n", vector())).collect();
    run(&mut s, &format!("copy t from stdin\n\\copy\n{lines}")).await;
    run(&mut s, "analyze t").await;
    learn(&world).await.unwrap();
    assert!(
        table(&world, "t").await.indexes.iter().all(|index| index.near.as_ref().unwrap().lists.is_learnt())
    );
    for (form, class, operator) in KINDS {
        let mut found = 0;
        for _ in 0..QUERIES / 2 {
            let query = form.replace('@', &format!("'{:?}'::vector", vector()));
            let apart = format!("{} {operator} {query}", form.replace('@', "v"));
            let sql = |order: &str| format!("select {apart} from t order by {order} limit {NEAREST}");
            assert!(
                run(&mut s, &format!("explain {}", sql(&apart))).await.contains("Nearest Index Scan"),
                "{class}"
            );
            let numbers =
                |out: String| out.lines().filter_map(|line| line.parse().ok()).collect::<Vec<f64>>();
            // No index has the order of a sum.
            let exact = numbers(run(&mut s, &sql(&format!("({apart}) + 1"))).await);
            found +=
                numbers(run(&mut s, &sql(&apart)).await).iter().filter(|d| **d <= exact[NEAREST - 1]).count();
        }
        assert!(100 * found >= 95 * NEAREST * QUERIES / 2, "{class}: {found}");
    }
}

/// A table whose index was created before its rows, and a session on it.
async fn outgrown(world: &World) -> Session {
    let mut s = world.session().await;
    for sql in [
        "create extension vector; create table t (id int primary key, v vector(2))",
        "create index near on t using hnsw (v vector_l2_ops) with (m = 8); comment on index near is 'kept'",
        "insert into t select n, array[n % 50, n / 50] from generate_series(1, 2500) n",
    ] {
        run(&mut s, sql).await;
    }
    s
}

const LOOK: &str =
    "select oid, pg_get_indexdef(oid), obj_description(oid) from pg_class where relname = 'near'";

#[tokio::test]
async fn analyze_makes_an_index_learn_beside_a_writer() {
    let world = World::new().await;
    let (mut s, mut writer) = (outgrown(&world).await, world.session().await);
    let before = run(&mut s, LOOK).await;
    run(&mut writer, "begin; insert into t values (0, '[99,99]'); update t set v = '[-9,-9]' where id = 7")
        .await;
    let learnt = async {
        run(&mut s, "analyze t").await;
        while !lists(&world).await.is_learnt() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(300), world.factory.services().clone().keep_statistics(learnt))
        .await
        .unwrap();
    run(&mut writer, "commit").await;
    assert_eq!((lists(&world).await.count(), run(&mut s, LOOK).await), (50, before));
    for (query, id) in [("[99,99]", 0), ("[-9,-9]", 7), ("[3,20]", 1003)] {
        let found = run(&mut s, &format!("select id from t order by v <-> '{query}' limit 1")).await;
        assert_eq!(found, format!("[id]\n{id}\nSELECT 1\n"));
    }
    let learnt = table(&world, "t").await;
    learn(&world).await.unwrap();
    assert_eq!(table(&world, "t").await, learnt, "the lists suit the table now");
}

/// Leaves a job that learns the lists of `near` as its node does if it dies after the first step.
async fn leave_learning_behind(world: &World, state: JobState) {
    let mut desc = table(world, "t").await.next();
    let first = IndexId(desc.next_index);
    let old = desc.indexes[0].clone();
    desc.indexes.push(IndexDesc {
        id: first,
        oid: 999_999,
        is_internal: true,
        state: IndexState::WriteOnly,
        ..old
    });
    desc.next_index += 1;
    let left = jobs::left_behind(JobWork::AddIndexes { first, count: 1 }, JobWish::Run, &desc);
    let job = Job { state, statement: "(learn the lists of near)".into(), ..left };
    jobs::commit_change(
        world,
        [CatalogChange::ReplaceTable(Box::new(desc)), CatalogChange::SetJob(Box::new(job))],
    )
    .await;
}

#[tokio::test]
async fn another_node_ends_the_learning_of_a_dead_one() {
    let world = World::new().await;
    let mut s = outgrown(&world).await;
    let (before, old) = (run(&mut s, LOOK).await, table(&world, "t").await);
    leave_learning_behind(&world, JobState::Running).await;
    assert_eq!(run(&mut s, LOOK).await, before, "the replacement is hidden");
    settle(&world).await;
    let ids: Vec<IndexId> = table(&world, "t").await.indexes.iter().map(|index| index.id).collect();
    assert_eq!((ids, run(&mut s, LOOK).await), (vec![IndexId(old.next_index)], before));
    jobs::forget_past(&world);
    settle(&world).await;
    assert_eq!(jobs::keys(&world, old.storage).await, 5_000, "the old entries are gone");
}

#[tokio::test]
async fn learning_gives_way_to_a_migration() {
    for migration in ["alter table t add a int", "begin; alter table t add a int; commit"] {
        let world = World::new().await;
        let mut s = outgrown(&world).await;
        let old = table(&world, "t").await.indexes;
        // Only the migration can end a paused job.
        leave_learning_behind(&world, JobState::Paused).await;
        let adopt = async {
            while jobs::job(&world, jobs::LEFT_BEHIND).await.wish != JobWish::Cancel {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let services = world.factory.services().job_services().unwrap();
            for job in services.adopt_jobs(0).await.unwrap() {
                meridian_background::run_adopted(world.factory.clone(), services.clone(), job).await;
            }
        };
        tokio::join!(run(&mut s, migration), adopt);
        assert_eq!(jobs::job(&world, jobs::LEFT_BEHIND).await.state, JobState::Cancelled);
        assert_eq!(table(&world, "t").await.indexes, old);
    }
}
