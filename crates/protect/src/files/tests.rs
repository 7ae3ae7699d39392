mod histories;
mod site;

use std::sync::atomic::Ordering::Relaxed;

use super::saved::{ListSaved, RestoreSaved};
use super::*;
use site::{Fault, Site};

const SETS: [Set; 2] = [Set::Settings, Set::Content];

/// Both servers have agreed on the files that `script` creates.
fn agreed(set: Set, script: &str) -> Site {
    let site = Site::new(set);
    site.sh(0, script);
    site.copy(0, &Choice::All);
    site
}

fn held(site: &Site, source: usize) -> Vec<(String, Held)> {
    let held = site.compare(source, &Choice::None).held.into_iter();
    held.map(|(path, why)| (tree::name(&path).to_owned(), why))
        .collect()
}

fn saved_sets(site: &Site, index: usize) -> Vec<saved::Saved> {
    let list = ListSaved {
        module: "shop".to_owned(),
        paths: BTreeSet::new(),
    };
    list.run_on(&site.enter(index)).unwrap()
}

#[test]
fn a_set_is_whole_or_absent_after_a_fault_at_any_step() {
    const BEFORE: &str = "mkdir -p gone/sub kept retyped; for name in a b gone/sub/c retyped/d v/e file; do echo $name >$name; done";
    const EDITS: &str = "echo new >a; rm -r b gone retyped file; ln a b; ln -s a retyped; mkdir file; echo f >file/f; chmod 700 kept; echo new >v/e";
    for (set, fault) in SETS
        .into_iter()
        .zip([Fault::Error, Fault::Crash])
        .chain([(Set::Settings, Fault::Crash as fn(_) -> _)])
    {
        let edited = || {
            let site = agreed(set, BEFORE);
            site.sh(0, EDITS);
            site
        };
        let mut site = edited();
        for step in 0.. {
            let (before, comparison) = (site.tree(1), site.compare(0, &Choice::None));
            site.inject(fault(step));
            let result = site.apply(0, comparison);
            let was_reached = site.changes.load(Relaxed) > step;
            site.inject(Fault::None);
            site.recover(1).unwrap();
            let after = site.tree(1);
            assert!(
                after == site.tree(0) || result.is_err() && after == before,
                "step {step}"
            );
            assert_eq!(site.leftovers(1), Vec::<PathBuf>::new(), "step {step}");
            // The interruption must not look like an edit of the target.
            assert_eq!(held(&site, 0), [], "step {step}");
            if after != before {
                site = edited();
            }
            if !was_reached {
                assert!(step > 20);
                break;
            }
        }
    }
}

#[test]
fn regression_a_file_that_was_added_before_a_failover_stays() {
    let site = agreed(Set::Settings, "echo 1 >main; echo 1 >both");
    site.sh(0, "echo new >customer; echo first >both");
    site.sh(1, "echo 2 >main; echo second >both");
    site.copy(1, &Choice::None);
    site.sh(
        0,
        "grep -q 2 main; grep -q new customer; grep -q first both",
    );
    let expected = [("both", Held::Conflict), ("customer", Held::NewerOnTarget)];
    assert_eq!(
        held(&site, 1),
        expected.map(|(name, why)| (name.to_owned(), why))
    );
    site.copy(0, &Choice::Paths([site.top().join("customer")].into()));
    site.copy(1, &Choice::Paths([site.top().join("both")].into()));
    site.sh(0, "grep -q second both");
    assert_eq!(site.tree(0), site.tree(1));
}

#[test]
fn a_server_that_was_reverted_to_a_snapshot_does_not_pass_on_its_old_files() {
    let site = agreed(Set::Settings, "echo trust >hba");
    site.sh(1, "cp -a ../../root1 ../../snapshot");
    site.sh(0, "echo reject >hba");
    site.copy(0, &Choice::None);
    site.sh(
        1,
        "rm -r ../../root1; mv ../../snapshot ../../root1; echo trust >hba",
    );
    assert_eq!(held(&site, 1), [("hba".to_owned(), Held::NewerOnTarget)]);
    site.copy(0, &Choice::None);
    site.sh(1, "grep -q reject hba");
}

#[test]
fn regression_lost_content_returns_but_a_removed_setting_does_not() {
    for (set, expected) in [
        (Set::Content, "test -e page"),
        (Set::Settings, "test ! -e page"),
    ] {
        let site = agreed(set, "echo 1 >page; echo 1 >index");
        site.sh(1, "rm page");
        site.copy(0, &Choice::None);
        site.sh(1, expected);
        assert_eq!(held(&site, 0).is_empty(), set == Set::Content);
    }
}

