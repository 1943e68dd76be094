//! The decisions of `smr-backups`.

use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use smr_model::{Mount, MountKind, spec::BackupMode};

use crate::{Cleanup, Coverage, Listing, Series, Unsettled, choose, data_path};

/// Returns a listing with one snapshot per hour. Each id repeats its position.
fn listing(tags: &[&str]) -> Listing {
    let snapshot = |(at, tags): (usize, &&str)| {
        let (time, tags): (_, Vec<_>) =
            (format!("2026-01-01T0{at}:00:00+01:00"), tags.split(' ').collect());
        json!({"id": at.to_string().repeat(64), "time": time, "hostname": "db-1", "tags": tags})
    };
    Listing::parse(
        &serde_json::to_vec(&tags.iter().enumerate().map(snapshot).collect::<Vec<_>>()).unwrap(),
    )
    .unwrap()
}

#[test]
fn only_complete_snapshots_of_one_origin_are_chosen_or_built_on() {
    let tags = [
        "complete origin=a mode=pause",
        "complete origin=a mode=live",
        "partial origin=a mode=pause",
        "before-restore origin=a mode=stop",
        "complete origin=b mode=pause",
        "partial origin=b mode=pause",
    ];
    let (all, series) = (listing(&tags), Series { replica: "db-1".into(), origin: "a".into() });
    let parents =
        [BackupMode::Pause, BackupMode::Live].map(|mode| &all.parent(&series, mode).unwrap()[..1]);
    assert_eq!(parents, ["0", "1"]);
    assert_eq!(all.partial_ids(&series).collect::<Vec<_>>(), ["2".repeat(64)]);
    assert_eq!(choose(&listing(&tags[..4]).views(), "db-1", None).unwrap().id, "11111111");
    let views = all.views();
    assert!(choose(&views, "db-1", None).unwrap_err().contains("--snapshot"));
    assert!(choose(&views, "db-1", Some("2222")).is_err() && choose(&views, "db-2", None).is_err());
    assert!(choose(&views, "db-1", Some("3333")).unwrap().before_restore);
}

#[test]
fn mount_points_get_distinct_plain_names_and_exclusions_follow_them() {
    assert_eq!(
        ["/a/b/", "/a-b", "/a *"].map(data_path),
        ["/data/a-b", "/data/a%2Db", "/data/a%20%2A"]
    );
    let bind = |source: &str, target: &str| Mount {
        kind: MountKind::Bind,
        source: source.to_owned(),
        target: target.to_owned(),
        ..Mount::default()
    };
    let mounts = [bind("/srv/a", "/a"), bind("/srv/b/", "/c/b")];
    for (exclude, target, expected) in [
        ("data", None, "/data/a/**/data /data/c-b/**/data | /data/a /data/c-b"),
        ("/a/x /c/*/y /ab /data", None, "/data/a/x /data/c-b/y | /data/a /data/c-b"),
        ("/data/a/x !/a/x/y", None, "/data/a/x !/data/a/x/y | /data/a /data/c-b"),
        ("/**/x", None, "/data/a/**/x /data/c-b/**/x | /data/a /data/c-b"),
        ("/a/", None, "| /data/c-b"),
        ("/c /a/**", None, "|"),
        ("", Some("/srv/b/[x]/"), r"/data/c-b/\[x] | /data/a /data/c-b"),
        ("", Some("/srv/ab"), "| /data/a /data/c-b"),
        ("", Some("/srv/a"), "| /data/c-b"),
    ] {
        let exclude: Vec<_> = exclude.split_whitespace().map(str::to_owned).collect();
        let expected = expected.split_once('|').unwrap();
        let patterns = expected.0.split_whitespace().map(|it| format!("--exclude={it}"));
        let paths = expected.1.split_whitespace().map(str::to_owned);
        assert_eq!(
            Coverage::new(&mounts, &exclude, target).backup_arguments(),
            patterns.chain(paths).collect::<Vec<_>>()
        );
    }
}

