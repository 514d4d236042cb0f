//! The five transactions (clauses 2.4 to 2.8), with one round trip for each statement.
//!
//! Rows change by relative updates or under a lock, so the consistency conditions hold at READ COMMITTED too.

use std::collections::HashMap;

use meridian_history::Isolation;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, Row, Statement};

use super::DISTRICTS;
use super::inputs::{Customer, District, Input, Line};

type Parameters<'a> = &'a [&'a (dyn ToSql + Sync)];

/// A connection with its prepared statements.
pub(super) struct Terminal {
    client: Client,
    prepared: HashMap<String, Statement>,
}

/// The way in which a transaction wants to end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Commit,
    Rollback,
}

impl Terminal {
    pub(super) fn new(client: Client) -> Terminal {
        Terminal { client, prepared: HashMap::new() }
    }

    /// Runs a transaction up to its end.
    pub(super) async fn run(&mut self, input: &Input, isolation: Isolation) -> Result<End, Error> {
        let access = if input.is_read_only() { " READ ONLY" } else { "" };
        self.query(&format!("BEGIN ISOLATION LEVEL {}{access}", isolation.sql()), &[]).await?;
        match input {
            Input::NewOrder { district, customer, lines } => {
                return self.new_order(*district, *customer, lines).await;
            }
            Input::Payment { district, home, customer, cents } => {
                self.payment(*district, *home, customer, *cents).await?
            }
            Input::OrderStatus { district, customer } => self.order_status(*district, customer).await?,
            Input::Delivery { warehouse, carrier } => {
                for d in 1..=DISTRICTS {
                    self.deliver((*warehouse, d), *carrier).await?;
                }
            }
            Input::StockLevel { district, threshold } => self.stock_level(*district, *threshold).await?,
        }
        Ok(End::Commit)
    }

    pub(super) async fn end(&self, end: End) -> Result<(), Error> {
        self.client.batch_execute(if end == End::Commit { "COMMIT" } else { "ROLLBACK" }).await
    }

    async fn new_order(&mut self, (w, d): District, c: i32, lines: &[Line]) -> Result<End, Error> {
        self.one("SELECT w_tax FROM warehouse WHERE w_id = $1", &[&w]).await?;
        let sql = "UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = $1 AND d_id = $2
                   RETURNING d_next_o_id - 1, d_tax";
        let o: i32 = self.one(sql, &[&w, &d]).await?.try_get(0)?;
        let sql = "SELECT c_discount, c_last, c_credit FROM customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3";
        self.one(sql, &[&w, &d, &c]).await?;
        let all_local = i32::from(lines.iter().all(|line| line.supplier == w));
        let sql = "INSERT INTO orders VALUES ($1, $2, $3, $4, now(), NULL, $5, $6)";
        self.query(sql, &[&w, &d, &o, &c, &(lines.len() as i32), &all_local]).await?;
        self.query("INSERT INTO new_order VALUES ($1, $2, $3)", &[&w, &d, &o]).await?;
        let take = format!(
            "UPDATE stock SET s_quantity = s_quantity - $3 + CASE WHEN s_quantity - $3 < 10 THEN 91 ELSE 0 END,
                 s_ytd = s_ytd + $3, s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + $4
             WHERE s_w_id = $1 AND s_i_id = $2 RETURNING s_dist_{d:02}, s_quantity, s_data"
        );
        for (number, Line { item, supplier, quantity }) in (1_i32..).zip(lines) {
            let sql = "SELECT (i_price * 100)::int, i_name, i_data FROM item WHERE i_id = $1";
            let Some(found) = self.query(sql, &[item]).await?.pop() else { return Ok(End::Rollback) };
            let cents = quantity * found.try_get::<_, i32>(0)?;
            let info: String =
                self.one(&take, &[supplier, item, quantity, &i32::from(*supplier != w)]).await?.try_get(0)?;
            let sql = "INSERT INTO order_line VALUES ($1, $2, $3, $4, $5, $6, NULL, $7, $8::int * 0.01, $9)";
            self.query(sql, &[&w, &d, &o, &number, item, supplier, quantity, &cents, &info]).await?;
        }
        Ok(End::Commit)
    }

