//! Values and functions against PostgreSQL's answers, their laws and their limits.

mod bounded;
mod golden;
mod properties;
mod total;
