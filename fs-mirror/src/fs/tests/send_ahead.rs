//! Large writes whose local half fails. A read-only handle causes the failure.

use crate::fs::tests::*;

#[test]
#[ignore = "needs root"]
fn only_an_append_is_sent_ahead_and_its_failure_waits_for_the_truncation() {
    let fixture = Fixture::following(CacheMode::WriteThrough);
    let (node, file) = fixture.create(NodeId::ROOT, "f");
    let Ticket::Shipped { session, .. } = fixture.write(file, "old") else {
        panic!("not shipped")
    };
    let failing = fixture.fs.open(node, OFlags::RDONLY.bits()).unwrap();
    let data = &vec![b'x'; 128 << 10];
    let write_at = |offset| {
        fixture.shipped();
        fixture.fs.write(
            failing,
            Writing {
                offset,
                data,
                ..WRITING
            },
        )
    };

    assert_eq!(write_at(2).unwrap_err(), Errno::BADF);
    assert_eq!(fixture.shipped(), ["no xattr security.capability of 2"]);

    let Ok(Written::Undone(failed)) = write_at(3) else {
        panic!("the append was not sent ahead")
    };
    let shipped = fixture.shipped();
    assert!(shipped[0].starts_with("write 2 at 3: x"));
    assert_eq!(shipped[1], "set 2: size");
    assert_eq!(failed.ticket, Ticket::Shipped { session, seq: 2 });
    assert_eq!(failed.value, Errno::BADF);
}
