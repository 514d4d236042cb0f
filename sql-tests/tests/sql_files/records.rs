//! The sqllogictest runner itself.

use meridian_sql_tests::{Cluster, ClusterKind, record_file, run_file, score_file};

fn script(headers: [&str; 5]) -> String {
    headers.map(|header| format!("{header}\nSELECT 1 / 0\n")).join("\n")
}

#[tokio::test]
async fn errors_without_a_sqlstate_are_refused_until_they_are_recorded() {
    let cluster = Cluster::start(ClusterKind::Demo, "records").await;
    let url = cluster.url(0);
    let folder = std::env::temp_dir().join(format!("meridian-records-{}", std::process::id()));
    std::fs::create_dir_all(folder.join("sql-tests")).unwrap();
    let (own, outside) = (folder.join("sql-tests/own.slt"), folder.join("outside.slt"));
    let (code, with_message) = ("statement error (22012)", "statement error 22012: division");
    let loose = script(["statement error", "query error", "statement error division", code, with_message]);
    std::fs::write(&own, &loose).unwrap();
    std::fs::write(&outside, &loose).unwrap();

    let refusal = run_file(&url, &own).await.unwrap_err();
    let places: Vec<&str> =
        refusal.lines().map(|line| line.split_once(": the expected error").unwrap().0).collect();
    assert_eq!(places, [1, 4, 7].map(|line| format!("{}:{line}", own.display())));

    // Outside suites are exempt.
    assert_eq!(run_file(&url, &outside).await, Ok(5));
    assert_eq!(score_file(&url, &outside, false).await.unwrap().passed, 5);

    let wrong = script(["statement ok", "query I", "statement error (42601)", code, with_message]);
    for before in [loose, wrong] {
        std::fs::write(&own, before).unwrap();
        record_file(&url, &own).await.unwrap();
        let after = script([code, "query error (22012)", code, code, with_message]);
        assert_eq!(std::fs::read_to_string(&own).unwrap(), after);
        assert_eq!(run_file(&url, &own).await, Ok(5));
    }

    // An internal error passes only where the record spells out what a routine has raised.
    let raise = "DO $$ BEGIN RAISE internal_error USING MESSAGE = 'on purpose'; END $$";
    for (expected, passes) in [("", false), (" (XX000)", false), (" XX000: on purpose", true)] {
        std::fs::write(&outside, format!("statement error{expected}\n{raise}\n")).unwrap();
        assert_eq!(run_file(&url, &outside).await.is_ok(), passes, "{expected}");
    }
    std::fs::remove_dir_all(folder).unwrap();
}
