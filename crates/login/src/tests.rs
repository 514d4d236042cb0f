//! Files of rules and maps, from their text to the demand on a client.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::Handle;

use crate::{AccessRules, Cause, Client, Demand, Examiner, RuleError, RuleFiles};

/// A folder with the files `hba` and `ident`.
pub(crate) struct Folder(PathBuf);

impl Folder {
    pub(crate) fn new(hba: impl AsRef<[u8]>, ident: &str) -> Folder {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("meridian-login-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let folder = Folder(std::env::temp_dir().join(name));
        folder.write("hba", hba);
        folder.write("ident", ident);
        folder
    }

    pub(crate) fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        let path = self.0.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub(crate) fn open(&self, has_certificates: bool) -> Result<AccessRules, RuleError> {
        let (hba, ident) = (self.0.join("hba"), Some(self.0.join("ident")));
        AccessRules::open(RuleFiles { hba, ident, has_certificates, runtime: Handle::current() })
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _kept = std::fs::remove_dir_all(&self.0);
    }
}

pub(crate) fn client(user: &str) -> Client<'_> {
    let address = "10.0.0.7".parse().unwrap();
    Client { address, is_encrypted: true, certified: None, user, database: "shop", roles: &[] }
}

pub(crate) async fn examiner(rules: &AccessRules, user: &str) -> Examiner {
    match rules.demand(&client(user)).await {
        Ok(Demand::Secret(examiner) | Demand::Bearer(examiner)) => examiner,
        _ => panic!("no service checks {user}"),
    }
}

/// Each case is `ADDRESS USER DATABASE [CERTIFICATE] -> OUTCOME`. Users that begin with `c` are members of `clerks`.
async fn check(rules: &AccessRules, cases: &[&str]) {
    for case in cases {
        let (asked, right) = case.split_once(" -> ").unwrap();
        let words: Vec<&str> = asked.split(' ').collect();
        let mut roles = vec![words[1].to_owned()];
        roles.extend(words[1].starts_with('c').then(|| "clerks".to_owned()));
        let client = Client {
            address: words[0].parse().unwrap(),
            is_encrypted: rules.files().is_none_or(|files| files.has_certificates),
            certified: words.get(3).copied(),
            user: words[1],
            database: words[2],
            roles: &roles,
        };
        let outcome = match rules.demand(&client).await {
            Ok(Demand::Password) => "password".to_owned(),
            Ok(demand) => demand.method().to_owned(),
            Err(refusal) if refusal.method.is_empty() => "no rule".to_owned(),
            Err(refusal) => format!("refused by {}", refusal.method),
        };
        assert_eq!(outcome, right, "{case}");
    }
}

async fn check_text(hba: impl AsRef<[u8]>, cases: &[&str]) {
    check(&Folder::new(hba, "").open(true).unwrap(), cases).await;
}

#[tokio::test]
async fn the_first_rule_that_fits_decides() {
    let hba = "# TYPE DATABASE USER ADDRESS METHOD\n\
               hostnossl all all all reject\n\
               hostgssenc all all all gss\n\
               host all root 10.0.0.0/24 cert # operators\n\n\
               host shop, \"all\" ann,+clerks 10.0.0.0 255.0.0.0 md5\n\
               hostssl sameuser all fd00::/8 scram-sha-256\n\
               hostnogssenc samerole,replication all 0.0.0.0/0 password\n\
               host \"/^db\\d{2,4}$\" /^app_ all scram-sha-256\n\
               host all mallory all reject\n";
    let cases = [
        "10.0.0.7 root shop root -> cert",
        "::ffff:10.0.0.7 root shop root -> cert",
        "10.0.0.7 root shop ann -> refused by cert",
        "10.0.0.7 root shop -> refused by cert",
        "10.0.1.7 root shop root -> no rule",
        "10.0.1.7 ann shop ann -> password",
        "11.0.1.7 ann shop -> no rule",
        "10.9.9.9 carl all -> password",
        "10.9.9.9 carl stock -> no rule",
        "fd00::1 bob bob -> password",
        "fe00::1 bob bob -> no rule",
        "9.9.9.9 carl clerks -> password",
        "9.9.9.9 carl replication -> no rule",
        "9.9.9.9 app_1 db123 -> password",
        "9.9.9.9 app_1 db1 -> no rule",
        "9.9.9.9 my_app_1 db123 -> no rule",
        "10.0.0.7 mallory stock -> refused by reject",
    ];
    check_text(hba, &cases).await;
}

