//! The twelve consistency conditions of clause 3.3.2.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::{Scale, connect, failed};
use crate::{Place, WorkloadError};

/// A condition says that its terms add up to zero for each key. A term is a query of keys and amounts, so a row that is
/// missing on either side shows too.
struct Condition {
    rule: &'static str,
    key: &'static str,
    terms: &'static [&'static str],
}

const DELIVERED_AMOUNTS: &str = "o_w_id, o_d_id, o_c_id, ol_amount FROM orders JOIN order_line
    ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id WHERE ol_delivery_d IS NOT NULL";

const CONDITIONS: [Condition; 12] = [
    Condition {
        rule: "a warehouse has earned the sum of its districts",
        key: "w",
        terms: &["w_id, w_ytd FROM warehouse", "d_w_id, -d_ytd FROM district"],
    },
    Condition {
        rule: "a district's next number follows its last order, which is also its last open one",
        key: "w, d, part",
        terms: &[
            "d_w_id, d_id, 1, 1 - d_next_o_id FROM district",
            "o_w_id, o_d_id, 1, max(o_id) FROM orders GROUP BY 1, 2",
            "d_w_id, d_id, 2, max(no_o_id + 1 - d_next_o_id)
             FROM district JOIN new_order ON no_w_id = d_w_id AND no_d_id = d_id GROUP BY 1, 2",
        ],
    },
    Condition {
        rule: "a district's open orders have no gap",
        key: "w, d",
        terms: &["no_w_id, no_d_id, max(no_o_id) - min(no_o_id) + 1 - count(*) FROM new_order GROUP BY 1, 2"],
    },
    Condition {
        rule: "a district has as many lines as its orders count",
        key: "w, d",
        terms: &["o_w_id, o_d_id, o_ol_cnt FROM orders", "ol_w_id, ol_d_id, -1 FROM order_line"],
    },
    Condition {
        rule: "exactly the open orders lack a carrier",
        key: "w, d, o",
        terms: &[
            "o_w_id, o_d_id, o_id, 1 FROM orders WHERE o_carrier_id IS NULL",
            "no_w_id, no_d_id, no_o_id, -1 FROM new_order",
        ],
    },
    Condition {
        rule: "an order has as many lines as it counts",
        key: "w, d, o",
        terms: &[
            "o_w_id, o_d_id, o_id, o_ol_cnt FROM orders",
            "ol_w_id, ol_d_id, ol_o_id, -1 FROM order_line",
        ],
    },
    Condition {
        rule: "exactly the lines of open orders lack a date of delivery",
        key: "w, d, o",
        terms: &[
            "o_w_id, o_d_id, o_id, o_ol_cnt FROM orders WHERE o_carrier_id IS NULL",
            "ol_w_id, ol_d_id, ol_o_id, -1 FROM order_line WHERE ol_delivery_d IS NULL",
        ],
    },
    Condition {
        rule: "a warehouse has earned the sum of its payments",
        key: "w",
        terms: &["w_id, w_ytd FROM warehouse", "h_w_id, -h_amount FROM history"],
    },
    Condition {
        rule: "a district has earned the sum of its payments",
        key: "w, d",
        terms: &["d_w_id, d_id, d_ytd FROM district", "h_w_id, h_d_id, -h_amount FROM history"],
    },
    Condition {
        rule: "a customer's balance is the deliveries less the payments",
        key: "w, d, c",
        terms: &[
            DELIVERED_AMOUNTS,
            "c_w_id, c_d_id, c_id, -c_balance FROM customer",
            "h_c_w_id, h_c_d_id, h_c_id, -h_amount FROM history",
        ],
    },
    // The specification's form holds only until the first delivery, so this one also counts the deliveries.
    Condition {
        rule: "each order is open, was delivered to a customer, or was loaded as delivered",
        key: "w, d",
        terms: &[
            "o_w_id, o_d_id, 1 FROM orders, loaded WHERE o_id > delivered",
            "no_w_id, no_d_id, -1 FROM new_order",
            "c_w_id, c_d_id, -c_delivery_cnt FROM customer",
        ],
    },
    Condition {
        rule: "a customer's balance and total of payments add up to the deliveries",
        key: "w, d, c",
        terms: &[DELIVERED_AMOUNTS, "c_w_id, c_d_id, c_id, -c_balance - c_ytd_payment FROM customer"],
    },
];

/// Describes the conditions that do not hold. Each is one statement, so other clients may go on meanwhile.
///
/// # Errors
/// No server answers, or it refuses.
pub fn check(places: &[Arc<dyn Place>]) -> BoxFuture<'_, Result<Vec<String>, WorkloadError>> {
    Box::pin(async move {
        let client = connect(places).await?;
        let delivered = Scale::read(&client).await?.delivered();
        let mut violations = Vec::new();
        for (number, Condition { rule, key, terms }) in (1..).zip(CONDITIONS) {
            let terms = terms.join(" UNION ALL SELECT ");
            let sql = format!(
                "WITH loaded (delivered) AS (SELECT {delivered})
             SELECT ROW({key})::text FROM (SELECT {terms}) terms ({key}, amount)
             GROUP BY {key} HAVING sum(amount) <> 0 ORDER BY {key} LIMIT 1"
            );
            if let Some(row) = client.query_opt(&sql, &[]).await.map_err(failed("the final check"))? {
                violations
                    .push(format!("condition {number} fails at ({key}) = {}: {rule}", row.get::<_, &str>(0)));
            }
        }
        Ok(violations)
    })
}
