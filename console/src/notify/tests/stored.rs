//! The outbox as the first console wrote it. The sample is never written again.

use std::io::Cursor;

use serde_json::Value;

use super::Cluster;
use crate::notify::progress::Progress;

/// It leaves a message that has failed, two troubles that are told, news that waits, and a quiet time.
const STORY: &str = "0 s2 blocked; 0 power_cut; 20 event switched_over shop; 21 quiet 50 web; 25";

fn sample() -> Vec<u8> {
    std::fs::read(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/testdata/outbox-1.zip"
    ))
    .unwrap()
}

/// `read` may have further fields.
fn assert_kept(stored: &Value, read: &Value, path: &str) {
    if let Some(fields) = stored.as_object() {
        for (name, field) in fields {
            assert_kept(field, &read[name], &format!("{path}/{name}"));
        }
    } else if let Some(items) = stored.as_array() {
        for (index, item) in items.iter().enumerate() {
            assert_kept(item, &read[index], &format!("{path}/{index}"));
        }
    } else {
        assert_eq!(stored, read, "{path}");
    }
}

/// A field with a new name would get its default without any error.
#[test]
fn every_field_of_the_sample_is_read() {
    let mut archive = zip::ZipArchive::new(Cursor::new(sample())).unwrap();
    let stored: Value = serde_json::from_reader(archive.by_index(0).unwrap()).unwrap();
    let read = serde_json::to_value(Progress::unpack(&sample()).unwrap()).unwrap();
    assert_kept(&stored, &read, "");
}

#[test]
fn a_console_goes_on_from_the_sample() {
    let mut cluster = Cluster::after(STORY);
    (cluster.outbox, cluster.commits) = (sample(), cluster.commits + 1);
    cluster.play("25 s2 well; 60 - server_down:s1; 60 - one_copy:shop; 900");
    assert_eq!(
        cluster.told(),
        [
            "25 s2 new #1 failed_over server_down one_copy",
            "90 s2 over #1 server_down one_copy",
            "330 s2 new #3 switched_over",
        ]
    );
}
