//! A primary that returns to an earlier copy of its disks, or from the future. The clients have ended by then, since it
//! breaks their rules.

use meridian_keys::SystemKey;
use meridian_kv_api::KvWrite;
use meridian_node::shift;
use meridian_rpc::site::proto::role_request::Kind as Command;
use meridian_rpc::site::proto::{RoleArbiter, RolePromote, RoleSwitch, site_reply};
use meridian_types::Duration;

use super::pair::{Pair, rejoin};
use super::{EAST, WEST};

const NOTES: &str = "SELECT note FROM forks ORDER BY note";

pub(super) fn set_back(pair: &mut Pair) -> Result<(), String> {
    pair.execute(EAST, "CREATE TABLE forks (note text PRIMARY KEY)")?;
    // A restart of both sites begins a run and loses nothing.
    pair.catch_up()?;
    for site in [EAST, WEST] {
        pair.kill(site);
        pair.revive(site);
    }
    pair.execute(EAST, "INSERT INTO forks VALUES ('common') ON CONFLICT DO NOTHING")?;
    pair.catch_up()?;

    let node = pair.worlds[EAST].node_ids()[0];
    let copy = pair.worlds[EAST].host(node).copy();
    pair.execute(EAST, "INSERT INTO forks VALUES ('overboard') ON CONFLICT DO NOTHING")?;
    pair.catch_up()?;
    pair.kill(EAST);
    pair.worlds[EAST].host(node).restore(copy);
    pair.revive(EAST);
    pair.execute(EAST, "INSERT INTO forks VALUES ('later') ON CONFLICT DO NOTHING")?;
    let notes = pair.retry("the standby neither follows nor stops", |pair| {
        let (has_stopped, notes) = (pair.status(WEST).state == "forked", pair.query(WEST, NOTES)?);
        if has_stopped || notes.len() > 2 { Ok(notes) } else { Err(format!("it has {notes:?}")) }
    })?;
    if notes != ["common", "overboard"] {
        return Err(format!("H-1: the standby has the rows of two histories: {notes:?}"));
    }

    refuses_switch(pair, "forked")?;
    pair.insist(WEST, &rejoin())?;
    if !pair.lost.0.lock().values().any(|file| String::from_utf8_lossy(file).contains("overboard")) {
        return Err("the rejoin has not written the lost row out".to_owned());
    }
    pair.catch_up()?;
    pair.check_equal()?;
    diverge(pair)
}

/// East commits a note an hour ahead, and stops with the order to shift back.
fn commit_ahead(pair: &mut Pair, note: &str) -> Result<(), String> {
    let (node, hour) = (pair.worlds[EAST].node_ids()[0], Duration::from_secs(3_600));
    pair.kill(EAST);
    pair.worlds[EAST].host(node).set_clock_offset(hour.as_nanos() as i64);
    pair.revive(EAST);
    pair.execute(EAST, &format!("INSERT INTO forks VALUES ('{note}') ON CONFLICT DO NOTHING"))?;
    pair.kill(EAST);
    let host = pair.worlds[EAST].host(node);
    host.set_clock_offset(0);
    let ordered =
        shift::made(host.log()).and_then(|made| shift::order(host.log(), shift::needed(made, hour)));
    ordered.map_err(|error| error.to_string())
}

pub(super) fn shift_back(pair: &mut Pair) -> Result<(), String> {
    pair.execute(EAST, "CREATE TABLE forks (note text PRIMARY KEY)")?;
    // The view service would not renew the lease of a primary whose clock contradicts its own.
    pair.insist(EAST, &Command::Arbiter(RoleArbiter { addresses: Vec::new(), force: false }))?;
    pair.catch_up()?;
    commit_ahead(pair, "ahead")?;
    pair.revive(EAST);
    pair.execute(EAST, "INSERT INTO forks VALUES ('later') ON CONFLICT DO NOTHING")?;
    refuses_switch(pair, "forked")?;
    pair.insist(WEST, &rejoin())?;
    pair.catch_up()?;
    pair.check_equal()?;

    commit_ahead(pair, "overboard")?;
    pair.insist(WEST, &Command::Promote(RolePromote::default()))?;
    pair.primary = WEST;
    pair.revive(EAST);
    pair.insist(EAST, &rejoin())?;
    if !pair.lost.0.lock().values().any(|file| String::from_utf8_lossy(file).contains("overboard")) {
        return Err("the rejoin has not written the lost row out".to_owned());
    }
    pair.catch_up()?;
    match pair.retry(NOTES, |pair| pair.query(EAST, NOTES))? {
        notes if notes == ["ahead", "later"] => pair.check_equal(),
        notes => Err(format!("S-1: the former primary has {notes:?}")),
    }
}

/// A standby gets a key of its own, which only a check can find.
fn diverge(pair: &mut Pair) -> Result<(), String> {
    let stray = pair.spawn_at(WEST, |gateway| async move {
        let write = KvWrite { key: SystemKey::Setting("stray".into()).encode(), value: Some("1".into()) };
        gateway.ungated().update(Vec::new(), |_| Ok(vec![write.clone()])).await
    });
    pair.join("a stray write", stray)?.map_err(|error| error.to_string())?;
    if pair.check_equal().is_ok() {
        return Err("the check has missed a stray key".to_owned());
    }
    refuses_switch(pair, "diverged")?;
    pair.insist(WEST, &rejoin())?;
    pair.catch_up()?;
    pair.check_equal()?;
    pair.insist(EAST, &Command::Switch(RoleSwitch {}))
}

fn refuses_switch(pair: &mut Pair, state: &str) -> Result<(), String> {
    pair.until("the primary to hear of the standby's state", |pair| pair.status(EAST).state == state)?;
    let switch = pair.command(EAST, Command::Switch(RoleSwitch {}));
    match pair.join("a switch-over", switch)? {
        Some(site_reply::Kind::Role(reply)) if reply.refusal.contains(state) => Ok(()),
        other => Err(format!("H-1: a switch-over to a {state} standby gives {other:?}")),
    }
}
