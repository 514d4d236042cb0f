//! The recall of vector indexes at their defaults, on seeded data of many shapes.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{World, run_block};
use crate::Session;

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

/// Asserts a recall of 0.95, with and without a condition. The index is created after `early` of the rows.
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
    for (condition, every) in [("", 1), ("where id % 7 <> 1 and id % 7 not in (2, 3, 4, 5, 6)", 7)] {
        let mut found = 0;
        for _ in 0..QUERIES {
            let query = shape(&mut rng);
            let sql =
                format!("select id from t {condition} order by v {operator} '{query:?}' limit {NEAREST}");
            assert!(
                run(&mut s, &format!("explain {sql}")).await.contains("Nearest Index Scan"),
                "{name} {condition}"
            );
            let mut exact: Vec<f64> =
                all.iter().step_by(every).map(|v| distance(operator, &query, v)).collect();
            let farthest = *exact.select_nth_unstable_by(NEAREST - 1, f64::total_cmp).1;
            let answer = run(&mut s, &sql).await;
            let ids = answer.lines().filter_map(|line| line.parse::<usize>().ok());
            found += ids.filter(|id| distance(operator, &query, &all[*id]) <= farthest).count();
        }
        let recall = found as f64 / (QUERIES * NEAREST) as f64;
        assert!(recall >= 0.95, "{name}, {operator} {condition}, indexed after {early} rows: {recall}");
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
    check("noise", "<=>", NOISE, 0).await;
    check("noise", "<->", NOISE, 200).await;
}