#[test]
fn a_restore_deletes_new_and_excluded_files_but_no_excluded_directory_or_target() {
    // The last pattern is as an earlier release has stored it.
    let excludes = ["/data/v/**/*-wal", "/data/v/**/cache", "t[^a]p"].map(str::to_owned);
    let mut cleanup = Cleanup::new(&excludes, &["/data/v/disk/backups".to_owned()]);
    for (path, is_directory) in [("/data/v", true), ("/data/v/db", false), ("/data/v/was", false)] {
        cleanup.add_saved(path, is_directory);
    }
    let directories =
        " /cache /disk /disk/backups /disk/backups/shop /new /new/cache /old /old/a /tmp /was";
    let files =
        "/db /db-wal /cache/x /disk/x /disk/backups/config /new/x /new/cache/x /old/a/x /tmp/x";
    for (paths, is_directory) in [(directories, true), (files, false)] {
        for path in paths.split(' ') {
            cleanup.add_present(format!("/data/v{path}").as_bytes(), is_directory);
        }
    }
    let deleted = String::from_utf8(cleanup.into_deletions()).unwrap().replace("/data/v/", "");
    assert_eq!(deleted, "db-wal\0disk/x\0new/x\0old\0was\0");
}

#[test]
fn the_patterns_of_unsettled_files_cover_odd_names_and_stay_few() {
    let now = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(1);
    let mut few = Unsettled::new(now);
    few.add("/data/v/old", now - SignedDuration::from_secs(3));
    few.add("/data/v/a\n$*[\u{fffd}b", now - SignedDuration::from_secs(1));
    assert_eq!(few.into_lines(), "/data/v/a*b\n");
    let mut many = Unsettled::new(now);
    for number in 0..5000 {
        many.add(&format!("/data/v/{}/{number}", number % 2), now);
    }
    assert_eq!(many.into_lines(), "/data/v/0\n/data/v/1\n");
}

#[test]
fn a_doubted_snapshot_is_restored_only_by_its_id() {
    let views = listing(&["complete origin=a", "complete doubted origin=a"]).views();
    assert_eq!(choose(&views, "db-1", None).unwrap().id, "00000000");
    assert!(choose(&views, "db-1", Some("1111")).unwrap().doubted);
}

#[test]
fn a_snapshot_names_the_image_that_wrote_its_data() {
    let tags =
        |image| Series::tag_arguments("1", crate::SnapshotKind::Backup, image, None).remove(2);
    assert_eq!(tags("a,doubted --remove"), "complete,image=");

    let views = listing(&[&tags("postgres:15").replace(',', " "), "complete"]).views();
    assert_eq!([&views[0].image, &views[1].image], ["postgres:15", ""]);
}

#[test]
fn the_parts_of_a_project_carry_its_name_and_expire_only_among_themselves() {
    let (name, with) = ("20270104T031200Z".to_owned(), "app+db".to_owned());
    let part = smr_model::ProjectPart { name, with, ..Default::default() };
    let tags = Series::tag_arguments("1", crate::SnapshotKind::Backup, "", Some(&part)).remove(2);
    let all = listing(&[&format!("origin=a {}", tags.replace(',', " "))]);
    let view = all.views().remove(0);
    assert_eq!((view.moment, view.with), (part.name, part.with));

    let series = Series { replica: "db-1".into(), origin: "a".into() };
    let keep = smr_model::spec::Keep { daily: 7, ..Default::default() };
    let calls = series.forget_arguments(keep, all.has_project_parts(&series));
    assert!(calls[0].join(" ").ends_with("--tag complete,origin=a --keep-tag project"));
    assert!(calls[1].join(" ").ends_with("--tag complete,origin=a,project"));
    assert!(series.forget_arguments(Default::default(), true).is_empty());
}

#[test]
fn backups_count_as_vanished_until_an_earlier_one_is_back() {
    let series = Series { replica: "db-1".into(), origin: "a".into() };
    let original = listing(&["complete origin=a"]);
    let later = listing(&["", "complete origin=a"]);
    let last = original.views()[0].time;
    let mut record = smr_model::BackupSeries { last, ..Default::default() };
    assert_eq!(later.vanished(&series, &record), None, "retention has replaced it");
    record.vanished = listing(&[]).vanished(&series, &record);
    assert_eq!(later.vanished(&series, &record), Some(last));
    assert_eq!(original.vanished(&series, &record), None);
}

