//! Due times. A new version of the cron library must not move them.

use smr_model::spec::Schedule;

/// Returns the next three due times, as day and time in UTC.
fn due(cron: &str, zone: &str, after: &str) -> String {
    let schedule =
        Schedule { cron: cron.to_owned(), time_zone: zone.to_owned(), ..Schedule::default() };
    let calendar = schedule.calendar().unwrap();
    let times = std::iter::successors(after.parse().ok(), |time| calendar.next_after(*time));
    times
        .skip(1)
        .take(3)
        .map(|it| it.strftime("%d %H:%M").to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn a_fixed_time_runs_once_across_a_clock_change_and_an_interval_follows_real_time() {
    let (berlin, york, howe) = ("Europe/Berlin", "America/New_York", "Australia/Lord_Howe");
    for (cron, zone, after, expected) in [
        // 02:30 does not exist, so it runs when the gap ends.
        ("30 2 * * *", berlin, "2026-03-28T00:00Z", "28 01:30, 29 01:00, 30 00:30"),
        ("30 2 * * *", york, "2026-03-07T00:00Z", "07 07:30, 08 07:00, 09 06:30"),
        ("15 2 * * *", howe, "2026-10-02T00:00Z", "02 15:45, 03 15:30, 04 15:15"),
        // The time exists twice, and runs at the first.
        ("30 2 * * *", berlin, "2026-10-24T00:00Z", "24 00:30, 25 00:30, 26 01:30"),
        ("30 1 * * *", york, "2026-10-31T00:00Z", "31 05:30, 01 05:30, 02 06:30"),
        ("45 1 * * *", howe, "2026-04-03T00:00Z", "03 14:45, 04 14:45, 05 15:15"),
        // A leader that starts in the repeated hour does not run it again.
        ("30 2 * * *", berlin, "2026-10-25T01:10Z", "26 01:30, 27 01:30, 28 01:30"),
        // Lists and ranges are fixed times too.
        ("30 2,14 * * *", berlin, "2026-03-28T14:00Z", "29 01:00, 29 12:30, 30 00:30"),
        ("0,30 2-3 * * *", berlin, "2026-03-29T00:00Z", "29 01:00, 29 01:30, 30 00:00"),
        ("30 2,14 * * *", berlin, "2026-10-24T14:00Z", "25 00:30, 25 13:30, 26 01:30"),
        ("*/30 * * * *", berlin, "2026-03-29T00:00Z", "29 00:30, 29 01:00, 29 01:30"),
        ("*/30 * * * *", york, "2026-11-01T05:00Z", "01 05:30, 01 06:00, 01 06:30"),
        ("*/15 * * * *", howe, "2026-04-04T14:30Z", "04 14:45, 04 15:00, 04 15:15"),
        ("@midnight", "", "2026-01-01T00:00Z", "02 00:00, 03 00:00, 04 00:00"),
        ("5/15 * * * *", "", "2026-01-01T00:30Z", "01 00:35, 01 00:50, 01 01:05"),
        ("@weekly", "", "2026-01-01T00:00Z", "04 00:00, 11 00:00, 18 00:00"),
        // As in cron, either of the day fields suffices.
        ("0 0 13 * 5", "UTC", "2026-01-01T00:00:00.5Z", "02 00:00, 09 00:00, 13 00:00"),
    ] {
        assert_eq!(due(cron, zone, after), expected, "`{cron}` in {zone} after {after}");
    }
}

/// The days are those that the library of 0.6 has computed.
#[test]
fn a_malformed_expression_keeps_its_times_and_has_a_correction_with_the_same() {
    for (cron, correction, days) in [
        ("0 0 5, * *", Some("0 0 5 * *"), "05 05 05"),
        (",0 0,, 5,,7 * ?", Some("0 0 5,7 * ?"), "05 07 05"),
        ("0 0 * * jan", Some("0 0 * * 1"), "05 12 19"),
        ("sun 0 fri * *", Some("0 0 5 * *"), "05 05 05"),
        ("0 0 * * SUN6", Some("0 0 * * 06"), "03 10 17"),
        ("0 0 * * */FRI", Some("0 0 * * */5"), "02 04 09"),
        ("0 0 * * SUN-SUN", Some("0 0 * * 0-7"), "02 03 04"),
        ("0 0 17W5 * *", Some("0 0 17W * *"), "16 17 17"),
        ("0 0 L,LW * *", Some("0 0 LW * *"), "30 27 31"),
        ("0 0 * * 5#2L", Some("0 0 * * 5#L"), "30 27 27"),
        ("0 0 * * 5LL", Some("0 0 * * 5#L"), "30 27 27"),
        ("0 0 * * 1,L", Some("0 0 * * 1"), "05 12 19"),
        ("0 0 * * 6-7#L", Some("0 0 * * 6-6#L"), "31 28 28"),
        ("0 0 9 * 7L", Some("0 0 9 * *"), "09 09 09"),
        ("0 0 , * MON", Some("0 0 * * 1"), "05 12 19"),
        ("0 0 * * 5/2", None, "02 04 09"),
        ("0 0 * * fri/2", None, "02 04 09"),
        ("0 0 * JAN sat-sun", None, "03 04 10"),
        ("0 0 * * FRIL", None, "30 27 27"),
        ("0 0 13 * +5", None, "13 13 13"),
    ] {
        let schedule = |cron: &str| Schedule { cron: cron.to_owned(), ..Schedule::default() };
        assert_eq!(schedule(cron).correction().as_deref(), correction, "{cron}");

        let expected = days.replace(' ', " 00:00, ") + " 00:00";
        for form in [Some(cron), correction].into_iter().flatten() {
            assert_eq!(due(form, "", "2026-01-01T00:00Z"), expected, "{form}");
        }
        assert_eq!(correction.and_then(|it| schedule(it).correction()), None, "{cron}");
    }
}

#[test]
fn an_expression_that_no_release_has_run_is_invalid() {
    for cron in ["0 , * * *", "0 0 * * L", "0 0 1 * +", "0 0 , * *", "*, 0 * * *", "0 0 1Wx * *"] {
        assert!(parse_fields(&format!("schedule: '{cron}'")).has_errors(), "{cron}");
    }
}

fn parse_fields(fields: &str) -> smr_model::Parsed {
    let text = format!(
        "kind: containers\nmeta: {{group: g, name: n}}\nspec: {{image: i, tag: t, {fields}}}"
    );
    smr_model::parse(&text, &smr_model::SourceName::new("test"))
}

#[test]
fn commands_that_may_not_do_their_work_are_refused_or_get_a_warning() {
    let backup = |dump: &str| format!("backup: {{to: a/b, mode: dump, load: cat, dump: {dump}}}");
    let job = |more: &str| {
        format!("entrypoint: [serve], jobs: [{{name: a, cron: '@daily', command: x, {more}}}]")
    };
    let two_volumes = ", volumes: [{hostPath: /a, mountPoint: /a}, {hostPath: /b, mountPoint: /b}]";
    for (fields, expected) in [
        (backup("[sh, -ec, 'x | gzip']"), Some("spec.backup.dump")),
        (backup("[bash, -e, -c, 'x | gzip']"), Some("spec.backup.dump")),
        (backup("[bash, -o, pipefail, -c, 'x | gzip']"), None),
        (backup("x").replace("cat", "'zcat | x'"), Some("spec.backup.load")),
        (backup("x").replace("cat", "cat >dump.rdb"), Some("spec.backup.load")),
        (backup("x") + two_volumes, Some("spec.backup.mode")),
        (backup("x, exclude: [/b]") + two_volumes, None),
        (job(""), Some("spec.jobs[0].command")),
        (job("entrypoint: []"), None),
    ] {
        let parsed = parse_fields(&fields);
        assert_eq!(parsed.issues.first().map(|it| it.path.as_str()), expected, "{fields}");

        // These fail by themselves, and name the cause.
        let may_stay = expected.is_none() || fields.contains(".rdb") || fields.contains("jobs");
        assert_eq!(parsed.has_errors(), !may_stay, "{fields}");
    }
}

fn stored_spec(volumes: &[&str], backup: serde_json::Value) -> smr_model::spec::ContainersSpec {
    let volume =
        |path: &&str| serde_json::json!({"type": "volume", "name": &path[1..], "mountPoint": path});
    let volumes: Vec<_> = volumes.iter().map(volume).collect();
    serde_json::from_value(serde_json::json!({"image": "i", "volumes": volumes, "backup": backup}))
        .unwrap()
}

#[test]
fn a_stored_dump_with_an_unchecked_pipe_expires_no_snapshot() {
    let keeps_all = |dump: &str| {
        let spec =
            stored_spec(&[], serde_json::json!({"dump": ["sh", "-ec", dump], "keep": {"last": 1}}));
        spec.backup.unwrap().retention() == Default::default()
    };
    assert!(keeps_all("dump | gzip"));
    assert!(!keeps_all("set -o pipefail; dump | gzip"));
}

#[test]
fn a_dump_stands_for_one_volume_at_most() {
    let lacks = |volumes: &[&str], backup| {
        let spec = stored_spec(volumes, backup);
        ["/db", "/uploads"].map(|path| spec.dump_may_lack(path, &[]))
    };
    let both = ["/db", "/uploads"];

    assert_eq!(lacks(&both, serde_json::json!({})), [false, false]);
    assert_eq!(lacks(&both, serde_json::json!({"dump": ["dump"]})), [true, true]);
    assert_eq!(
        lacks(&both, serde_json::json!({"dump": ["dump"], "exclude": ["/uploads"]})),
        [false, true]
    );
    assert_eq!(lacks(&["/db"], serde_json::json!({"dump": ["dump"]})), [false, true]);
}

#[test]
fn the_volumes_of_the_image_count_beside_a_dump() {
    let dump = serde_json::json!({"dump": ["dump"]});
    let of_image = ["/db", "/uploads"].map(str::to_owned);

    let without_volumes = stored_spec(&[], dump.clone());
    assert!(!without_volumes.dump_may_lack("/db", &of_image[..1]));
    assert!(without_volumes.dump_may_lack("/db", &of_image));
    assert!(smr_model::dump_hazard(&without_volumes, &of_image[..1]).is_none());

    let with_exports = stored_spec(&["/exports"], dump);
    assert!(with_exports.dump_may_lack("/exports", &of_image[..1]));
    let hazard = smr_model::dump_hazard(&with_exports, &of_image[..1]).unwrap();
    assert!(hazard.message.contains("`/exports` and `/db`"), "{hazard:?}");
}