#[tokio::test]
async fn postgresqls_boundaries_of_words_match() {
    let cases = [
        "10.0.0.7 ann shop -> refused by reject",
        "10.0.0.7 joann shop -> password",
        "10.0.0.7 anna shop -> password",
    ];
    check_text("host all /[[:<:]]ann[[:>:]] all reject\nhost all all all md5", &cases).await;
}

#[test]
fn postgresqls_escapes_for_boundaries_match_and_classes_cover_unicode() {
    for (text, matching, other) in [
        (r"^\w+$", "änn", "a-n"),
        (r"^a\\m$", r"a\m", r"a\b"),
        (r"\mb|\yc\M", "a c", "ab cd"),
        (r"n\Z", "ann", "anna"),
    ] {
        let pattern = crate::name::pattern(text).unwrap();
        assert!(pattern.is_match(matching) && !pattern.is_match(other), "{text}");
    }
    assert!(crate::name::pattern(r"[.-\w]").is_err() && crate::name::pattern("a\\").is_err());
}

#[tokio::test]
async fn zones_and_all_spellings_of_a_search_are_read() {
    let hba = "host all all fe80::1%lo/64 reject\nhost all ann all ldap ldapurl=ldap://localhost/?uid?sub\n\
               host all bob all ldap ldapurl=ldap://localhost/o=x??subtree";
    let cases =
        ["fe80::7 ann shop -> refused by reject", "10.0.0.7 ann shop -> ldap", "10.0.0.7 bob shop -> ldap"];
    check_text(hba, &cases).await;
}

#[tokio::test]
async fn refusals_have_postgresqls_words() {
    let rules = Folder::new("host all mallory all reject", "").open(true).unwrap();
    for (user, how) in
        [("mallory", "pg_hba.conf rejects connection for"), ("bob", "no pg_hba.conf entry for")]
    {
        let message = rules.demand(&client(user)).await.err().unwrap().message;
        assert_eq!(
            message,
            format!("{how} host \"10.0.0.7\", user \"{user}\", database \"shop\", SSL encryption")
        );
    }
}

#[tokio::test]
async fn without_rules_a_certificate_or_a_password_serves() {
    check(&AccessRules::default(), &["10.0.0.7 ann shop ann -> cert", "10.0.0.7 ann shop bob -> password"])
        .await;
}

#[tokio::test]
async fn a_file_without_rules_is_invalid() {
    let folder = Folder::new("host all all all cert", "");
    let rules = folder.open(true).unwrap();
    for text in ["", "# nothing\n", "include ident", "local all all peer"] {
        folder.write("hba", text);
        assert!(rules.reload().is_err() && rules.gauges()[1].1 == 1 && folder.open(true).is_err(), "{text}");
        check(&rules, &["10.0.0.7 ann shop ann -> cert"]).await;
    }
}

#[tokio::test]
async fn a_change_counts_once_it_has_lasted_for_two_looks() {
    let folder = Folder::new("include_if_exists more\nhost all all all md5", "");
    let rules = folder.open(true).unwrap();
    folder.write("more", "host all ann all reject");
    for right in ["10.0.0.7 ann shop -> password", "10.0.0.7 ann shop -> refused by reject"] {
        rules.reload_if_changed().unwrap();
        check(&rules, &[right]).await;
    }
    folder.write("ident", "nonsense");
    assert_eq!([(); 3].map(|()| rules.reload_if_changed().is_ok()), [true, false, true]);
}