#[test]
fn an_edit_after_an_interrupted_agreement_is_not_overwritten() {
    let site = agreed(Set::Settings, "echo 1 >main");
    for index in [0, 1] {
        site.sh(index, "echo 2 >main");
    }
    drop(site.send(0, site.compare(0, &Choice::None)).unwrap());
    site.sh(1, "echo 3 >main");
    assert_eq!(held(&site, 0), [("main".to_owned(), Held::Conflict)]);
}

#[test]
fn an_edit_during_the_copy_stops_it() {
    for (set, index) in [(Set::Settings, 1), (Set::Content, 1), (Set::Content, 0)] {
        let site = agreed(set, "echo 1 >a; echo 1 >b");
        site.sh(0, "echo 2 >a; echo 2 >b");
        let comparison = site.compare(0, &Choice::None);
        site.sh(index, "echo late >b");
        let before = site.tree(1);
        assert!(
            site.apply(0, comparison)
                .unwrap_err()
                .why
                .contains("changed during the copy")
        );
        assert_eq!((site.tree(1), site.leftovers(1)), (before, Vec::new()));
    }
}

#[test]
fn regression_a_damaged_source_is_noticed() {
    const FILES: &str =
        "echo 1 >v/photo; mkdir many; for name in $(seq 30); do echo $name >many/$name; done";
    for set in SETS {
        let damage = |script: &str| {
            let site = agreed(set, FILES);
            site.sh(0, script);
            site.compare(0, &Choice::None)
                .damage
                .map(|damage| damage == Damage::Vanished(site.top().to_owned()))
        };
        assert_eq!(damage("rm many/1*"), None);
        assert_eq!(damage("mv many next"), None);
        assert_eq!(damage("rm many/1* many/2*"), Some(true));
        assert_eq!(damage("find . -type f -delete"), Some(true));
        let site = agreed(set, FILES);
        site.toggle_volume(0);
        let point = site.top().join("v");
        assert_eq!(
            site.compare(0, &Choice::None).damage,
            Some(Damage::SourceVolume(point.clone()))
        );
        assert_eq!(
            site.compare(1, &Choice::None).damage,
            Some(Damage::TargetVolume(point))
        );
    }
}

#[test]
fn regression_a_loss_is_not_agreed_with_a_server_that_lacks_the_files_too() {
    let site = agreed(Set::Content, "echo 1 >index; echo 1 >v/photo");
    for index in [0, 1] {
        site.toggle_volume(index);
    }
    for _ in 0..2 {
        let mut comparison = site.compare(0, &Choice::None);
        assert_eq!(
            comparison.damage,
            Some(Damage::SourceVolume(site.top().join("v")))
        );
        comparison.postpone();
        site.apply(0, comparison).unwrap();
    }

    let site = agreed(Set::Content, "echo 1 >index");
    for index in [0, 1] {
        site.sh(index, "rm index");
    }
    assert_eq!(site.compare(0, &Choice::None).damage, None);
    site.sh(1, "rm -r ../../root1/var");
    let damage = site.compare(0, &Choice::None).damage;
    assert_eq!(damage, Some(Damage::Vanished(site.top().to_owned())));
}

#[test]
fn regression_a_stage_on_an_unmounted_volume_is_finished_when_it_returns() {
    for step in 0.. {
        let site = agreed(Set::Content, "echo old >v/photo");
        let before = site.tree(1);
        site.sh(0, "echo new >v/photo");
        let comparison = site.compare(0, &Choice::None);
        site.inject(Fault::Crash(step));
        if site.apply(0, comparison).is_ok() {
            break;
        }
        site.inject(Fault::None);
        site.toggle_volume(1);
        if let Err(error) = site.recover(1) {
            assert!(error.why.contains("is not mounted"), "{error}");
        }
        site.toggle_volume(1);
        site.recover(1).unwrap();
        assert_eq!(site.leftovers(1), Vec::<PathBuf>::new(), "step {step}");
        let photo = PathBuf::from("v/photo");
        let old = (photo.clone(), before[&photo].clone());
        assert!(
            site.tree(1) == before || site.saved(1).contains(&old),
            "step {step}"
        );
    }
}

#[test]
fn regression_a_local_file_in_the_way_is_named_before_any_data_is_sent() {
    let site = agreed(Set::Content, "mkdir current; echo 1 >current/page");
    site.sh(0, "mv current next; ln -s next current");
    site.sh(1, "echo 1 >current/error.log");
    let refusal = site.send(0, site.compare(0, &Choice::None)).err().unwrap();
    assert!(refusal.why.contains("current/error.log"), "{refusal}");
    site.sh(1, "rm current/error.log");
    site.copy(0, &Choice::None);
    assert_eq!(site.tree(0), site.tree(1));
}