    async fn payment(
        &mut self,
        (w, d): District,
        home: District,
        customer: &Customer,
        cents: i32,
    ) -> Result<(), Error> {
        let sql = "UPDATE warehouse SET w_ytd = w_ytd + $2::int * 0.01 WHERE w_id = $1
                   RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip";
        let warehouse: String = self.one(sql, &[&w, &cents]).await?.try_get(0)?;
        let sql = "UPDATE district SET d_ytd = d_ytd + $3::int * 0.01 WHERE d_w_id = $1 AND d_id = $2
                   RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip";
        let district: String = self.one(sql, &[&w, &d, &cents]).await?.try_get(0)?;
        let (c, (c_w, c_d)) = (self.customer_id(home, customer).await?, home);
        let note = format!("{c} {c_d} {c_w} {d} {w} {}.{:02} ", cents / 100, cents % 100);
        let sql = "UPDATE customer SET c_balance = c_balance - $4::int * 0.01,
                       c_ytd_payment = c_ytd_payment + $4::int * 0.01, c_payment_cnt = c_payment_cnt + 1,
                       c_data = CASE c_credit WHEN 'BC' THEN left($5::text || c_data, 500) ELSE c_data END
                   WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3
                   RETURNING c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip, c_phone,
                       c_since, c_credit, c_credit_lim, c_discount, c_balance,
                       CASE c_credit WHEN 'BC' THEN left(c_data, 200) END";
        self.one(sql, &[&c_w, &c_d, &c, &cents, &note]).await?;
        let sql = "INSERT INTO history VALUES ($1, $2, $3, $4, $5, now(), $6::int * 0.01, $7)";
        self.query(sql, &[&c_w, &c_d, &c, &w, &d, &cents, &format!("{warehouse}    {district}")])
            .await
            .map(drop)
    }

    async fn order_status(&mut self, (w, d): District, customer: &Customer) -> Result<(), Error> {
        let c = self.customer_id((w, d), customer).await?;
        let sql = "SELECT c_balance, c_first, c_middle, c_last FROM customer
                   WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3";
        self.one(sql, &[&w, &d, &c]).await?;
        let sql = "SELECT o_id, o_entry_d, o_carrier_id FROM orders
                   WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3 ORDER BY o_id DESC LIMIT 1";
        let o: i32 = self.one(sql, &[&w, &d, &c]).await?.try_get(0)?;
        let sql = "SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line
                   WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3";
        self.query(sql, &[&w, &d, &o]).await.map(drop)
    }

    /// Delivers the oldest open order of a district, if there is one.
    async fn deliver(&mut self, (w, d): District, carrier: i32) -> Result<(), Error> {
        let sql = "SELECT no_o_id FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 ORDER BY no_o_id LIMIT 1 FOR UPDATE";
        let Some(oldest) = self.query(sql, &[&w, &d]).await?.pop() else { return Ok(()) };
        let o: i32 = oldest.try_get(0)?;
        let sql = "DELETE FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 AND no_o_id = $3";
        self.query(sql, &[&w, &d, &o]).await?;
        let sql = "UPDATE orders SET o_carrier_id = $4 WHERE o_w_id = $1 AND o_d_id = $2 AND o_id = $3 RETURNING o_c_id";
        let c: i32 = self.one(sql, &[&w, &d, &o, &carrier]).await?.try_get(0)?;
        let sql =
            "UPDATE order_line SET ol_delivery_d = now() WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3
                   RETURNING (ol_amount * 100)::int";
        let lines = self.query(sql, &[&w, &d, &o]).await?;
        let cents = lines.iter().map(|line| line.try_get::<_, i32>(0)).sum::<Result<i32, _>>()?;
        let sql =
            "UPDATE customer SET c_balance = c_balance + $4::int * 0.01, c_delivery_cnt = c_delivery_cnt + 1
                   WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3";
        self.query(sql, &[&w, &d, &c, &cents]).await.map(drop)
    }

    async fn stock_level(&mut self, (w, d): District, threshold: i32) -> Result<(), Error> {
        let sql = "SELECT d_next_o_id FROM district WHERE d_w_id = $1 AND d_id = $2";
        let next: i32 = self.one(sql, &[&w, &d]).await?.try_get(0)?;
        let sql = "SELECT count(DISTINCT s_i_id) FROM order_line JOIN stock ON s_w_id = ol_w_id AND s_i_id = ol_i_id
                   WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id >= $3 AND ol_o_id < $4 AND s_quantity < $5";
        self.one(sql, &[&w, &d, &(next - 20), &next, &threshold]).await.map(drop)
    }

    /// A name stands for the middle one of its customers. Without any the id is 0, which fails the next statement.
    async fn customer_id(&mut self, (w, d): District, customer: &Customer) -> Result<i32, Error> {
        let name = match customer {
            Customer::Id(id) => return Ok(*id),
            Customer::LastName(name) => name,
        };
        let sql =
            "SELECT c_id FROM customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3 ORDER BY c_first";
        let rows = self.query(sql, &[&w, &d, name]).await?;
        rows.get(rows.len().saturating_sub(1) / 2).map_or(Ok(0), |row| row.try_get(0))
    }

    async fn query(&mut self, sql: &str, parameters: Parameters<'_>) -> Result<Vec<Row>, Error> {
        let statement = self.prepare(sql).await?;
        self.client.query(&statement, parameters).await
    }

    async fn one(&mut self, sql: &str, parameters: Parameters<'_>) -> Result<Row, Error> {
        let statement = self.prepare(sql).await?;
        self.client.query_one(&statement, parameters).await
    }

    async fn prepare(&mut self, sql: &str) -> Result<Statement, Error> {
        if let Some(statement) = self.prepared.get(sql) {
            return Ok(statement.clone());
        }
        let statement = self.client.prepare(sql).await?;
        self.prepared.insert(sql.to_owned(), statement.clone());
        Ok(statement)
    }
}
