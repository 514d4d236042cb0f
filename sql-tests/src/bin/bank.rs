//! The client of `drills/drivers` for tokio-postgres. Arguments: the port and the number of rounds.

use tokio_postgres::{Client, Error};

const DEPOSIT: &str = "UPDATE account SET balance = balance + 1 WHERE number = $1";
const MOVE: &str = "UPDATE account SET balance = balance + $1, moves = moves + 1 WHERE number = $2";

async fn batch(db: &mut Client, number: i32) -> Result<(), Error> {
    let block = db.transaction().await?;
    let statement = block.prepare(MOVE).await?;
    let send = async |amount: i32, number: i32| block.execute(&statement, &[&amount, &number]).await;
    // Requests that are polled together are sent in a pipeline.
    let (debit, credit) = tokio::join!(send(-5, number), send(5, number + 1));
    debit.and(credit)?;
    block.commit().await
}

async fn cursor(db: &mut Client, number: i32) -> Result<(), Error> {
    let block = db.transaction().await?;
    let portal = block.bind("SELECT id FROM account ORDER BY id", &[]).await?;
    let first = block.query_portal(&portal, 3).await?;
    block.execute(MOVE, &[&0, &number]).await?;
    assert_eq!(first.len() + block.query_portal(&portal, 20).await?.len(), 10);
    block.commit().await
}

fn report(kind: &str, result: Result<(), Error>) {
    let code = result.as_ref().err().map(|error| error.code().expect("the server has answered").code());
    println!("{kind} {}", code.unwrap_or("ok"));
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [port, rounds] = &args[..] else { return Err("usage: bank PORT ROUNDS".into()) };
    let mut db =
        meridian_sql_tests::connect(&format!("host=127.0.0.1 port={port} user=root dbname=defaultdb"))
            .await?;
    db.batch_execute("CALL await_others()").await?;
    for number in (0..3).cycle().take(rounds.parse()?) {
        report("lone", db.execute(DEPOSIT, &[&number]).await.map(drop));
        report("batch", batch(&mut db, number).await);
        report("cursor", cursor(&mut db, number).await);
    }
    Ok(())
}
