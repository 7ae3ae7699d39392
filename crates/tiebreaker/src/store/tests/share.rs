//! Two FUSE mounts of one directory, each with the caches of a client.

use std::fs;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::{serves_as_a_store, store};
use crate::testing::{Site, refusal, run, succeeds, until};
use crate::{Client, Place, Settings, Store};

fn site() -> Site {
    needs::fuse();
    let site = Site::new(&["bindfs"]);
    site.run("mkdir nas; mount -t tmpfs -o size=1m nas nas");
    site
}

/// Returns the place, and the process that serves it.
fn mount(site: &mut Site, name: &str, options: &str) -> (Place, u32) {
    let directory = site.path(name);
    fs::create_dir(&directory).unwrap();
    let server = site.start(
        Command::new("bindfs")
            .args(["-f", "-o", options])
            .arg(site.path("nas"))
            .arg(&directory),
    );
    until("the mount", || {
        succeeds(&format!("mountpoint {}", directory.display()))
    });
    (Place::Share { directory }, server)
}

async fn claimed(place: &Place, folder: &str) -> (Client, Store) {
    let (client, store) = (Client::default(), store(place, folder));
    client.claim(&store, "c1", "shop").await.unwrap();
    (client, store)
}

#[tokio::test]
#[ignore = "needs root and FUSE"]
async fn a_share_picks_one_winner_although_its_clients_remember_absent_names() {
    let mut site = site();
    let (here, _) = mount(&mut site, "here", "negative_timeout=600");
    let (there, _) = mount(&mut site, "there", "negative_timeout=600");
    serves_as_a_store(&here, &there).await;
    site.run(r#"test "$(find nas -mindepth 1 | sort | xargs)" = 'nas/first nas/first/1 nas/first/mark.json nas/sidekick-cluster.json'"#);
}

#[tokio::test]
#[ignore = "needs root and FUSE"]
async fn stored_marks_are_read_and_written_as_ever() {
    let mut site = site();
    let (place, _) = mount(&mut site, "here", "rw");
    let (client, store) = claimed(&place, "first").await;
    for mark in ["nas/sidekick-cluster.json", "nas/first/mark.json"] {
        assert_eq!(
            fs::read_to_string(site.path(mark)).unwrap(),
            include_str!("../../../testdata/mark.json")
        );
    }
    client.inspect(&store, "c1").await.unwrap();
    site.run("echo hush >here/sidekick-cluster.json");
    refusal(
        client.inspect(&store, "c1").await,
        "not a Sidekick marker file",
    );
}

#[tokio::test]
#[ignore = "needs root and FUSE"]
async fn a_share_that_is_full_or_unmounted_decides_nothing() {
    let mut site = site();
    let (place, _) = mount(&mut site, "here", "rw");
    let (client, store) = claimed(&place, "first").await;
    site.run("! cat /dev/zero >nas/ballast");
    refusal(client.create(&store, "1", vec![1]).await, "is full");
    assert_eq!(client.read(&store, "1").await.unwrap(), None);
    let settings = Settings::Store(store.clone());
    client.check(&settings, "s2", false).await.unwrap();
    refusal(client.check(&settings, "s2", true).await, "is full");

    // Not even a copy below the mount point counts.
    site.run("umount --lazy here; cp -r nas/first here");
    refusal(client.create(&store, "1", vec![1]).await, "local directory");
    refusal(client.read(&store, "1").await, "local directory");
    refusal(client.claim(&store, "c1", "shop").await, "local directory");
    site.run(r#"test "$(find here -type f)" = here/first/mark.json; rm -r here"#);
    refusal(client.read(&store, "1").await, "does not exist");
}

/// Of this test alone, even if others run in the same process.
fn threads() -> usize {
    let own = fs::read_link("/proc/thread-self/ns/mnt").ok();
    let tasks = fs::read_dir("/proc/self/task")
        .unwrap()
        .map(|task| task.unwrap().path());
    tasks
        .filter(|task| fs::read_link(task.join("ns/mnt")).ok() == own)
        .count()
        - 1
}

#[tokio::test]
#[ignore = "needs root and FUSE"]
async fn a_hung_share_costs_a_few_threads_and_leaves_some_for_a_take() {
    let mut site = site();
    let (place, server) = mount(&mut site, "here", "rw");
    let (client, hung) = claimed(&place, "first").await;
    run(&format!("kill -STOP {server}"));
    let settings = Settings::Store(hung.clone());
    let checks = join_all((0..40).map(|_| client.check(&settings, "s2", true)));
    let reads = join_all((0..40).map(|_| client.read(&hung, "1")));
    let (checks, _) = tokio::join!(checks, reads);
    for check in checks {
        refusal(check, "did not respond within 8 s");
    }
    assert_eq!(threads(), 16);

    let mut take = Box::pin(client.create(&hung, "1", vec![1]));
    assert!(timeout(Duration::ZERO, &mut take).await.is_err());
    assert_eq!(threads(), 18);
    let (other, _) = mount(&mut site, "other", "rw");
    client
        .claim(&store(&other, "second"), "c1", "shop")
        .await
        .unwrap();
    run(&format!("kill -CONT {server}"));
    assert!(take.await.unwrap());
    until("the end of the threads", || threads() == 0);
}
