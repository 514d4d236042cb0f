//! Tests of setting, resetting and reporting values.

use super::*;

fn logged_in(user: &str, startup: &[(String, String)]) -> Settings {
    let catalog = meridian_catalog::CatalogSnapshot::default();
    Settings::at_login(Setter::at_login(&catalog, user, true), &[], &[], startup).unwrap()
}

fn settings() -> Settings {
    logged_in("root", &[("application_name".into(), "psql".into())])
}

#[test]
fn values_are_normalised_as_postgresql_shows_them() {
    let mut s = settings();
    for (name, value, shown) in [
        ("statement_timeout", "1500", "1500ms"),
        ("statement_timeout", "2000", "2s"),
        ("statement_timeout", "1min", "1min"),
        ("statement_timeout", "0", "0"),
        ("work_mem", "8192", "8MB"),
        ("effective_cache_size", "524288", "4GB"),
        ("enable_seqscan", "FALSE", "off"),
        ("enable_seqscan", "y", "on"),
        ("DATESTYLE", "iso, mdy", "ISO, MDY"),
        ("DateStyle", "sql, dmy", "SQL, DMY"),
        ("DateStyle", "postgres", "Postgres, DMY"),
        ("extra_float_digits", "3", "3"),
        ("myapp.user_id", "42", "42"),
        ("client_min_messages", "WARNING", "warning"),
        ("work_mem", "1.5MB", "1536kB"),
        ("work_mem", "0x400", "1MB"),
        ("random_page_cost", "1e6", "1e+06"),
        ("random_page_cost", "010", "10"),
        ("statement_timeout", "010", "8ms"),
        ("constraint_exclusion", "true", "on"),
        ("standard_conforming_strings", "yes", "on"),
    ] {
        s.set(name, Some(value), false).unwrap();
        assert_eq!(&*s.show(name).unwrap().1, shown, "{name} = {value}");
    }
}

#[test]
fn the_word_default_in_a_date_style_means_that_of_the_login() {
    let mut s = logged_in("root", &[("DateStyle".into(), "sql, dmy".into())]);
    for (value, shown) in [
        ("iso, ymd", "ISO, YMD"),
        ("default", "SQL, DMY"),
        ("default, german", "German, DMY"),
        ("ymd, DEFAULT", "SQL, YMD"),
    ] {
        s.set("DateStyle", Some(value), false).unwrap();
        assert_eq!(&*s.show("DateStyle").unwrap().1, shown, "{value}");
    }
}

#[test]
fn wrong_names_and_values_are_refused() {
    let mut s = settings();
    for (name, value, code) in [
        ("nonsense", "1", "42704"),
        ("server_version", "16", "55P02"),
        ("max_connections", "16", "55P02"),
        ("work_mem", "1 lightyear", "22023"),
        ("extra_float_digits", "9", "22023"),
        ("enable_seqscan", "maybe", "22023"),
        ("TimeZone", "Mars/Olympus", "22023"),
        ("search_path", "a b", "22023"),
        ("lock_timeout", "-5", "22023"),
        ("work_mem", "1", "22023"),
        ("lc_messages", "xx_YY", "22023"),
        ("client_encoding", "sjis", "0A000"),
        ("client_encoding", "nonsense", "22023"),
        ("log_statement", "all", "0A000"),
        ("DateStyle", "mdy, dmy", "22023"),
    ] {
        let e = s.set(name, Some(value), false).unwrap_err();
        assert_eq!(e.state.code(), code, "{name} = {value}: {e}");
    }
}

#[test]
fn names_are_unique_and_defaults_are_values() {
    for version in PostgresVersion::ALL {
        let all: Vec<&Setting> = table::all(version).collect();
        for (i, s) in all.iter().enumerate() {
            let again = all[..i].iter().find(|o| o.name.eq_ignore_ascii_case(s.name));
            assert!(again.is_none(), "{} is listed twice", s.name);
            if s.can_be_set() {
                let normal = normalise(s, s.default, s.default).unwrap();
                assert_eq!(normal, s.default, "{}", s.name);
            }
        }
    }
}

#[test]
fn the_version_decides_which_settings_exist_and_are_reported() {
    let options = "-c vacuum_truncate=off -c postgres_version=18";
    let (mut old, mut new) = (settings(), logged_in("root", &[("options".into(), options.into())]));
    assert_eq!(&*new.show("server_version_num").unwrap().1, "180000");
    assert_eq!(&*new.show("vacuum_truncate").unwrap().1, "off");
    assert_eq!(old.show("vacuum_truncate").unwrap_err().state.code(), "42704");
    assert_eq!(new.show("force_parallel_mode").unwrap_err().state.code(), "42704");
    assert_eq!(new.set("postgres_version", Some("15"), false).unwrap_err().state.code(), "55P02");
    for settings in [&mut old, &mut new] {
        settings.set("search_path", Some("app"), false).unwrap();
    }
    assert!(old.changed_reports().is_empty());
    assert_eq!(new.changed_reports(), [("search_path", Arc::from("app"))]);
}

#[test]
fn local_ends_with_the_transaction_and_set_is_undone_by_rollback() {
    let mut s = settings();
    let begin = s.mark();
    s.set("work_mem", Some("1MB"), false).unwrap();
    s.set("work_mem", Some("2MB"), true).unwrap();
    assert_eq!(&*s.show("work_mem").unwrap().1, "2MB");
    s.end_transaction();
    assert_eq!(&*s.show("work_mem").unwrap().1, "1MB");
    s.restore(&begin);
    assert_eq!(&*s.show("work_mem").unwrap().1, "4MB");
}

#[test]
fn the_startup_packet_gives_defaults() {
    let startup = [("options".to_owned(), r#"-c search_path="a\ b",public --enable-seqscan=off"#.to_owned())];
    let mut s = logged_in("app", &startup);
    assert_eq!(*s.effective().search_path, ["a b", "public"]);
    s.set("enable_seqscan", Some("on"), false).unwrap();
    s.set("enable_seqscan", None, false).unwrap();
    assert_eq!(&*s.show("enable_seqscan").unwrap().1, "off");
    assert_eq!(&*s.show("session_authorization").unwrap().1, "app");
}

#[test]
fn only_changes_are_reported() {
    let mut s = settings();
    assert!(s.changed_reports().is_empty());
    s.set("application_name", Some("x"), false).unwrap();
    s.set("work_mem", Some("1MB"), false).unwrap();
    assert_eq!(s.changed_reports(), [("application_name", Arc::from("x"))]);
}

#[test]
fn an_unknown_setting_of_spanner_fails_a_login_unless_it_is_stored() {
    let catalog = meridian_catalog::CatalogSnapshot::default();
    let (setter, given) =
        (Setter::at_login(&catalog, "root", true), [("spanner.copy_upsert".into(), "on".into())]);
    assert_eq!(Settings::at_login(setter, &[], &[], &given).unwrap_err().state.code(), "0A000");
    assert!(!Settings::at_login(setter, &[], &given, &[]).unwrap().is_given("spanner.copy_upsert"));
}

#[test]
fn a_driver_may_switch_renegotiation_off() {
    let mut s = logged_in("root", &[("ssl_renegotiation_limit".into(), "0".into())]);
    assert_eq!(&*s.show("ssl_renegotiation_limit").unwrap().1, "0");
    assert_eq!(s.set("ssl_renegotiation_limit", Some("1"), false).unwrap_err().state.code(), "22023");
    assert!(s.all().iter().all(|(name, _)| name != "ssl_renegotiation_limit"));
}
