//! Forwards the methods of `KvTxn` that a wrapper leaves alone.
//!
//! Most methods have a default, so a wrapper that forgot one would compile and hide it from the store. Wrappers
//! therefore deny `clippy::missing_trait_methods`. Methods that read or write rows have no arm here: each wrapper must
//! decide about those itself.

/// `forward!(id, commit)` defines these methods as calls of the same methods of `self.kv`.
#[macro_export]
macro_rules! forward {
    (fn $name:ident($($arg:ident: $ty:ty),*) $(-> $result:ty)?) => {
        fn $name(&self $(, $arg: $ty)*) $(-> $result)? {
            self.kv.$name($($arg),*)
        }
    };
    // The signature that `async_trait` gives the method.
    (async fn $name:ident($($arg:ident: $ty:ty),*) -> $result:ty) => {
        fn $name<'call>(
            &'call self $(, $arg: $ty)*
        ) -> std::pin::Pin<Box<dyn Future<Output = $result> + Send + 'call>> {
            self.kv.$name($($arg),*)
        }
    };
    (@ id) => { $crate::forward!(fn id() -> Option<meridian_types::TxnId>); };
    (@ read_timestamp) => { $crate::forward!(fn read_timestamp() -> Option<meridian_types::Timestamp>); };
    (@ reads) => { $crate::forward!(fn reads() -> $crate::Reads); };
    (@ begin_statement) => { $crate::forward!(fn begin_statement()); };
    (@ swap_snapshot) => {
        $crate::forward!(fn swap_snapshot(at: Option<meridian_types::Timestamp>) -> Option<meridian_types::Timestamp>);
    };
    (@ take_snapshot) => { $crate::forward!(fn take_snapshot()); };
    (@ newest_under) => { $crate::forward!(fn newest_under(weakest: $crate::ReadLock) -> meridian_types::Timestamp); };
    (@ newest_locked) => { $crate::forward!(fn newest_locked() -> meridian_types::Timestamp); };
    (@ begin_again) => { $crate::forward!(fn begin_again(may_undo: bool) -> bool); };
    (@ undo_statement) => { $crate::forward!(async fn undo_statement() -> Result<(), $crate::KvError>); };
    (@ open_sight) => { $crate::forward!(fn open_sight() -> $crate::Sight); };
    (@ close_sight) => { $crate::forward!(fn close_sight(sight: $crate::Sight)); };
    (@ refresh) => { $crate::forward!(async fn refresh() -> Result<bool, $crate::KvError>); };
    (@ catch_up) => { $crate::forward!(async fn catch_up() -> Result<bool, $crate::KvError>); };
    (@ may_have_read) => { $crate::forward!(fn may_have_read(span: &meridian_types::Span) -> bool); };
    (@ take_precedence) => { $crate::forward!(fn take_precedence()); };
    (@ set_batching) => { $crate::forward!(fn set_batching(batching: $crate::Batching)); };
    (@ has_late_locks) => { $crate::forward!(fn has_late_locks() -> bool); };
    (@ take_late_locks) => { $crate::forward!(async fn take_late_locks() -> Result<(), $crate::KvError>); };
    (@ end_statement) => { $crate::forward!(fn end_statement()); };
    (@ stretches) => { $crate::forward!(fn stretches(span: meridian_types::Span) -> Vec<$crate::Stretch>); };
    (@ savepoint) => { $crate::forward!(fn savepoint() -> $crate::Savepoint); };
    (@ release) => { $crate::forward!(fn release(savepoint: $crate::Savepoint)); };
    (@ rollback_to) => {
        $crate::forward!(async fn rollback_to(savepoint: $crate::Savepoint) -> Result<(), $crate::KvError>);
    };
    (@ set_lock_timeout) => { $crate::forward!(fn set_lock_timeout(timeout: Option<std::time::Duration>)); };
    (@ set_hedging) => { $crate::forward!(fn set_hedging(on: bool)); };
    (@ set_tying) => { $crate::forward!(fn set_tying(on: bool)); };
    (@ read_nearby) => { $crate::forward!(fn read_nearby(on: bool)); };
    (@ leave_locks) => { $crate::forward!(fn leave_locks(on: bool)); };
    (@ limit_bytes) => { $crate::forward!(fn limit_bytes(max: usize)); };
    (@ limit_commit_timestamp) => { $crate::forward!(fn limit_commit_timestamp(max: meridian_types::Timestamp)); };
    (@ raise_commit_timestamp) => { $crate::forward!(fn raise_commit_timestamp(min: meridian_types::Timestamp)); };
    (@ stamp_at_commit) => {
        $crate::forward!(fn stamp_at_commit(by: std::sync::Arc<dyn $crate::Stamper>) -> Result<(), $crate::KvError>);
    };
    (@ lead_beside) => {
        $crate::forward!(fn lead_beside(key: &meridian_types::Key) -> Option<std::time::Duration>);
    };
    (@ written_bytes) => { $crate::forward!(fn written_bytes() -> usize); };
    (@ may_have_written) => { $crate::forward!(fn may_have_written(span: &meridian_types::Span) -> bool); };
    (@ buffered) => { $crate::forward!(fn buffered(span: &meridian_types::Span) -> Option<Vec<$crate::KvWrite>>); };
    (@ discard_writes) => { $crate::forward!(fn discard_writes(span: &meridian_types::Span)); };
    (@ is_large) => { $crate::forward!(fn is_large() -> bool); };
    (@ expect_several_reads) => { $crate::forward!(fn expect_several_reads() -> Result<(), $crate::KvError>); };
    (@ held_bytes) => { $crate::forward!(fn held_bytes() -> usize); };
    (@ send_buffer) => { $crate::forward!(async fn send_buffer() -> Result<(), $crate::KvError>); };
    (@ send_ahead) => { $crate::forward!(async fn send_ahead() -> Result<(), $crate::KvError>); };
    (@ lock_for_hold) => {
        $crate::forward!(async fn lock_for_hold() -> Result<$crate::Held, $crate::KvError>);
    };
    (@ hold) => { $crate::forward!(async fn hold() -> Result<bytes::Bytes, $crate::KvError>); };
    (@ commit) => {
        $crate::forward!(async fn commit() -> Result<Option<meridian_types::Timestamp>, $crate::KvError>);
    };
    (@ take_traffic) => { $crate::forward!(fn take_traffic() -> $crate::Traffic); };
    (@ take_waits) => { $crate::forward!(fn take_waits() -> $crate::Waits); };
    (@ stop_commit) => { $crate::forward!(fn stop_commit()); };
    (@ rollback) => { $crate::forward!(async fn rollback() -> ()); };
    (@ rollback_confirmed) => { $crate::forward!(async fn rollback_confirmed() -> Result<(), $crate::KvError>); };
    ($($name:ident),+ $(,)?) => { $($crate::forward!(@ $name);)+ };
}
