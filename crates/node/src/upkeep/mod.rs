//! Jobs that may take long.

pub(crate) mod files;
pub(crate) mod garbage;
pub(crate) mod relief;
pub(crate) mod size;
pub(crate) mod vacuum;
