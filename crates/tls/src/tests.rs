//! Files as people join and save them, and certificates as `openssl` makes them.

use std::process::Command;
use std::time::Duration;

use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};

use crate::pem;
use crate::trust::Trust;

#[test]
fn no_section_is_passed_over() {
    let one = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----";
    let count = |text: String| pem::revocation_lists(text.as_bytes()).ok().map(|lists| lists.len());
    for between in ["", "\n", "\r\n", "\r", "\n\u{FEFF}", "\n  ", "\nIssuer: a\n-------\n"] {
        assert_eq!(count(format!("{between}{one}{between}{one}{between}")), Some(2), "{between:?}");
    }
    assert_eq!(count(format!("{one}\n# {}", one.replace('\n', "\n# "))), Some(1));
    for bad in [&one[1..], &one[25..], &one[..8], &one[..28], &one.replace("X509 ", ""), "0\u{2}\u{1}"] {
        assert_eq!(count(format!("{one}\n{bad}")), None, "{bad}");
        assert_eq!(count(format!("{bad}\n{one}")), None, "{bad}");
    }
}

#[test]
fn a_common_name_is_read_in_every_string_type() {
    let script = r"
        openssl req -config <(printf '[req]\ndistinguished_name=dn\nstring_mask=MASK:%s\n[dn]\n' $0) -utf8 -x509 \
            -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout - -subj /CN=jörg_1";
    // TeletexString, BMPString and UTF8String
    for mask in ["0x4", "0x800", "0x2000"] {
        let made = Command::new("bash").args(["-ec", script, mask]).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let certificates = pem::certificates(&made.stdout).unwrap();
        assert_eq!(crate::common_name(&certificates[0]).as_deref(), Some("jörg_1"), "{mask}");
    }
}

#[test]
fn a_server_needs_a_trusted_signer_its_name_and_its_dates() {
    let folder = std::env::temp_dir().join(format!("meridian-tls-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let script = "
        request() { openssl req -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout $1.key -subj /CN=$2 ${@:3}; }
        new() { request $@ -x509 -out $1; }
        leaf() { new $1 $2 -CA $3 -CAkey $3.key -addext basicConstraints=CA:FALSE ${@:4}; }
        new ca authority; new twin authority; new own db.test; new other db.test
        new narrow narrow -addext 'nameConstraints=permitted;DNS:else.test'
        leaf common db.test ca; leaf wild '*.test' ca; leaf beyond db.test narrow
        leaf named db.test ca -addext subjectAltName=DNS:else.test
        leaf client db.test ca -addext extendedKeyUsage=clientAuth
        request first db.test -new | openssl x509 -req -CA ca -CAkey ca.key -set_serial 1 -out first";
    let made = Command::new("bash").args(["-efc", script]).current_dir(&folder).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let accepts = |trusted: &str, shown: &str, host: &str, days: u64| {
        let shown = pem::read_certificates(&folder.join(shown)).unwrap();
        let at = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + days * 86_400));
        let trust = Trust::of_file(&folder.join(trusted)).unwrap();
        trust.verify_server_cert(&shown[0], &[], &ServerName::try_from(host).unwrap(), &[], at).is_ok()
    };
    for (trusted, shown) in [("own", "own"), ("ca", "common"), ("ca", "wild"), ("ca", "first")] {
        assert!(accepts(trusted, shown, "db.test", 1), "{shown}");
        assert!(!accepts(trusted, shown, "a.db.test", 1), "{shown} for another host");
        assert!(!accepts(trusted, shown, "db.test", 99), "{shown} after its end");
        assert!(!accepts("twin", shown, "db.test", 1), "{shown} under another authority");
    }
    assert!(accepts("ca", "named", "else.test", 1));
    for (trusted, shown) in [("own", "other"), ("ca", "named"), ("ca", "client"), ("narrow", "beyond")] {
        assert!(!accepts(trusted, shown, "db.test", 1), "{shown}");
    }
    std::fs::remove_dir_all(&folder).unwrap();
}
