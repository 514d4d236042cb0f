//! Forwards the methods of `KvTxn` that a wrapper leaves alone.
//!
//! Most methods have a default, so a wrapper that forgot one would compile and hide it from the store. Wrappers
//! therefore deny `clippy::missing_trait_methods`. Methods that read or write rows have no arm here: each wrapper must
//! decide about those itself.

/// `forward!(id, commit)` defines these methods as calls of the same methods of `self.kv`.
macro_rules! forward {
    (fn $name:ident($($arg:ident: $ty:ty),*) $(-> $result:ty)?) => {
        fn $name(&self $(, $arg: $ty)*) $(-> $result)? {
            self.kv.$name($($arg),*)
        }
    };
    // The signature that `async_trait` gives the method.
    (async fn $name:ident($($arg:ident: $ty:ty),*) -> $result:ty) => {
        fn $name<'own, 'call>(&'own self $(, $arg: $ty)*) -> futures::future::BoxFuture<'call, $result>
        where
            'own: 'call,
            Self: 'call,
        {
            self.kv.$name($($arg),*)
        }
    };
    (@ id) => { forward!(fn id() -> Option<meridian_types::TxnId>); };
    (@ read_timestamp) => { forward!(fn read_timestamp() -> Option<meridian_types::Timestamp>); };
    (@ reads) => { forward!(fn reads() -> meridian_kv_api::Reads); };
    (@ begin_statement) => { forward!(fn begin_statement()); };
    (@ swap_snapshot) => {
        forward!(fn swap_snapshot(at: Option<meridian_types::Timestamp>) -> Option<meridian_types::Timestamp>);
    };
    (@ begin_again) => { forward!(fn begin_again() -> bool); };
    (@ refresh) => { forward!(async fn refresh() -> Result<bool, meridian_kv_api::KvError>); };
    (@ catch_up) => { forward!(async fn catch_up() -> Result<bool, meridian_kv_api::KvError>); };
    (@ may_have_read) => { forward!(fn may_have_read(span: &meridian_types::Span) -> bool); };
    (@ take_precedence) => { forward!(fn take_precedence()); };
    (@ set_batching) => { forward!(fn set_batching(batching: meridian_kv_api::Batching)); };
    (@ has_late_locks) => { forward!(fn has_late_locks() -> bool); };
    (@ take_late_locks) => { forward!(async fn take_late_locks() -> Result<(), meridian_kv_api::KvError>); };
    (@ end_statement) => { forward!(fn end_statement()); };
    (@ stretches) => { forward!(fn stretches(span: meridian_types::Span) -> Vec<meridian_kv_api::Stretch>); };
    (@ savepoint) => { forward!(fn savepoint() -> meridian_kv_api::Savepoint); };
    (@ release) => { forward!(fn release(savepoint: meridian_kv_api::Savepoint)); };
    (@ rollback_to) => {
        forward!(async fn rollback_to(savepoint: meridian_kv_api::Savepoint) -> Result<(), meridian_kv_api::KvError>);
    };
    (@ set_lock_timeout) => { forward!(fn set_lock_timeout(timeout: Option<std::time::Duration>)); };
    (@ set_hedging) => { forward!(fn set_hedging(on: bool)); };
    (@ set_tying) => { forward!(fn set_tying(on: bool)); };
    (@ read_nearby) => { forward!(fn read_nearby(on: bool)); };
    (@ leave_locks) => { forward!(fn leave_locks(on: bool)); };
    (@ limit_bytes) => { forward!(fn limit_bytes(max: usize)); };
    (@ limit_commit_timestamp) => { forward!(fn limit_commit_timestamp(max: meridian_types::Timestamp)); };
    (@ raise_commit_timestamp) => { forward!(fn raise_commit_timestamp(min: meridian_types::Timestamp)); };
    (@ written_bytes) => { forward!(fn written_bytes() -> usize); };
    (@ may_have_written) => { forward!(fn may_have_written(span: &meridian_types::Span) -> bool); };
    (@ buffered) => { forward!(fn buffered(span: &meridian_types::Span) -> Option<Vec<meridian_kv_api::KvWrite>>); };
    (@ discard_writes) => { forward!(fn discard_writes(span: &meridian_types::Span)); };
    (@ is_large) => { forward!(fn is_large() -> bool); };
    (@ expect_several_reads) => { forward!(fn expect_several_reads() -> Result<(), meridian_kv_api::KvError>); };
    (@ held_bytes) => { forward!(fn held_bytes() -> usize); };
    (@ send_buffer) => { forward!(async fn send_buffer() -> Result<(), meridian_kv_api::KvError>); };
    (@ send_ahead) => { forward!(async fn send_ahead() -> Result<(), meridian_kv_api::KvError>); };
    (@ lock_for_hold) => {
        forward!(async fn lock_for_hold() -> Result<meridian_kv_api::Held, meridian_kv_api::KvError>);
    };
    (@ hold) => { forward!(async fn hold() -> Result<bytes::Bytes, meridian_kv_api::KvError>); };
    (@ commit) => {
        forward!(async fn commit() -> Result<Option<meridian_types::Timestamp>, meridian_kv_api::KvError>);
    };
    (@ take_traffic) => { forward!(fn take_traffic() -> meridian_kv_api::Traffic); };
    (@ take_waits) => { forward!(fn take_waits() -> meridian_kv_api::Waits); };
    (@ stop_commit) => { forward!(fn stop_commit()); };
    (@ rollback) => { forward!(async fn rollback() -> ()); };
    (@ rollback_confirmed) => { forward!(async fn rollback_confirmed() -> Result<(), meridian_kv_api::KvError>); };
    ($($name:ident),+ $(,)?) => { $(forward!(@ $name);)+ };
}

pub(crate) use forward;
