//! Moves a PostgreSQL database into a cluster, and compares the two.
