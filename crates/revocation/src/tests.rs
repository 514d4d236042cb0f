//! Lists that `meridian cert` writes, against certificates that it signs.

use std::path::PathBuf;
use std::process::Command;

use futures::FutureExt;
use meridian_authority::Holder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::*;

/// An authority with the clients `ann` and `bob`. It has revoked `ann`.
struct Authority(PathBuf);

impl Authority {
    fn new(name: &str) -> Authority {
        let dir = std::env::temp_dir().join(format!("meridian-revocation-{name}-{}", std::process::id()));
        let (authority, _) = meridian_authority::Authority::create(&dir, 30).unwrap();
        let [ann, _] = ["ann", "bob"].map(|user| authority.issue(&Holder::Client(user.into()), 30).unwrap());
        authority.revoke(&[ann], 30).unwrap();
        Authority(dir)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.0.join(name)).unwrap()
    }

    fn chain(&self, user: &str) -> Vec<CertificateDer<'static>> {
        vec![CertificateDer::from_pem_slice(&self.read(&format!("client.{user}.crt"))).unwrap()]
    }

    fn lists(&self) -> Lists {
        Lists::parse(&self.read("ca.crl"), &self.read("ca.crt")).unwrap()
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.0).ok();
    }
}

#[test]
fn each_of_two_authorities_with_one_name_has_its_own_list_or_none() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let both = [old.read("ca.crt"), new.read("ca.crt")].concat();
    let revoked = |file: &[u8]| {
        let lists = Lists::parse(file, &both).unwrap();
        [old.chain("ann"), old.chain("bob"), new.chain("ann"), new.chain("bob")]
            .map(|chain| lists.revoke(&chain))
    };
    assert_eq!(revoked(&new.read("ca.crl")), [false, false, true, false]);
    assert_eq!(revoked(&[old.read("ca.crl"), new.read("ca.crl")].concat()), [true, false, true, false]);
    let foreign = Lists::parse(&old.read("ca.crl"), &new.read("ca.crt"));
    assert!(matches!(foreign, Err(ListError::NotAuthentic(_))), "{foreign:?}");
}

#[test]
fn a_list_counts_although_it_spells_its_authority_in_another_way() {
    let authority = Authority::new("spelling");
    let (trusted, stranger) = (authority.read("ca.crt"), Authority::new("stranger").read("ca.crt"));
    let script = "openssl req -x509 -key ca.key -subj '/CN=meridian  AUTHORITY/O=Meridian' -out ca.crt";
    let made = Command::new("bash").args(["-ec", script]).current_dir(&authority.0).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    meridian_authority::Authority::open(&authority.0).unwrap().revoke(&[], 30).unwrap();
    let lists = Lists::parse(&authority.read("ca.crl"), &trusted).unwrap();
    assert_eq!(["ann", "bob"].map(|user| lists.revoke(&authority.chain(user))), [true, false]);
    assert_eq!(lists.unknown_issuers().count(), 0);
    let forged = Lists::parse(&authority.read("ca.crl"), &stranger);
    assert!(matches!(forged, Err(ListError::NotAuthentic(_))), "{forged:?}");
}

#[test]
fn a_list_counts_in_every_string_type() {
    let authority = Authority::new("types");
    let script = r"
        new() { printf '[req]\ndistinguished_name=dn\nstring_mask=%s\n[dn]\n' $1 >cnf
                openssl req -config cnf -utf8 -x509 -key ca.key -subj /CN=Zürich_CA -out $2; }
        new utf8only trusted.crt
        openssl req -config cnf -x509 -key client.ann.key -subj /CN=eve -CA trusted.crt -CAkey ca.key \
            -out client.eve.crt
        printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n' >ca.cnf; : >index
        openssl ca -config ca.cnf -keyfile ca.key -cert trusted.crt -revoke client.eve.crt
        for mask in 0x4 0x800; do
            new MASK:$mask other.crt
            openssl ca -config ca.cnf -keyfile ca.key -cert other.crt -gencrl -crldays 1 -out $mask.crl
        done";
    let made = Command::new("bash").args(["-ec", script]).current_dir(&authority.0).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    // TeletexString and BMPString
    for file in ["0x4.crl", "0x800.crl"] {
        let lists = Lists::parse(&authority.read(file), &authority.read("trusted.crt")).unwrap();
        assert!(lists.revoke(&authority.chain("eve")), "{file}");
        assert_eq!(lists.unknown_issuers().count(), 0, "{file}");
    }
}

#[test]
fn a_damaged_file_is_never_taken_for_a_shorter_list() {
    let authority = Authority::new("damaged");
    let (list, trusted) = (authority.read("ca.crl"), authority.read("ca.crt"));
    let one_and_a_half = [&list[..], &list[..list.len() / 2]].concat();
    for file in [&b""[..], b"junk", &trusted[..], &one_and_a_half[..]] {
        assert_eq!(Lists::parse(file, &trusted).err(), Some(ListError::Malformed));
    }
}

#[test]
fn a_revoked_authority_takes_along_all_below_it_although_they_are_trusted() {
    let root = Authority::new("issuing");
    let script = "new() { openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=$1 \
                      -keyout $1.key -out $1.crt -CA $2.crt -CAkey $2.key; }
                  new upper ca; new lower upper; new client.eve lower";
    let before = root.read("ca.crl");
    let made = Command::new("bash").args(["-ec", script]).current_dir(&root.0).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    meridian_authority::Authority::open(&root.0).unwrap().revoke(&[root.0.join("upper.crt")], 30).unwrap();
    let trusted = ["lower.crt", "upper.crt", "ca.crt"].map(|name| root.read(name)).concat();
    let revoked = |file: &[u8]| {
        ["eve", "bob"].map(|user| Lists::parse(file, &trusted).unwrap().revoke(&root.chain(user)))
    };
    assert_eq!(revoked(&before), [false, false]);
    assert_eq!(revoked(&root.read("ca.crl")), [true, false]);
    assert_eq!(revoked(&[before.trim_ascii(), &root.read("ca.crl")].concat()), [true, false]);
}

#[tokio::test]
async fn a_new_list_ends_the_connections_of_its_certificates_and_no_others() {
    let (authority, revocations) = (Authority::new("open"), Revocations::default());
    let connect = |user: &str| {
        let (near, far) = tokio::io::duplex(8);
        (Revocable::new(near, revocations.watch(Some(&authority.chain(user)[..]))), far)
    };
    let ((mut ann, _ann), (mut bob, _bob)) = (connect("ann"), connect("bob"));
    let idle = tokio::spawn(async move { ann.read_u8().await });
    tokio::task::yield_now().await;
    assert_eq!(revocations.replace(authority.lists()), 1);
    assert_eq!(idle.await.unwrap().unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    bob.write_u8(1).await.unwrap();
    let (mut late, _late) = connect("ann");
    assert!(late.write_u8(1).now_or_never().unwrap().is_err(), "a handshake that overlapped the new list");
    drop((bob, late));
    assert!(revocations.0.open.lock().is_empty());
}
