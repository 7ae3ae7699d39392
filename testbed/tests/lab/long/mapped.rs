//! The cost and the window of writes through a shared mapping. `--no-capture` shows the figures.

use crate::health::{PROBE, START, Site};

/// Updates random records of an LMDB database without syncs for 8 s, and prints the transactions per second. The mapped file `time` has the
/// time of the last one.
const WRITER: &str = r#"/usr/bin/python3 -c "import lmdb, mmap, os, random, sys, time
os.chdir(sys.argv[1]); records = int(sys.argv[2])
database = lmdb.open(sys.argv[2], map_size=1 << 28, writemap=True, sync=False, metasync=False)
with database.begin(write=True) as it:
    for key in range(records): it.put(b'%8d' % key, bytes(100))
database.sync(True)
file = os.open('time', os.O_RDWR | os.O_CREAT); os.write(file, b'%d' % time.time_ns()); view = mmap.mmap(file, 0)
count, end = 0, time.time() + 8
while time.time() < end:
    with database.begin(write=True) as it: it.put(b'%8d' % random.randrange(records), os.urandom(100))
    view[:] = b'%d' % time.time_ns(); count += 1
os.remove('time'); print(count // 8)""#;
/// Prints the greatest age of that time, in milliseconds.
const READER: &str = r#"until [ -s web/time ]; do sleep 0.1; done
while seen=$(cat web/time); do echo $((($(date +%s%N) - seen) / 1000000)); sleep 0.1; done | sort -n | tail -n 1"#;

#[test]
#[ignore = "needs a lab"]
fn alone_lmdb_reaches_the_standby_within_seconds() {
    needs::that(
        std::path::Path::new("/usr/lib/python3/dist-packages/lmdb").exists(),
        "the package python3-lmdb",
    );
    let site = Site::with("", PROBE, START);
    let number = |server, script: &str| site.shell(server, script).trim().parse::<f64>().unwrap();
    for records in [10_000, 500_000] {
        let plain = number("s1", &format!("{WRITER} . {records}"));
        site.shell("s1", &format!("{WRITER} web {records} >rate 2>&1 &"));
        let window_ms = number("s2", READER);
        site.until("s1", "test -s rate");
        let ratio = number("s1", "cat rate; rm rate") / plain;
        eprintln!(
            "{records} records: {ratio:.2} of {plain} transactions per second, window {window_ms} ms"
        );
        assert!(window_ms < 3000.0);
    }
}
