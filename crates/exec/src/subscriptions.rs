//! Subscriptions in the store.

use std::sync::Arc;

use async_trait::boxed;
use bytes::Bytes;
use meridian_catalog::{DatabaseId, FOLLOW_LEASE, Followed, Follower, Subscription};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{Kv, KvTxn, KvWrite, Locking};
use meridian_types::{Key, NodeId, Span, Timestamp, TtInterval};

use crate::kv_error::sql_error;
use crate::records;

/// The subscriptions of the cluster.
#[derive(Clone)]
pub struct Subscriptions {
    kv: Arc<dyn Kv>,
    /// A client's transaction, whose changes are seen.
    txn: Option<Arc<dyn KvTxn>>,
    /// All changes are a part of `txn`.
    is_part: bool,
}

fn key(database: DatabaseId, name: &str) -> Key {
    let database = DescriptorId::new(u64::from(database.0));
    SystemKey::Subscription { database, name: name.to_owned() }.encode()
}

fn followed_key(oid: u32) -> Key {
    SystemKey::Followed(DescriptorId::new(u64::from(oid))).encode()
}

fn undefined(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("subscription \"{name}\" does not exist"))
}

/// The node follows no more: another one does, or nobody shall.
fn superseded(name: &str) -> SqlError {
    SqlError::new(SqlState::OBJECT_IN_USE, format!("subscription \"{name}\" is followed anew"))
}

impl Subscriptions {
    /// Those in a store.
    pub fn new(kv: Arc<dyn Kv>) -> Self {
        Subscriptions { kv, txn: None, is_part: false }
    }

    /// The subscriptions as a client's transaction sees them. A change commits at once, unless that transaction has
    /// changed the same record, and so holds its lock.
    #[must_use]
    pub fn beside(self, txn: Option<Arc<dyn KvTxn>>) -> Self {
        Subscriptions { txn, ..self }
    }

    /// The same, with all changes as a part of the transaction.
    #[must_use]
    pub fn within(self, txn: Arc<dyn KvTxn>) -> Self {
        Subscriptions { txn: Some(txn), is_part: true, ..self }
    }

    async fn read(&self, key: Key) -> Result<Option<Bytes>> {
        match &self.txn {
            Some(txn) if records::is_written_in(&**txn, &Span::point(&key)) => {
                txn.get(key, Locking::PLAIN).await.map_err(sql_error)
            }
            _ => records::read(&*self.kv, key).await,
        }
    }

    /// The client's transaction, if a change of these records belongs to it.
    fn txn_for(&self, keys: &[Key]) -> Option<Arc<dyn KvTxn>> {
        let txn = self.txn.as_ref()?;
        let is_written = |key: &Key| records::is_written_in(&**txn, &Span::point(key));
        (self.is_part || keys.iter().any(is_written)).then(|| txn.clone())
    }

    async fn change<const N: usize, T>(
        &self,
        keys: [Key; N],
        change: impl Fn(&mut [Option<Bytes>; N], bool) -> Result<T>,
    ) -> Result<T> {
        let txn = self.txn_for(&keys);
        match txn {
            Some(txn) => records::change_in(&*txn, keys, change).await,
            None => records::change(&*self.kv, keys, change).await,
        }
    }

    fn now(&self) -> Result<TtInterval> {
        self.kv.now().map_err(sql_error)
    }

    fn decode(&self, database: DatabaseId, name: &str, row: &[u8]) -> Result<Subscription> {
        Ok(Subscription::decode(database, name, row)?.at(&self.kv.site()))
    }

    /// Makes one.
    ///
    /// # Errors
    /// 42710 where there is one of the name.
    #[boxed]
    pub async fn create(&self, new: &Subscription, followed: &Followed) -> Result<()> {
        let keys = [key(new.database, &new.name), followed_key(new.oid)];
        self.change(keys, |[subscription, places], is_again| {
            let row = new.encode();
            if subscription.as_ref().is_some_and(|found| !is_again || *found != row) {
                let message = format!("subscription \"{}\" already exists", new.name);
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            (*subscription, *places) = (Some(row), Some(followed.encode()));
            Ok(())
        })
        .await
    }

    /// One by name.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn find(&self, database: DatabaseId, name: &str) -> Result<Option<Subscription>> {
        let row = self.read(key(database, name)).await?;
        row.map(|row| self.decode(database, name, &row)).transpose()
    }