#[test]
fn regression_the_number_of_saved_sets_is_limited() {
    let site = agreed(Set::Content, "echo 0 >page");
    let root = site.enter(1).root().to_owned();
    for _ in 0..1010 {
        let set = saved::SavedSet::new(&site.backup(), "shop", true);
        fs::create_dir_all(set.directory(&root)).unwrap();
    }
    site.sh(0, "echo 1 >page");
    site.copy(0, &Choice::None);
    assert_eq!(
        tree::children(&root.join("var/lib/sidekick/replaced")).len(),
        1000
    );
    assert_eq!(saved_sets(&site, 1).len(), 1);
}

#[test]
fn regression_a_directory_that_has_moved_behind_a_link_is_not_removed() {
    let damage = |script| {
        let site = agreed(
            Set::Settings,
            "mkdir conf.d; echo 1 >conf.d/a; echo 1 >main",
        );
        site.sh(0, script);
        let damage = site.compare(0, &Choice::None).damage;
        damage.map(
            |damage| matches!(damage, Damage::Moved { to, .. } if to.ends_with("live/elsewhere")),
        )
    };
    assert_eq!(
        damage("mv conf.d ../elsewhere; ln -s ../elsewhere conf.d"),
        Some(true)
    );
    assert_eq!(
        damage("cd ..; mv top elsewhere; ln -s elsewhere top"),
        Some(true)
    );
    assert_eq!(damage("mv conf.d new.d; ln -s new.d conf.d"), None);
}

#[test]
fn regression_holes_stay_holes_and_a_set_that_does_not_fit_is_refused() {
    let site = agreed(Set::Content, "echo 1 >page");
    site.sh(
        0,
        "truncate -s 200G image; echo end >>image; head -c 9000000 /dev/urandom >video",
    );
    site.inject(Fault::Free(12 << 20));
    let refusal = site.apply(0, site.compare(0, &Choice::None)).unwrap_err();
    assert!(refusal.why.contains("need 9 MiB"), "{refusal}");
    site.sh(1, "test ! -e image");
    site.inject(Fault::None);
    site.copy(0, &Choice::None);
    site.sh(1, "cmp video ../../tree0/top/video; [ $(du -k image | cut -f1) -lt 100 ]; [ $(tail -c 4 image) = end ]");
}

#[test]
fn an_owner_that_only_the_target_can_name_is_no_edit() {
    let mut site = Site::new(Set::Content);
    site.further_users = format!("somebody:x:{}:1:::", rustix::process::geteuid().as_raw());
    site.sh(0, "echo 1 >page");
    site.copy(0, &Choice::All);
    site.sh(0, "echo 2 >page");
    site.copy(0, &Choice::None);
    site.sh(1, "grep -q 2 page");
    assert_eq!(held(&site, 0), []);
}

#[test]
fn a_link_that_appears_meanwhile_is_not_followed() {
    let site = agreed(Set::Settings, "mkdir conf.d ../../other");
    site.sh(0, "touch conf.d/a");
    let comparison = site.compare(0, &Choice::None);
    site.sh(1, "rmdir conf.d; ln -s ../../other conf.d");
    assert!(site.apply(0, comparison).is_err());
    site.sh(1, "rmdir ../../other");
}

#[test]
fn saved_files_are_listed_and_restored_with_their_directories() {
    let site = agreed(
        Set::Content,
        "mkdir -m 750 site; echo 1 >site/page; ln -s page site/link; echo 1 >index",
    );
    let before = site.tree(1);
    site.sh(0, "rm -r site; echo 2 >index");
    site.copy(0, &Choice::None);
    let [set] = &saved_sets(&site, 1)[..] else {
        panic!("not one set");
    };
    assert_eq!(set.count, 3);
    let restore = |paths: &[&str], is_dry_run| {
        let restore = RestoreSaved {
            module: "shop".to_owned(),
            name: set.name.clone(),
            paths: paths.iter().map(|name| site.top().join(name)).collect(),
            backup: site.backup(),
            is_dry_run,
        };
        restore
            .run_on(&site.enter(1))
            .map(|restored| restored.len())
    };
    assert!(restore(&["unknown"], false).is_err());
    assert_eq!(
        (restore(&[], true), restore(&["site"], false)),
        (Ok(3), Ok(2))
    );
    site.sh(1, "grep -q 2 index");
    assert_eq!(restore(&[], false), Ok(3));
    assert_eq!(site.tree(1), before);
}

