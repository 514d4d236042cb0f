//! OpenSSL judges the files, as libpq does.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::*;

struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Scratch {
        let path = std::env::temp_dir().join(format!("meridian-authority-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Scratch(path)
    }

    fn openssl(&self, words: &str) -> bool {
        Command::new("openssl").args(words.split(' ')).current_dir(&self.0).output().unwrap().status.success()
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.join(name)).unwrap()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

fn machines(all: &[&str]) -> Vec<Vec<String>> {
    all.iter().map(|hosts| hosts.split(',').map(str::to_owned).collect()).collect()
}

fn client(user: &str) -> Holder {
    Holder::Client(user.to_owned())
}

#[test]
fn each_machine_gets_a_folder_that_is_valid_for_its_names_alone() {
    let dir = Scratch::new("machines");
    assert_eq!(Authority::equip(&dir.0, &machines(&["one,10.0.0.1", "fd00::2"]), 30).unwrap().len(), 4);
    let is_server = |folder: &str, check: &str| {
        dir.openssl(&format!("verify -purpose sslserver -CAfile {folder}/ca.crt {check} {folder}/node.crt"))
    };
    assert!(is_server("one", "-verify_hostname one") && is_server("one", "-verify_ip 10.0.0.1"));
    assert!(is_server("fd00::2", "-verify_ip fd00::2") && !is_server("fd00::2", "-verify_hostname one"));
    let an_hour_ago = certificate::since_epoch().as_secs() - 3_600;
    assert!(is_server("one", &format!("-attime {an_hour_ago}")), "on a machine whose clock is behind");
    assert!(!dir.openssl("verify -purpose sslserver -CAfile ca.crt client.root.crt"));
    assert!(!dir.0.join("one/ca.key").exists());
    assert_eq!(fs::metadata(dir.0.join("one/node.key")).unwrap().permissions().mode() & 0o777, 0o600);
    let added = Authority::equip(&dir.0, &machines(&["one,10.0.0.1", "three"]), 30).unwrap();
    assert_eq!(added, [dir.0.join("three/node.crt")]);
}

#[test]
fn an_authority_is_never_replaced_and_bad_names_are_refused() {
    let dir = Scratch::new("refusals");
    for host in ["one:17000", "../one", "10.0.0", "", "a b"] {
        assert!(Authority::equip(&dir.0, &machines(&["good", host]), 30).is_err(), "{host}");
    }
    let ((authority, _), key) = (Authority::create(&dir.0, 30).unwrap(), dir.read("ca.key"));
    assert!(Authority::create(&dir.0, 30).is_err() && dir.read("ca.key") == key);
    for user in ["node", "standby", "", "../ann"] {
        assert!(authority.issue(&client(user), 30).is_err(), "{user}");
    }
}

#[test]
fn a_renewal_keeps_names_and_old_pairs_and_passes_over_the_revoked() {
    let dir = Scratch::new("renewal");
    Authority::equip(&dir.0, &machines(&["one,10.0.0.1"]), 1).unwrap();
    let (authority, old) = (Authority::open(&dir.0).unwrap(), dir.read("one/node.crt"));
    for user in ["ann", "bob"] {
        authority.revoke(&[authority.issue(&client(user), 1).unwrap()], 30).unwrap();
    }
    let renewed = authority.renew(30).unwrap();
    assert_eq!(renewed, ["client.root.crt", "one/node.crt"].map(|name| dir.0.join(name)));
    assert_eq!(hosts_of(&renewed[1]).unwrap(), ["one", "10.0.0.1"]);
    assert!(dir.openssl("x509 -in one/node.crt -checkend 864000"));
    assert_eq!(dir.read("replaced/one/node.crt"), old);
    let is_admitted = |user| {
        dir.openssl(&format!("verify -crl_check -CRLfile one/ca.crl -CAfile ca.crt client.{user}.crt"))
    };
    assert_eq!(["root", "ann", "bob"].map(is_admitted), [true, false, false]);
}

#[test]
fn the_predecessors_of_a_certificate_are_named_until_they_are_revoked() {
    let dir = Scratch::new("predecessors");
    Authority::equip(&dir.0, &machines(&["one", "two"]), 1).unwrap();
    let authority = Authority::open(&dir.0).unwrap();
    let present = [authority.issue(&client("ann"), 1).unwrap(), dir.0.join("one/node.crt")];
    assert!(authority.valid_predecessors(&present).unwrap().is_empty());
    authority.renew(1).unwrap();
    let old = authority.valid_predecessors(&present).unwrap();
    assert_eq!(old, ["replaced/client.ann.crt", "replaced/one/node.crt"].map(|name| dir.0.join(name)));
    authority.revoke(&old, 30).unwrap();
    assert!(authority.valid_predecessors(&present).unwrap().is_empty());
}

#[test]
fn a_machine_that_has_got_another_name_keeps_its_predecessors() {
    let dir = Scratch::new("further-name");
    Authority::equip(&dir.0, &machines(&["one", "two"]), 1).unwrap();
    let present = Authority::equip(&dir.0, &machines(&["one,db", "two,db"]), 1).unwrap();
    let old = Authority::open(&dir.0).unwrap().valid_predecessors(&present[..1]).unwrap();
    assert_eq!(old, [dir.0.join("replaced/one/node.crt")]);
}

#[test]
fn a_revoked_machine_gets_no_certificate_until_its_folder_is_removed() {
    let dir = Scratch::new("revoked-machine");
    Authority::equip(&dir.0, &machines(&["one,10.0.0.1"]), 1).unwrap();
    let revoked = dir.read("one/node.crt");
    Authority::open(&dir.0).unwrap().revoke(&[dir.0.join("one/node.crt")], 30).unwrap();
    for hosts in ["one", "one,10.0.0.1", "one,10.0.0.1,db", "10.0.0.1,one"] {
        let error = Authority::equip(&dir.0, &machines(&["two", hosts]), 1).unwrap_err().to_string();
        assert!(error.contains("one/node.crt: it is revoked"), "{error}");
    }
    assert!(dir.read("one/node.crt") == revoked && !dir.0.join("two").exists());
    Authority::equip(&dir.0, &machines(&["two"]), 1).unwrap();
    fs::remove_dir_all(dir.0.join("one")).unwrap();
    assert_eq!(Authority::equip(&dir.0, &machines(&["one"]), 1).unwrap(), [dir.0.join("one/node.crt")]);
}

#[test]
fn an_expired_authority_only_revokes_until_it_is_prolonged() {
    let dir = Scratch::new("expired");
    Authority::equip(&dir.0, &machines(&["one"]), 1).unwrap();
    let (lasting, node) = (dir.read("ca.crt"), dir.read("one/node.crt"));
    let key = rcgen::KeyPair::try_from(&meridian_tls::pem::read_key(&dir.0.join("ca.key")).unwrap()).unwrap();
    let ended = certificate::parameters("Meridian authority", Vec::new(), 0).unwrap().self_signed(&key);
    let ended = files::pem("CERTIFICATE", ended.unwrap().der()).into_bytes();
    fs::write(dir.0.join("ca.crt"), &ended).unwrap();
    let authority = Authority::open(&dir.0).unwrap();
    for error in [
        authority.renew(1).unwrap_err(),
        authority.issue(&client("ann"), 1).unwrap_err(),
        Authority::equip(&dir.0, &machines(&["one,db"]), 1).unwrap_err(),
    ] {
        assert!(error.to_string().contains("ca.crt: the authority expired"), "{error}");
    }
    assert_eq!(dir.read("one/node.crt"), node);
    authority.revoke(&[dir.0.join("client.root.crt")], 30).unwrap();
    fs::write(dir.0.join("ca.crt"), [ended, lasting].concat()).unwrap();
    assert_eq!(Authority::open(&dir.0).unwrap().renew(1).unwrap(), [dir.0.join("one/node.crt")]);
}

#[test]
fn all_holders_in_one_file_are_revoked() {
    let dir = Scratch::new("bundle");
    let (authority, _) = Authority::create(&dir.0, 30).unwrap();
    for user in ["ann", "bob"] {
        authority.issue(&client(user), 1).unwrap();
    }
    let bundle = ["client.ann.crt", "ca.crt", "client.bob.crt"].map(|name| dir.read(name)).concat();
    fs::write(dir.0.join("bundle"), bundle).unwrap();
    authority.revoke(&[dir.0.join("bundle")], 30).unwrap();
    assert_eq!(authority.lists().unwrap().revoked.len(), 2);
}

#[test]
fn an_authority_that_openssl_has_made_signs_and_revokes() {
    for (name, key) in [("ec", "ec -pkeyopt ec_paramgen_curve:P-256"), ("rsa", "rsa:2048")] {
        let dir = Scratch::new(name);
        assert!(dir.openssl(&format!(
            "req -x509 -nodes -newkey {key} -keyout ca.key -out ca.crt -subj /C=FI/CN=old"
        )));
        let authority = Authority::open(&dir.0).unwrap();
        let ann = authority.issue(&client("ann"), 1).unwrap();
        let is_admitted = || dir.openssl("verify -crl_check -CRLfile ca.crl -CAfile ca.crt client.ann.crt");
        authority.revoke(&[], 30).unwrap();
        assert!(is_admitted());
        assert!(authority.revoke(&[dir.0.join("ca.crt")], 30).is_err());
        authority.revoke(&[ann], 30).unwrap();
        assert!(!is_admitted());
    }
}

#[test]
fn a_revocation_keeps_other_lists_and_refuses_a_damaged_file() {
    let (dir, other) = (Scratch::new("own-list"), Scratch::new("other-list"));
    let [own, foreign] = [&dir, &other].map(|dir| Authority::create(&dir.0, 30).unwrap().0);
    let stranger = foreign.issue(&client("eve"), 1).unwrap();
    assert!(own.revoke(std::slice::from_ref(&stranger), 30).is_err());
    fs::copy(foreign.revoke(&[stranger], 30).unwrap(), dir.0.join("ca.crl")).unwrap();
    let path = own.revoke(&[], 30).unwrap();
    let both = dir.read("ca.crl");
    assert!(both.ends_with(&other.read("ca.crl")) && both != other.read("ca.crl"));
    fs::write(&path, &both[..both.len() - 40]).unwrap();
    assert!(own.revoke(&[], 30).is_err());
    let mut changed = meridian_tls::pem::revocation_lists(&both).unwrap()[0].to_vec();
    *changed.last_mut().unwrap() ^= 1;
    fs::write(&path, files::pem("X509 CRL", &changed)).unwrap();
    assert!(own.revoke(&[], 30).is_err() && own.renew(30).is_err());
}