    /// All of them.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn list(&self) -> Result<Vec<Subscription>> {
        let rows = match &self.txn {
            Some(txn) => records::read_all_with(&*self.kv, &**txn, SystemKey::subscriptions()).await?,
            None => records::read_all(&*self.kv, SystemKey::subscriptions()).await?,
        };
        let subscription = |(key, row): (Key, Bytes)| match SystemKey::decode(key.as_bytes()) {
            Ok(SystemKey::Subscription { database, name }) => {
                let database = DatabaseId(u32::try_from(database.get()).unwrap_or_default());
                Some(self.decode(database, &name, &row))
            }
            _ => None,
        };
        rows.into_iter().filter_map(subscription).collect()
    }

    /// Waits for the open transaction that has changed the subscription of this name. [`Subscriptions::within`] a
    /// transaction, the name then stays locked.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn lock(&self, database: DatabaseId, name: &str) -> Result<()> {
        self.change([key(database, name)], |_, _| Ok(())).await
    }

    /// Changes one as a part of a client's transaction, which keeps its record locked.
    ///
    /// # Errors
    /// The store's.
    pub async fn alter_in(
        &self,
        txn: &dyn KvTxn,
        of: &Subscription,
        change: impl FnOnce(&mut Subscription),
    ) -> Result<()> {
        let key = key(of.database, &of.name);
        let row = txn.get(key.clone(), Locking::EXCLUSIVE).await.map_err(sql_error)?;
        let found = row.map(|row| Subscription::decode(of.database, &of.name, &row)).transpose()?;
        let Some(mut subscription) = found.filter(|found| (found.oid, found.version) == (of.oid, of.version))
        else {
            return Err(SqlError::conflict("another statement has changed a subscription"));
        };
        change(&mut subscription);
        subscription.version += 1;
        txn.write(vec![KvWrite { key, value: Some(subscription.encode()) }]).await.map_err(sql_error)
    }

    /// `true` if `txn` may have called [`Subscriptions::alter_in`] for this one.
    pub fn is_altered_in(txn: &dyn KvTxn, of: &Subscription) -> bool {
        txn.may_have_written(&Span::point(&key(of.database, &of.name)))
    }

    /// `true` if `txn` has made, changed or dropped one.
    pub fn are_changed_in(txn: &dyn KvTxn) -> bool {
        records::is_written_in(txn, &SystemKey::subscriptions())
    }

    /// How far one is.
    ///
    /// # Errors
    /// The store's.
    #[boxed]
    pub async fn followed(&self, oid: u32) -> Result<Followed> {
        let row = self.read(followed_key(oid)).await?;
        row.map_or_else(|| Ok(Followed::default()), |row| Followed::decode(&row))
    }

    /// Changes one by a statement. It is followed anew then.
    ///
    /// # Errors
    /// 42704 where there is none, and those of the change.
    pub async fn alter<T>(
        &self,
        database: DatabaseId,
        name: &str,
        change: impl Fn(&mut Subscription) -> Result<T>,
    ) -> Result<T> {
        self.change([key(database, name)], |[row], _| {
            let found = row.as_ref().ok_or_else(|| undefined(name))?;
            let mut subscription = self.decode(database, name, found)?;
            let result = change(&mut subscription)?;
            subscription.version += 1;
            *row = Some(subscription.encode());
            Ok(result)
        })
        .await
    }

    /// Changes which tables one has.
    ///
    /// # Errors
    /// The store's.
    pub async fn set_tables(&self, of: &Subscription, change: impl Fn(&mut Followed)) -> Result<()> {
        self.change([followed_key(of.oid)], |[row], _| {
            let mut followed =
                row.as_ref().map_or_else(|| Ok(Followed::default()), |row| Followed::decode(row))?;
            change(&mut followed);
            // Whoever follows knows the old ones.
            followed.token = 0;
            *row = Some(followed.encode());
            Ok(())
        })
        .await
    }

    /// Gives one another name.
    ///
    /// # Errors
    /// 42704 where there is none, 42710 where the name is taken.
    #[boxed]
    pub async fn rename(&self, database: DatabaseId, name: &str, to: &str) -> Result<()> {
        self.change([key(database, name), key(database, to)], |[old, new], is_again| {
            match (old.take(), &new) {
                (None, Some(_)) if is_again => Ok(()),
                (None, _) => Err(undefined(name)),
                (Some(_), Some(_)) => {
                    let message = format!("subscription \"{to}\" already exists");
                    Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
                }
                (Some(row), None) => {
                    let mut subscription = self.decode(database, to, &row)?;
                    subscription.version += 1;
                    *new = Some(subscription.encode());
                    Ok(())
                }
            }
        })
        .await
    }

    /// Removes one.
    ///
    /// # Errors
    /// 42704 where there is none.
    #[boxed]
    pub async fn drop(&self, of: &Subscription) -> Result<()> {
        let keys = [key(of.database, &of.name), followed_key(of.oid)];
        self.change(keys, |[subscription, places], is_again| {
            if subscription.is_none() && !is_again {
                return Err(undefined(&of.name));
            }
            (*subscription, *places) = (None, None);
            Ok(())
        })
        .await
    }

    /// A node begins to follow one, unless another node does: how far it is.
    ///
    /// # Errors
    /// 42704 where it was dropped.
    #[boxed]
    pub async fn claim(&self, of: &Subscription, node: NodeId, token: u64) -> Result<Option<Followed>> {
        let now = self.now()?;
        let keys = [key(of.database, &of.name), followed_key(of.oid)];
        self.change(keys, |[row, places], _| {
            let found = row.as_ref().ok_or_else(|| undefined(&of.name))?;
            let mut subscription = self.decode(of.database, &of.name, found)?;
            let is_free = subscription.follower(now).is_none_or(|follower| follower.token == token);
            if !subscription.is_enabled || !is_free {
                return Ok(None);
            }
            subscription.follower = Some(Follower { node, token, until: now.latest() + FOLLOW_LEASE });
            let followed =
                places.as_ref().map_or_else(|| Ok(Followed::default()), |row| Followed::decode(row))?;
            let followed = Followed { token, ..followed };
            (*row, *places) = (Some(subscription.encode()), Some(followed.encode()));
            Ok(Some(followed))
        })
        .await
    }

    /// The node goes on, and stores [`Subscription::caught_up`] if it has learnt that time.
    ///
    /// # Errors
    /// 55006 where it shall not, or another statement says how.
    #[boxed]
    pub async fn renew(&self, of: &Subscription, token: u64, caught_up: Option<Timestamp>) -> Result<()> {
        let now = self.now()?;
        self.held(of, token, |subscription| {
            if subscription.version != of.version || !subscription.is_enabled {
                return Err(superseded(&of.name));
            }
            subscription.follower =
                subscription.follower.map(|f| Follower { until: now.latest() + FOLLOW_LEASE, ..f });
            subscription.error = None;
            // The publisher's clock may be ahead of this cluster's.
            subscription.caught_up = caught_up.or(subscription.caught_up).map(|at| at.min(now.latest()));
            Ok(())
        })
        .await
    }

    /// The node follows no more, and says why.
    ///
    /// # Errors
    /// 55006 where another one follows already.
    #[boxed]
    pub async fn release(&self, of: &Subscription, token: u64, error: Option<(String, bool)>) -> Result<()> {
        self.held(of, token, |subscription| {
            subscription.follower = None;
            if let Some((message, is_of_changes)) = &error {
                subscription.error = Some(message.clone());
                subscription.is_enabled &= !(subscription.stops_on_error && *is_of_changes);
            }
            Ok(())
        })
        .await
    }

    async fn held(
        &self,
        of: &Subscription,
        token: u64,
        change: impl Fn(&mut Subscription) -> Result<()>,
    ) -> Result<()> {
        self.change([key(of.database, &of.name)], |[row], _| {
            let found = row.as_ref().ok_or_else(|| superseded(&of.name))?;
            let mut subscription = self.decode(of.database, &of.name, found)?;
            if subscription.oid != of.oid || subscription.follower.is_none_or(|f| f.token != token) {
                return Err(superseded(&of.name));
            }
            change(&mut subscription)?;
            *row = Some(subscription.encode());
            Ok(())
        })
        .await
    }

    /// Writes how far one is where no change had to be applied.
    ///
    /// # Errors
    /// 55006 where another node follows.
    #[boxed]
    pub async fn pass(&self, of: &Subscription, followed: &Followed) -> Result<()> {
        self.change([followed_key(of.oid)], |[row], _| {
            let known = row.as_ref().map(|row| Followed::decode(row)).transpose()?;
            if known.is_none_or(|known| known.token != followed.token) {
                return Err(superseded(&of.name));
            }
            *row = Some(followed.encode());
            Ok(())
        })
        .await
    }

    /// Writes how far one is within the transaction that applies its changes.
    ///
    /// # Errors
    /// 55006 where another node follows.
    #[boxed]
    pub async fn note(txn: &dyn KvTxn, of: &Subscription, followed: &Followed) -> Result<()> {
        let key = followed_key(of.oid);
        let row = txn.get(key.clone(), Locking::EXCLUSIVE).await.map_err(sql_error)?;
        let known = row.map(|row| Followed::decode(&row)).transpose()?;
        if known.is_none_or(|known| known.token != followed.token) {
            return Err(superseded(&of.name));
        }
        txn.write(vec![KvWrite { key, value: Some(followed.encode()) }]).await.map_err(sql_error)
    }
}
