//! The bytes and the scopes of system keys.

use super::*;

fn meta(end: &[u8]) -> SystemKey {
    SystemKey::Meta { end: Some(Key::copy_from(end)) }
}

#[test]
fn golden_bytes_and_round_trip() {
    let id = DescriptorId::new(300);
    let table = TableId::new(7);
    let lock = |id| SystemKey::AdvisoryLock(AdvisoryKey { database: DescriptorId::new(1), id });
    let cases: [(SystemKey, &[u8]); 47] = [
        (meta(b"\x80\x10"), b"\x08\x01\x01\x80\x10"),
        (SystemKey::Meta { end: None }, b"\x08\x01\x02"),
        (SystemKey::Node(NodeId::new(3)), b"\x08\x02\x03"),
        (SystemKey::Descriptor(id), b"\x08\x03\xf9\x01\x2c"),
        (SystemKey::Name { parent: id, name: "t".into() }, b"\x08\x04\xf9\x01\x2c\x40t\x00"),
        (SystemKey::CatalogVersion, b"\x08\x05"),
        (SystemKey::Job(JobId::new(9)), b"\x08\x06\x09"),
        (SystemKey::Setting("a.b".into()), b"\x08\x07\x40a.b\x00"),
        (SystemKey::Setting("placement.x".into()), b"\x08\x07\x40placement.x\x00"),
        (SystemKey::Setting("version".into()), b"\x08\x07\x40version\x00"),
        (SystemKey::Counter(Counter::Group), b"\x08\x08\x01"),
        (SystemKey::Counter(Counter::Descriptor), b"\x08\x08\x03"),
        (SystemKey::Counter(Counter::Job), b"\x08\x08\x04"),
        (SystemKey::Placement("eu".into()), b"\x08\x09\x40eu\x00"),
        (SystemKey::Role("me".into()), b"\x08\x0a\x40me\x00"),
        (SystemKey::Statistics { table, column: ColumnId::new(2) }, b"\x08\x0b\x07\x02"),
        (SystemKey::Sequence(id), b"\x08\x0c\xf9\x01\x2c"),
        (SystemKey::CatalogFence, b"\x08\x0d"),
        (SystemKey::Folder(FolderId::new(5)), b"\x08\x0e\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x05"),
        (lock(AdvisoryId::One(-2)), b"\x08\x0f\x01\x01\xff\xff\xff\xff\xff\xff\xff\xfe"),
        (lock(AdvisoryId::Two(1, -1)), b"\x08\x0f\x01\x02\0\0\0\x01\xff\xff\xff\xff"),
        (
            SystemKey::LockHolder { node: NodeId::new(3), start: Timestamp::from_nanos(258) },
            b"\x08\x10\x03\0\0\0\0\0\0\x01\x02",
        ),
        (SystemKey::NotificationQueue(id), b"\x08\x11\xf9\x01\x2c\x01"),
        (
            SystemKey::Notification { database: id, number: 258 },
            b"\x08\x11\xf9\x01\x2c\x02\0\0\0\0\0\0\x01\x02",
        ),
        (SystemKey::Slot("s".into()), b"\x08\x12\x40s\x00"),
        (SystemKey::Truncation(TableId::new(5)), b"\x08\x13\x05"),
        (
            SystemKey::Subscription { database: DescriptorId::new(2), name: "s".into() },
            b"\x08\x14\x02\x40s\x00",
        ),
        (SystemKey::Followed(DescriptorId::new(5)), b"\x08\x15\x05"),
        (
            SystemKey::Applied { database: id, origin: u64::MAX },
            b"\x08\x16\xf9\x01\x2c\xff\xff\xff\xff\xff\xff\xff\xff\xff",
        ),
        (
            SystemKey::Conflict { database: id, origin: 1, number: 2, part: 3 },
            b"\x08\x17\xf9\x01\x2c\x01\x02\x03",
        ),
        (SystemKey::Checkpoint(JobId::new(9)), b"\x08\x18\x09"),
        (SystemKey::Moved { job: JobId::new(9), key: Key::copy_from(b"\x80k") }, b"\x08\x19\x09\x80k"),
        (SystemKey::LargeObjects(id), b"\x08\x1a\xf9\x01\x2c"),
        (SystemKey::Prepared(5), b"\x08\x69\x05"),
        (SystemKey::PreparedWrites("s".into()), b"\x08\x6a\x40s\x00"),
        (SystemKey::History(2), b"\x08\x6b\x02"),
        (SystemKey::Filled(Key::copy_from(b"k")), b"\x08\x6ck"),
        (SystemKey::Abandoned(Key::copy_from(b"k")), b"\x08\x6dk"),
        (SystemKey::PreparedLocks("s".into()), b"\x08\x6f\x40s\x00"),
        (SystemKey::Site, b"\x08\x70"),
        (SystemKey::Frontier, b"\x08\x71"),
        (SystemKey::IngestLease, b"\x08\x72"),
        (SystemKey::SiteNote("s".into()), b"\x08\x73\x40s\x00"),
        (SystemKey::View("s".into()), b"\x08\x74\x40s\x00"),
        (SystemKey::Hold("s".into()), b"\x08\x75\x40s\x00"),
        (SystemKey::Copies(id), b"\x08\x76\xf9\x01\x2c"),
        (SystemKey::Committer(id), b"\x08\x77\xf9\x01\x2c"),
    ];
    for (key, golden) in &cases {
        assert_eq!(key.encode().as_bytes(), *golden, "{key:?}");
        assert_eq!(SystemKey::decode(golden).as_ref(), Ok(key));
        assert!(system_span().contains(golden));
        assert_eq!(scope::scope_of(golden), key.scope(), "{key:?}");
        let is_copied = scope::shared_spans().iter().any(|span| span.contains(golden));
        assert_eq!(is_copied, key.scope() == scope::Scope::Shared, "{key:?}");
    }
    assert!(cases.iter().map(|(k, _)| k.encode()).is_sorted());
    assert!(SystemKey::decode(b"\x08\x05\x00").is_err(), "trailing bytes");
    assert!(SystemKey::decode(b"\x08\x7f").is_err(), "unknown kind");
}

