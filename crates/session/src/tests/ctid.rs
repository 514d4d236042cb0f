//! The binary form of `ctid`, of which drivers read six bytes.

use super::{World, run_block};

#[tokio::test]
async fn copy_refuses_the_binary_form_of_a_wide_ctid() {
    let world = World::new().await;
    let mut s = world.session().await;
    run_block(&mut s, "create table unkeyed as select 1 as n").await;
    for value in ["ctid", "array[ctid]", "row(n, ctid)"] {
        let out =
            run_block(&mut s, &format!("copy (select {value} from unkeyed) to stdout (format binary)")).await;
        assert!(out.contains("ERROR 0A000: the binary format of a ctid"), "{value}: {out}");
    }
}
