//! A workload derived from TPC-C, revision 5.11, whose clauses the comments cite. Its results are not audited ones.
//!
//! It measures throughput, so it differs from the other workloads: its clients prepare their statements, retry after a
//! conflict, and record no history. The consistency conditions of the specification judge the tables afterwards.

mod checks;
mod inputs;
mod load;
mod regions;
mod run;
mod transactions;

use std::sync::Arc;

use tokio_postgres::{Client, Error};

pub use checks::check;
pub use load::load;
pub use regions::Layout;
pub use run::{Pace, Report, Running, start};

use crate::{Place, WorkloadError};

/// The workload's name on the command line.
pub const NAME: &str = "tpcc";

/// The tables have a schema of their own, since applications use names like `orders` too.
const ENTER_SCHEMA: &str = "SET search_path = tpcc";

const DISTRICTS: i32 = 10;

/// The size of the tables.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    /// Warehouses, of ten districts each.
    pub warehouses: i32,
    /// Customers, and initial orders, of each district.
    pub customers: i32,
    /// Items, of which each warehouse has a stock.
    pub items: i32,
}

impl Scale {
    /// The sizes of the specification: about 500,000 rows for each warehouse.
    pub fn standard(warehouses: i32) -> Scale {
        Scale { warehouses, customers: 3_000, items: 100_000 }
    }

    /// A thirtieth of those rows, for a quick trial.
    pub fn small(warehouses: i32) -> Scale {
        Scale { warehouses, customers: 100, items: 3_000 }
    }

    async fn read(client: &Client) -> Result<Scale, WorkloadError> {
        let sizes = "SELECT (SELECT max(w_id) FROM warehouse), (SELECT max(i_id) FROM item),
                            (SELECT max(c_id) FROM customer WHERE c_w_id = 1 AND c_d_id = 1)";
        let scale = client.query_one(sizes, &[]).await.and_then(|row| {
            Ok(Scale { warehouses: row.try_get(0)?, items: row.try_get(1)?, customers: row.try_get(2)? })
        });
        scale.map_err(failed("reading the tables of `workload init tpcc`"))
    }

    /// The initial orders of a district that are already delivered.
    fn delivered(self) -> i32 {
        self.customers * 7 / 10
    }

    /// The number of different last names.
    fn names(self) -> i32 {
        self.customers.min(1_000)
    }
}

fn failed(step: &'static str) -> impl Fn(Error) -> WorkloadError {
    move |error| WorkloadError::Statement { step, error }
}

async fn connect(places: &[Arc<dyn Place>]) -> Result<Client, WorkloadError> {
    let client = crate::run::connect_any(places).await?;
    client.batch_execute(ENTER_SCHEMA).await.map_err(failed("setup"))?;
    Ok(client)
}