#[test]
fn the_first_meta_entry_from_a_key_is_its_shard() {
    let ends = [meta(b"\x80"), meta(b"\x80\x10"), meta(b"\x80\x10\x00"), SystemKey::Meta { end: None }];
    let lookup = |key: &[u8]| {
        let span = meta_lookup_span(&Key::copy_from(key));
        ends.iter().position(|end| span.contains(end.encode().as_bytes()))
    };
    assert_eq!(lookup(b""), Some(0));
    assert_eq!(lookup(b"\x7f\xff"), Some(0));
    assert_eq!(lookup(b"\x80"), Some(1), "a shard's end is not inside of it");
    assert_eq!(lookup(b"\x80\x10"), Some(2));
    assert_eq!(lookup(b"\x80\x10\x00"), Some(3));
    assert_eq!(lookup(b"\xff\xff"), Some(3));
}

#[test]
fn a_standby_copies_schema_changes_and_counts_its_own_statements() {
    let cases: [(SystemKey, &[u8], scope::Scope); 3] = [
        (SystemKey::CatalogJournal(5), b"\x08\x48\x05", scope::Scope::Shared),
        (SystemKey::SchemaChange { version: 5, id: 9 }, b"\x08\x40\x05\x09", scope::Scope::Shared),
        (SystemKey::Statement { node: NodeId::new(3), id: 9 }, b"\x08\x41\x03\x09", scope::Scope::Site),
    ];
    for (key, golden, right) in cases {
        assert_eq!(key.encode().as_bytes(), golden);
        assert_eq!((key.scope(), scope::scope_of(golden)), (right, right));
        assert_eq!(SystemKey::decode(golden), Ok(key));
    }
}