#[test]
fn a_backup_that_the_cluster_does_not_know_is_restored_only_by_its_id() {
    let snapshot = |id: &str, second, foreign| smr_model::Snapshot {
        id: id.to_owned(),
        time: jiff::Timestamp::from_second(second).unwrap(),
        replica: "db-1".to_owned(),
        foreign,
        ..crate::ListedSnapshot::default().view()
    };
    let all = [snapshot("aaaa", 1, false), snapshot("bbbb", 2, true)];

    let error = choose(&all, "db-1", None).unwrap_err();
    assert!(error.contains("bbbb, is unknown") && error.contains("such as aaaa"), "{error}");
    assert_eq!(choose(&all, "db-1", Some("bbbb")).unwrap().id, "bbbb");
}

#[test]
fn a_snapshot_is_useless_if_its_patterns_match_every_file() {
    let is_useless = |excludes: &[&str]| {
        let snapshot = json!({"paths": ["/data/a", "/data/b"], "excludes": excludes});
        serde_json::from_value::<crate::ListedSnapshot>(snapshot).unwrap().excludes_every_file()
    };

    assert!(is_useless(&["/data/a/**/*", "/data/b/*"]) && is_useless(&["*"]));
    assert!(!is_useless(&[]) && !is_useless(&["/data/a/**/*", "/data/b/**/*.tmp"]));
    assert!(!is_useless(&["*", "!*.db"]));
}

#[test]
fn the_search_for_files_skips_only_the_backup_target() {
    let (source, target) = ("/disk".to_owned(), "/files".to_owned());
    let mounts = [Mount { kind: MountKind::Bind, source, target, ..Mount::default() }];
    let coverage = Coverage::new(&mounts, &["*.tmp".to_owned()], Some("/disk/backups"));

    let root = data_path("/files");
    let expected = format!("{root} -path {root}/backups -prune -o -type f ! -size 0 -print");
    assert_eq!(coverage.find_arguments().join(" "), expected);
}

#[test]
fn written_files_do_not_hide_that_the_volumes_are_empty() {
    let tags = ["complete".to_owned(), crate::written_arguments(70).remove(1)];
    let snapshot = |total: u64| json!({"id": "a".repeat(64), "tags": tags, "summary": {"total_bytes_processed": total}});
    let all = Listing::parse(&serde_json::to_vec(&[snapshot(70), snapshot(75)]).unwrap()).unwrap();
    assert_eq!(all.views().iter().map(|it| it.bytes).collect::<Vec<_>>(), [0, 5]);
}

#[test]
fn the_files_beside_a_dump_are_no_backup_and_last_as_long_as_that_dump() {
    let series = crate::Series { replica: "db".to_owned(), origin: "o".to_owned() };
    let id = |digit: &str| digit.repeat(64);
    let snapshot = |digit, path: &str, tags: &[&str]| {
        let tags = [tags, &["origin=o"]].concat();
        json!({"id": id(digit), "hostname": "db", "paths": [path], "tags": tags})
    };
    let link = |digit| crate::Series::link_arguments(&id(digit)).remove(1);
    let all = [
        snapshot("1", crate::WRITTEN, &["beside-dump"]),
        snapshot("2", crate::WRITTEN, &["beside-dump"]),
        snapshot("3", crate::WRITTEN, &["beside-dump"]),
        snapshot("a", crate::DUMP, &["complete", &link("1")]),
        snapshot("b", crate::DUMP, &["before-restore", &link("2")]),
        snapshot("c", crate::DUMP, &["complete", "files=--help"]),
    ];
    let all = Listing::parse(&serde_json::to_vec(&all).unwrap()).unwrap();

    assert_eq!(all.views().len(), 3);
    assert_eq!(all.find("a").unwrap().written_in(), Some(&*id("1")));
    assert_eq!(all.find("c").unwrap().written_in(), None);
    assert_eq!(all.partial_ids(&series).collect::<Vec<_>>(), [id("3")]);
}
