//! Backward compatibility: the data directory, backup and exported contexts of every release, and the
//! commands, flags, `smr.toml` keys, API routes and payloads, and metrics of the previous one.
//!
//! A release's fixtures are in a directory named after its commit; `make.sh` generates them with a
//! given binary.

mod answers;
mod facts;
mod keys;
mod opened;
mod promises;

use std::fs;

use answers::{Answers, MissingValue, Shapes, shapes};
use opened::{Clock, Fixtures, ReleasedDataNode};
use serde_json::Value;
use smr_integration::{RELEASES, ReleasedCommit, wait};

/// The only release with lists of its interfaces. They include all that earlier releases had.
const PREVIOUS: Fixtures = ALL[ALL.len() - 1];

/// Queries about stored data, whose results must never change.
const STORED: &[&str] = &[
    "apply OBJECTS --dry-run --output json",
    "rollout history containers/shop/web --output json",
    "rollout history containers/shop/held --output json",
    "rollout status containers/shop/held --output json",
    "cluster settings --output json",
];

/// A query about stored data that expires.
const MORTAL: &str = "token ls --output json";

/// Queries about live state, whose results must keep the same fields.
const PRESENT: &[&str] = &[
    "list --output json",
    "events --past --output json",
    "ps --output json",
    "inspect containers/shop/shop-web-1 --output json",
    "images --output json",
    "explain containers/shop/web --output json",
    "rollout status containers/shop/web --output json",
    "plan OBJECTS --output json",
    "node ls --output json",
    "node inspect old --output json",
    "cluster status --output json",
    "cluster leader --output json",
    "cert ls --output json",
    "cert rotate-ca status --output json",
    "net status --output json",
    "net peers --output json",
    "context ls --output json",
    "health --output json",
    "version --output json",
];

/// Runs all queries, revealing confidential values.
fn ask(node: &ReleasedDataNode) -> (Answers, Shapes) {
    let names = node.ok("list --output name");
    let reveal = |name: &str| format!("get {name} --reveal --output json");
    let objects: Vec<String> = names.lines().map(reveal).collect();
    let stored = STORED.iter().copied().chain(objects.iter().map(String::as_str));
    let stored = stored.chain((!node.is_late()).then_some(MORTAL));
    let mut stored = node.answers(stored);
    // The text of a warning may change, and names the file by its path in this checkout.
    let warnings =
        stored.values_mut().filter_map(|answer| answer.get_mut("warnings")?.as_array_mut());
    for warning in warnings.flatten().filter_map(Value::as_object_mut) {
        warning.remove("message");
    }
    (stored, shapes(&node.answers(PRESENT.iter().copied())))
}

/// Compares a node's responses with those of the released binary on the same data. Live state takes
/// a moment to appear, because the node first looks for its engine.
#[track_caller]
fn compare(node: &ReleasedDataNode) {
    let path = node.fixtures.file("answers.json");
    if !path.exists() {
        let (stored, present) = ask(node);
        let both = serde_json::json!({"stored": stored, "present": present});
        fs::write(&path, serde_json::to_string_pretty(&both).unwrap() + "\n").unwrap();
        panic!("`{}` was not there and has been written; look at it", path.display());
    }
    let known: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let mut stored: Answers = serde_json::from_value(known["stored"].clone()).unwrap();
    stored.retain(|question, _| question != MORTAL || !node.is_late());
    // The upgrade restricts workers.
    for workers in stored.values_mut().filter_map(|answer| answer.get_mut("workers")) {
        *workers = "restricted".into();
    }
    let present: Shapes = serde_json::from_value(known["present"].clone()).unwrap();
    let reported = wait("what the released program said", opened::LIMIT, || {
        let (now_stored, now_present) = ask(node);
        let mut lacks = answers::different(&stored, &now_stored);
        lacks.extend(answers::absent(&present, &now_present));
        if lacks.is_empty() { Ok(()) } else { Err(text(&lacks)) }
    });
    reported.unwrap_or_else(|error| panic!("{error:#}\n{}", node.log()));
}