#[tokio::test]
async fn files_of_earlier_releases_mean_what_they_meant() {
    let hba = "# the comment ends with a backslash \\\n\
               host all mallory all reject\n\
               \"host\" shop ,stock \"+clerks\",\"@staff\",\"/^/data$\" 10.0.0.7 \"cert\"\n\
               host \"replication\" all \"all\" scram-sha-256\n\
               host all mallory all scram-sha-256\n";
    let cases = [
        "10.0.0.7 mallory shop -> refused by reject",
        "10.0.0.7 +clerks stock +clerks -> cert",
        "10.0.0.8 +clerks stock +clerks -> no rule",
        "10.0.0.7 carl stock carl -> no rule",
        "10.0.0.7 @staff shop @staff -> cert",
        "10.0.0.7 /data shop /data -> cert",
        "10.0.0.7 data shop data -> no rule",
        "10.0.0.7 ann replication -> password",
    ];
    check_text(hba, &cases).await;
}

#[tokio::test]
async fn files_are_read_as_editors_save_them() {
    let text = "# Zoë's rules\nlocal all postgres peer\nhost replication all all md5\n\
                # host all all all ldap \\\n  ldapprefix=uid=\nhost all \\\n\tzoë all\tcert\nhost all all all md5";
    let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        format!("\u{FEFF}{text}").encode_utf16().flat_map(unit).collect()
    };
    let saved: [Vec<u8>; 7] = [
        text.as_bytes().to_vec(),
        text.replace('\n', "\r\n").into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        format!("\u{FEFF}{text}").into_bytes(),
        [&b"# Zo\xEB in Latin-1\n"[..], text.as_bytes()].concat(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    for bytes in saved {
        check_text(bytes, &["10.0.0.7 zoë shop zoë -> cert", "10.0.0.7 ann shop -> password"]).await;
    }
    assert!(Folder::new(b"host all zo\xEB all reject", "").open(true).is_err());
}

#[tokio::test]
async fn a_line_that_cannot_be_obeyed_rejects() {
    for line in [
        "all gss include_realm=0",
        "all ident",
        "all pam",
        "all radius radiusservers=r radiussecrets=s",
        "all cert clientname=DN",
        "all ldap ldapbasedn=o=x",
        "all oauth issuer=https://id.example scope=openid",
        "all oauth issuer=https://id.example scope=openid audience=a validator=v",
        ".example.com md5",
    ] {
        let hba = format!("host all ann {line}\nhost all all all md5");
        check_text(hba, &["10.0.0.7 ann shop ann -> refused by reject", "10.0.0.7 bob shop -> password"])
            .await;
    }
    let folder = Folder::new("host all ann all md5\nhost all bob all cert\nhost all all all trust", "");
    let cases = ["10.0.0.7 ann shop -> refused by reject", "10.0.0.7 bob shop -> refused by reject"];
    check(&folder.open(false).unwrap(), &cases).await;
    check(&folder.open(true).unwrap(), &["10.0.0.7 eve shop -> password", "10.0.0.7 eve shop eve -> cert"])
        .await;
}

#[tokio::test]
async fn this_machine_is_known_by_its_name_and_its_interfaces() {
    let hba = "host all ann samehost md5\nhost all bob samenet md5\nhost all eve localhost md5";
    let cases = [
        "127.0.0.1 ann shop -> password",
        "127.0.0.2 ann shop -> no rule",
        "127.0.0.2 bob shop -> password",
        "240.0.0.1 bob shop -> no rule",
        "127.0.0.1 eve shop -> password",
        "240.0.0.1 eve shop -> no rule",
    ];
    check_text(hba, &cases).await;
}

#[tokio::test]
async fn files_include_others() {
    let folder = Folder::new("include_if_exists none\ninclude_dir rules.d\ninclude \"the end\"", "");
    folder.write("rules.d/10.conf", "host all @banned all reject\nhost all @empty all reject");
    folder.write("rules.d/9.conf", "host all ann,bob,eve all cert");
    folder.write("rules.d/.hidden.conf", "nonsense");
    folder.write("rules.d/banned", "# names\nmallory, @more\n+clerks");
    folder.write("rules.d/more", "eve");
    folder.write("rules.d/empty", "");
    folder.write("the end", "host all all all md5");
    let rules = folder.open(true).unwrap();
    let cases = [
        "10.0.0.7 eve shop eve -> refused by reject",
        "10.0.0.7 carl shop -> refused by reject",
        "10.0.0.7 ann shop ann -> cert",
        "10.0.0.7 dan shop -> password",
    ];
    check(&rules, &cases).await;
    folder.write("the end", "\nhost all");
    assert!(
        rules.reload().unwrap_err().to_string().ends_with("the end: line 2: the line ends before the user")
    );
    folder.write("the end", "include hba");
    assert!(rules.reload().unwrap_err().detail.contains("include each other"));
}

#[tokio::test]
async fn a_mistake_names_its_line_and_changes_nothing() {
    let folder = Folder::new("host all all all cert", "");
    let rules = folder.open(true).unwrap();
    let ldap = |options: &str| format!("host all all all ldap ldapserver=localhost {options}");
    let jwt = |options: &str| format!("host all all all jwt {options}");
    let all = [
        ("host all all all".to_owned(), "the line ends before the method"),
        ("hots all all all md5".to_owned(), "type \"hots\" is not"),
        ("host all all 10.0.0.0/33 md5".to_owned(), "address \"10.0.0.0/33\" is neither"),
        ("host all all 10.0.0.256 md5".to_owned(), "address \"10.0.0.256\" is neither"),
        ("host all all 10.0.0.0 ffff:: md5".to_owned(), "a netmask must follow"),
        ("host all all all md6".to_owned(), "method \"md6\" is not"),
        ("host all all all md5 map=x".to_owned(), "option \"map\" is not valid for method \"md5\""),
        ("host all all all md5 clientcert=yes".to_owned(), "option \"clientcert\" is"),
        ("host all @none all md5".to_owned(), "could not read"),
        ("include none".to_owned(), "could not read"),
        ("host all \"/_admin\" all reject".to_owned(), "\"/_admin\" is a name in PostgreSQL 15"),
        ("host \"/shop\" all all cert".to_owned(), "\"/shop\" is a name in PostgreSQL 15"),
        ("host all /(a all md5".to_owned(), "invalid regular expression"),
        ("host all \"ann all md5".to_owned(), "a quote has no end"),
        ("ldapbindpasswd=hush".to_owned(), "type \"ldapbindpasswd=...\" is not"),
        (ldap(""), "method \"ldap\" needs"),
        (ldap("ldapbasedn=o=x ldapprefix=uid="), "ldapprefix and ldapsuffix exclude"),
        (ldap("ldapbasedn=o=x ldapsearchfilter=(uid=ann)"), "the filter lacks $username"),
        (ldap("ldapbasedn=o=x ldapsearchfilter=(uid=$username"), "the search's filter"),
        (ldap("ldapbasedn=o=x ldapbinddn=cn=a ldapbindpasswd=my hush"), "option 5 is not name=value"),
        (ldap("ldapbasedn=o=x ldapbinddn=cn=a ldapbindpasswd=my,hush=1"), "an option is not valid"),
        (ldap("ldapurl=ldap://a:hush@localhost/o=x"), "option \"ldapurl\" is not"),
        (ldap("ldapurl=ldap://localhost/o=x????x-bindpw=hush"), "option \"ldapurl\" is not"),
        (ldap("ldapprefix=uid= ldapscheme=ldaps ldaptls=1"), "ldaps and ldaptls=1 exclude"),
        (ldap("ldapprefix=uid= ldaptls=1 cafile=hba"), "cafile"),
        (jwt("issuer=https://id.example"), "method \"jwt\" needs the option \"audience\""),
        (jwt("issuer=http://id.example audience=a"), "option \"issuer\" must be an https"),
    ];
    for (line, right) in all {
        folder.write("hba", format!("host all all all md5\n{line}"));
        let error = rules.reload().unwrap_err().detail;
        assert!(error.starts_with(&format!("line 2: {right}")) && !error.contains("hush"), "{line}: {error}");
        assert!(rules.listed_rules()[1].entry.is_err() && rules.gauges()[1] == ("login_rules_stale", 1));
        check(&rules, &["10.0.0.7 ann shop ann -> cert"]).await;
    }
    folder.write("hba", "host all all all md5");
    rules.reload().unwrap();
    assert_eq!(rules.gauges()[1].1, 0);
    check(&rules, &["10.0.0.7 ann shop ann -> password"]).await;
}

#[tokio::test]
async fn certificates_are_demanded_and_mapped() {
    let hba = "hostssl signed all all md5 clientcert=verify-ca\nhostssl named all all md5 clientcert=verify-full\n\
               hostssl mapped all all cert map=people\nhostssl all all all cert map=none";
    let ident = "people /^(.*)@example\\.com$ \\1\npeople boss +clerks\npeople admin all\n\
                 people ci /^test_\nothers eve root\npeople quoted \"all\"";
    let cases = [
        "10.0.0.7 ann signed -> refused by cert",
        "10.0.0.7 ann signed bob -> password",
        "10.0.0.7 ann named bob -> refused by cert",
        "10.0.0.7 ann named ann -> password",
        "10.0.0.7 ann mapped ann@example.com -> cert",
        "10.0.0.7 ann mapped ann@example.com.evil -> refused by cert",
        "10.0.0.7 ann mapped ann -> refused by cert",
        "10.0.0.7 ann mapped all@example.com -> refused by cert",
        "10.0.0.7 carl mapped +clerks@example.com -> refused by cert",
        "10.0.0.7 carl mapped boss -> cert",
        "10.0.0.7 ann mapped boss -> refused by cert",
        "10.0.0.7 ann mapped admin -> cert",
        "10.0.0.7 ann mapped quoted -> refused by cert",
        "10.0.0.7 test_1 mapped ci -> cert",
        "10.0.0.7 root mapped eve -> refused by cert",
        "10.0.0.7 ann shop ann -> refused by cert",
    ];
    check(&Folder::new(hba, ident).open(true).unwrap(), &cases).await;
    let error = Folder::new(hba, "\npeople /^a \\1").open(true).err().unwrap().to_string();
    assert!(error.ends_with("ident: line 2: the regular expression has no group for \\1"), "{error}");
}

#[tokio::test]
async fn the_listing_has_no_password() {
    let hba = "host all all 10.0.0.0/9 ldap ldapserver=localhost ldapbasedn=o=x ldapbinddn=cn=a ldapbindpasswd=hush\n\
               host all all all radius radiussecrets=hush\nlocal all all ldap ldapurl=ldap://a:hush@localhost";
    let folder = Folder::new(hba, "");
    let listed = folder.open(true).unwrap().listed_rules();
    assert!(listed.len() == 3 && !format!("{listed:?}").contains("hush"), "{listed:?}");
    let first = listed[0].entry.as_ref().unwrap();
    assert_eq!(first.netmask.as_deref(), Some("255.128.0.0"));
    assert_eq!(first.options[3], "ldapbindpasswd=********");
}

/// The clock moves only while all tasks wait.
#[tokio::test(start_paused = true)]
async fn a_silent_directory_verifies_nothing_and_is_no_wrong_guess() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hba = format!("host all all all ldap ldapserver={} ldapprefix=uid=", silent.local_addr().unwrap());
    let rules = Folder::new(hba, "").open(true).unwrap();
    let (examiner, ann) = (examiner(&rules, "ann").await, client("ann"));
    let empty = examiner.check(&ann, true, b"").await.unwrap_err();
    assert_eq!((empty.cause, empty.reason.as_str()), (Cause::WrongSecret, "the password or token is empty"));
    assert_eq!(rules.gauges()[0], ("login_services_silent", 0));

    let refusal = examiner.check(&ann, true, b"pencil").await.unwrap_err();
    assert!(refusal.cause == Cause::Unverifiable && refusal.reason.ends_with("within 5 s"), "{refusal:?}");
    assert_eq!(refusal.message, empty.message);
    assert_eq!(rules.gauges()[0].1, 1);

    let now = tokio::time::Instant::now();
    assert_eq!(rules.judge(&ann, Err(refusal)).not_before, now);
    assert_eq!(rules.judge(&ann, Err(empty)).not_before, now);
    assert!(rules.judge(&ann, Ok("ldap:uid=ann".to_owned())).not_before > now);
}
