//! What the unit tests share with those of whole sessions.

#[allow(dead_code, reason = "the unit tests need only a part")]
#[path = "../tests/world.rs"]
mod world;

use meridian_session::SessionFactory;
pub(crate) use world::{TextSink, World};

fn with_runner(factory: SessionFactory) -> SessionFactory {
    factory
}
