//! The random inputs of the five transactions (clauses 2.4 to 2.8), and their mix (5.2).

use std::time::Duration;

use rand::Rng;
use rand::rngs::SmallRng;

use super::{DISTRICTS, Scale};

/// The constants of `non_uniform` for last names. Clause 2.1.6.1 wants them 65 to 119 apart.
pub(super) const NAME_SHIFT_OF_LOAD: i32 = 41;
const NAME_SHIFT_OF_RUN: i32 = 130;

/// NURand of clause 2.1.6: a skewed number from 0 to below `count`.
pub(super) fn non_uniform(rng: &mut SmallRng, mask: i32, shift: i32, count: i32) -> i32 {
    ((rng.random_range(0..=mask) | rng.random_range(0..count)) + shift) % count
}

/// One syllable for each digit of a number below 1,000 (clause 4.3.2.3).
pub(super) fn last_name(number: i32) -> String {
    const SYLLABLES: [&str; 10] =
        ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];
    [100, 10, 1].map(|place| SYLLABLES[(number / place % 10) as usize]).concat()
}

/// A district, by its warehouse and its number there.
pub(super) type District = (i32, i32);

pub(super) enum Customer {
    Id(i32),
    LastName(String),
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Line {
    pub(super) item: i32,
    pub(super) supplier: i32,
    pub(super) quantity: i32,
}

/// A transaction with all that its terminal has typed. A retry uses the same input.
pub(super) enum Input {
    NewOrder { district: District, customer: i32, lines: Vec<Line> },
    Payment { district: District, home: District, customer: Customer, cents: i32 },
    OrderStatus { district: District, customer: Customer },
    Delivery { warehouse: i32, carrier: i32 },
    StockLevel { district: District, threshold: i32 },
}

pub(super) const NEW_ORDER: &str = "new order";

impl Input {
    /// The next transaction of the terminal that belongs to `own`.
    pub(super) fn draw(rng: &mut SmallRng, scale: Scale, own: District) -> Input {
        let warehouse = own.0;
        let district = (warehouse, rng.random_range(1..=DISTRICTS));
        match rng.random_range(0..100) {
            0..45 => Input::NewOrder {
                district,
                customer: customer_id(rng, scale),
                lines: lines(rng, scale, warehouse),
            },
            45..88 => {
                let home = if rng.random_bool(0.15) {
                    (other_warehouse(rng, scale, warehouse), rng.random_range(1..=DISTRICTS))
                } else {
                    district
                };
                Input::Payment {
                    district,
                    home,
                    customer: customer(rng, scale),
                    cents: rng.random_range(100..=500_000),
                }
            }
            88..92 => Input::OrderStatus { district, customer: customer(rng, scale) },
            92..96 => Input::Delivery { warehouse, carrier: rng.random_range(1..=10) },
            _ => Input::StockLevel { district: own, threshold: rng.random_range(10..=20) },
        }
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Input::NewOrder { .. } => NEW_ORDER,
            Input::Payment { .. } => "payment",
            Input::OrderStatus { .. } => "order status",
            Input::Delivery { .. } => "delivery",
            Input::StockLevel { .. } => "stock level",
        }
    }

    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Input::OrderStatus { .. } | Input::StockLevel { .. })
    }

    /// The keying time and the think time together (clause 5.2.5).
    pub(super) fn pause(&self, rng: &mut SmallRng) -> Duration {
        let (keying, mean_thinking) = match self {
            Input::NewOrder { .. } => (18.0, 12.0),
            Input::Payment { .. } => (3.0, 12.0),
            Input::OrderStatus { .. } => (2.0, 10.0),
            Input::Delivery { .. } | Input::StockLevel { .. } => (2.0, 5.0),
        };
        Duration::from_secs_f64(keying + mean_thinking * (-rng.random::<f64>().ln()).min(10.0))
    }
}

fn customer_id(rng: &mut SmallRng, scale: Scale) -> i32 {
    1 + non_uniform(rng, 1_023, 307, scale.customers)
}

fn customer(rng: &mut SmallRng, scale: Scale) -> Customer {
    if rng.random_bool(0.6) {
        Customer::LastName(last_name(non_uniform(rng, 255, NAME_SHIFT_OF_RUN, scale.names())))
    } else {
        Customer::Id(customer_id(rng, scale))
    }
}

fn other_warehouse(rng: &mut SmallRng, scale: Scale, own: i32) -> i32 {
    (own + rng.random_range(0..(scale.warehouses - 1).max(1))) % scale.warehouses + 1
}

/// The lines are sorted, so that two orders never deadlock. One order in a hundred ends with an unknown item.
fn lines(rng: &mut SmallRng, scale: Scale, warehouse: i32) -> Vec<Line> {
    let mut lines: Vec<Line> = (0..rng.random_range(5..=15))
        .map(|_| Line {
            item: 1 + non_uniform(rng, 8_191, 4_673, scale.items),
            supplier: if rng.random_bool(0.01) { other_warehouse(rng, scale, warehouse) } else { warehouse },
            quantity: rng.random_range(1..=10),
        })
        .collect();
    if rng.random_bool(0.01) {
        lines[0].item = scale.items + 1;
    }
    lines.sort();
    lines
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn inputs_have_the_shares_of_the_specification() {
        let (mut rng, scale) = (SmallRng::seed_from_u64(1), Scale::standard(3));
        let (mut orders, mut invalid, mut payments, mut remote) = (0, 0, 0, 0);
        for _ in 0..50_000 {
            match Input::draw(&mut rng, scale, (3, 1)) {
                Input::NewOrder { lines, .. } => {
                    assert!(lines.iter().all(|line| (1..=3).contains(&line.supplier)));
                    orders += 1;
                    invalid += i32::from(lines.last().unwrap().item > scale.items);
                }
                Input::Payment { home, .. } => {
                    payments += 1;
                    remote += i32::from(home.0 != 3);
                }
                _ => {}
            }
        }
        assert!((22_000..23_000).contains(&orders) && (170..280).contains(&invalid), "{orders}, {invalid}");
        assert!(
            (21_000..22_000).contains(&payments) && (3_000..3_450).contains(&remote),
            "{payments}, {remote}"
        );
        assert_eq!(last_name(371), "PRICALLYOUGHT");
    }
}
