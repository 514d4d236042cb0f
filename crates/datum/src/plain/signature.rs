//! The types of this folder as the signatures of other folders name them.

use super::{access_item, bits, cstring, inet, lsn, mac, money, search, tid, time_tz, xid};
use crate::func::Ty;

pub(crate) const ACLITEM: Ty = Ty::Plain(&access_item::ACLITEM);
pub(crate) const BITS: Ty = Ty::Plain(&bits::BIT);
pub(crate) const CID: Ty = Ty::Plain(&xid::CID);
pub(crate) const CIDR: Ty = Ty::Plain(&inet::CIDR);
pub(crate) const CSTRING: Ty = Ty::Plain(&cstring::CSTRING);
pub(crate) const INET: Ty = Ty::Plain(&inet::INET);
pub(crate) const LSN: Ty = Ty::Plain(&lsn::PG_LSN);
pub(crate) const MACADDR: Ty = Ty::Plain(&mac::MACADDR);
pub(crate) const MACADDR8: Ty = Ty::Plain(&mac::MACADDR8);
pub(crate) const MONEY: Ty = Ty::Plain(&money::MONEY);
pub(crate) const PG_SNAPSHOT: Ty = Ty::Plain(&xid::PG_SNAPSHOT);
pub(crate) const TID: Ty = Ty::Plain(&tid::TID);
pub(crate) const TIMETZ: Ty = Ty::Plain(&time_tz::TIMETZ);
pub(crate) const TSQUERY: Ty = Ty::Plain(&search::TSQUERY);
pub(crate) const TSVECTOR: Ty = Ty::Plain(&search::TSVECTOR);
pub(crate) const TXID_SNAPSHOT: Ty = Ty::Plain(&xid::TXID_SNAPSHOT);
pub(crate) const VARBITS: Ty = Ty::Plain(&bits::VARBIT);
pub(crate) const XID: Ty = Ty::Plain(&xid::XID);
pub(crate) const XID8: Ty = Ty::Plain(&xid::XID8);