fn text(lacks: &[MissingValue]) -> String {
    lacks.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// Starts a node on the release's data directory.
fn opened(fixtures: Fixtures, clock: Clock) -> ReleasedDataNode {
    let mut node = ReleasedDataNode::prepare(fixtures, clock);
    node.unpack("data.tar.gz");
    node.start();
    node
}

fn a_released_data_directory_opens_with_everything_in_it(fixtures: Fixtures) {
    let Some(clock) = Clock::at(fixtures.time) else { return };
    compare(&opened(fixtures, clock));
}

fn the_log_and_the_snapshot_of_a_release_are_enough(fixtures: Fixtures) {
    let Some(clock) = Clock::at(fixtures.time) else { return };
    let mut node = ReleasedDataNode::prepare(fixtures, clock);
    node.unpack("data.tar.gz");
    node.remove("data/store/state");
    node.start();
    compare(&node);
}

fn a_released_data_directory_opens_after_ten_years(fixtures: Fixtures) {
    let Some(clock) = Clock::at(Clock::LATE) else { return };
    compare(&opened(fixtures, clock));
}

fn a_released_backup_is_restored_with_everything_in_it(fixtures: Fixtures) {
    let Some(clock) = Clock::at(fixtures.time) else { return };
    let mut node = ReleasedDataNode::prepare(fixtures, clock);
    let (backup, passphrase) = (fixtures.file("smr.backup"), fixtures.file("passphrase"));
    let arguments = |what: &str| {
        let paths = (backup.display(), passphrase.display());
        format!("backup {what} {} --passphrase-file {}", paths.0, paths.1)
    };
    let reported = node.run("smr", &arguments("verify"));
    assert!(reported.contains("authentic: yes"), "{reported}");
    node.run("smr", &arguments("restore"));
    node.start();
    compare(&node);
}

fn released_contexts_are_imported_and_accepted(fixtures: Fixtures) {
    let Some(clock) = Clock::at(fixtures.time) else { return };
    let node = opened(fixtures, clock);
    for (name, may_reveal) in [("viewer", false), ("admin", true)] {
        let exported = fs::read_to_string(fixtures.file(&format!("{name}.context"))).unwrap();
        let import = format!("context import --offline --yes --name {name} {}", exported.trim());
        node.ok(&import);
        // The node's addresses differ from those of the node that exported the contexts.
        let moved = node.ok(&format!("context export {name} --api {}", node.api()));
        node.ok(&format!("context import --yes --name {name} {}", moved.trim()));
        let shown = node.ok(&format!("--context {name} get secret/shop/db --output json"));
        assert!(shown.contains("******"), "{shown}");
        let reveal = format!("--context {name} get secret/shop/db --reveal --output json");
        assert_eq!(node.smrctl(&reveal).status.success(), may_reveal, "{name}");
    }
}

fn every_released_key_belongs_to_one_table(fixtures: Fixtures) {
    keys::check(fixtures);
}

#[test]
fn commands_settings_and_routes_of_the_previous_release_are_still_there() {
    promises::references(PREVIOUS);
}

#[test]
fn the_feature_level_was_raised_after_the_previous_release() {
    // The sixth release has level 24, and each later one the next.
    assert_eq!(smr_model::PREVIOUS_LEVEL as usize, 24 + (RELEASES.len() - 6));
}

#[test]
fn the_metrics_of_the_previous_release_are_still_there() {
    let Some(clock) = Clock::at(PREVIOUS.time) else { return };
    let node = opened(PREVIOUS, clock);

    // The metrics of requests exist only after the first one.
    node.ok("list");
    promises::metrics(&node);
}

/// Generates the tests for each release.
macro_rules! tests {
    ($($module:ident $release:literal $time:literal,)*) => {
        $(mod $module {
            const FIXTURES: super::Fixtures = super::Fixtures { release: $release, time: $time };

            tests!(@each
                a_released_data_directory_opens_with_everything_in_it
                the_log_and_the_snapshot_of_a_release_are_enough
                a_released_data_directory_opens_after_ten_years
                a_released_backup_is_restored_with_everything_in_it
                released_contexts_are_imported_and_accepted
                every_released_key_belongs_to_one_table
            );
        })*

        const ALL: &[Fixtures] = &[$(Fixtures { release: $release, time: $time }),*];

        #[test]
        fn every_release_has_fixtures() {
            assert_eq!(RELEASES.map(ReleasedCommit::name), [$($release),*]);
        }
    };
    (@each $($test:ident)*) => {$(
        #[test]
        fn $test() {
            super::$test(FIXTURES);
        }
    )*};
}

tests! {
    of_170e024 "170e024" "@2026-12-21 12:00:00",
    of_aa79796 "aa79796" "@2026-12-28 12:00:00",
    of_198f035 "198f035" "@2026-12-28 12:00:00",
    of_6f08f85 "6f08f85" "@2026-12-30 12:00:00",
    of_5864003 "5864003" "@2027-01-03 12:00:00",
    of_7f7816c "7f7816c" "@2027-01-06 12:00:00",
}