#[test]
fn saved_files_are_limited_in_size_and_age_but_own_versions_outlast_routine_ones() {
    let site = agreed(Set::Content, "echo 0 >page");
    site.sh(1, "echo own >page; mkdir -p ../../root1/var/lib/sidekick/replaced/20200102T140000.000Z/etc; touch ../../root1/var/lib/sidekick/replaced/20200102T140000.000Z/etc/of-0.4");
    let replace = |script: &str| {
        site.sh(0, script);
        site.copy(0, &Choice::All);
        Vec::from_iter(
            saved_sets(&site, 1)
                .into_iter()
                .map(|set| set.name[20..].to_owned()),
        )
    };
    // The limit is 5 MiB here.
    for _ in 0..4 {
        replace("head -c 2000000 /dev/urandom >page");
    }
    assert_eq!(
        replace("echo small >page"),
        ["@shop", "@shop", "@shop@own", ""]
    );
    site.now_unix_ms.fetch_add(31 * 86_400_000, Relaxed);
    let lists = Vec::from_iter((0..10).map(|_| replace("echo more >>page")));
    assert!(lists[6].contains(&"@shop@own".to_owned()));
    assert_eq!(lists[9], [&["@shop"; 10][..], &[""]].concat());
}

#[test]
fn a_digest_depends_on_key_content_and_attributes() {
    let site = Site::new(Set::Settings);
    let digest = |script, key| {
        site.sh(0, script);
        site.list(0).unwrap().snapshot.digest(&[key; 32])
    };
    let first = digest("echo a >file", 1);
    assert_eq!(first, digest("touch -d 2001-01-01 file", 1));
    for other in [
        digest(":", 2),
        digest("echo b >file", 1),
        digest("echo a >file; chmod 400 file", 1),
    ] {
        assert_ne!(first, other);
    }
}

#[test]
fn the_ledger_of_0_5_is_read() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/0.5"));
    let past = Past::read(&Local(root), "shop", Set::Settings, &Scope::default()).unwrap();
    let record = &past.ledger.records[Path::new("/etc/shop/shop.env")];
    assert_eq!((record.version, record.history.0[&2]), (Some(u64::MAX), 3));
    assert_eq!(past.ledger.volumes[Path::new("/")].0, 2);
}

#[test]
fn an_interrupted_copy_of_0_5_is_reversed() {
    const JOURNAL: &str = include_str!("../../testdata/0.5/journal.json");
    let site = Site::new(Set::Settings);
    let server = site.enter(0);
    let home = server.root().join("var/lib/sidekick/copying/shop");
    let stage = home.join(".sidekick-stage-7");
    fs::create_dir_all(&home).unwrap();
    stage::Stage::create(&stage).unwrap();
    let journal = JOURNAL
        .replace("/STAGE", stage.to_str().unwrap())
        .replace("/TOP", site.top().to_str().unwrap());
    fs::write(home.join("journal.json"), journal).unwrap();
    site.sh(0, "echo new >added");
    site.recover(0).unwrap();
    site.sh(
        0,
        "test ! -e added; grep -rq new ../../root0/var/lib/sidekick/replaced",
    );
    assert_eq!(site.leftovers(0), Vec::<PathBuf>::new());
}

#[test]
#[ignore = "needs root"]
fn regression_capabilities_and_owners_are_copied_and_saved_across_file_systems() {
    needs::root();
    let site = Site::new(Set::Content);
    // Version 2, effective, with CAP_NET_BIND_SERVICE permitted.
    let capability = [&[1, 0, 0, 2, 0, 4][..], &[0; 14]].concat();
    let path = site.top().join("v/server");
    site.sh(
        0,
        "echo 1 >v/server; chown 5001:77 v/server; chmod 4755 v/server",
    );
    rustix::fs::setxattr(
        &path,
        "security.capability",
        &capability,
        rustix::fs::XattrFlags::empty(),
    )
    .unwrap();
    site.sh(1, "mount -t tmpfs none v");
    let copied = site.apply(0, site.compare(0, &Choice::All));
    let mut found = [0; 20];
    let length = rustix::fs::getxattr(&path, "security.capability", &mut found);
    site.sh(0, "rm v/server");
    let removed = site.apply(0, site.compare(0, &Choice::All));
    site.sh(1, "umount v");
    assert_eq!((copied, removed, length), (Ok(()), Ok(()), Ok(20)));
    assert_eq!(found[..], capability);
    site.sh(1, "[ $(stat -c %u:%g:%a ../../root1/var/lib/sidekick/replaced/*/$PWD/v/server) = 5002:77:4755 ]");
}
