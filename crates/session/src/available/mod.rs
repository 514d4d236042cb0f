//! Transactions of a session on [available tables](meridian_services::available).

mod commit;
mod consistency;
mod refusals;

pub(crate) use consistency::Availability;
