//! Disks that are nearly full, at either end.

use std::{fs, io};

use super::{End, ROOMY};
use crate::{
    Command, Report, failure_report,
    space::{Disk, Space},
};

const RECEIVE: Command = Command::Receive { journals: true };

/// Returns a disk with a reserve of 50 MB and 5,000 inodes, and this much free.
fn disk_with(bytes: u64, inodes: u64) -> Disk {
    Disk { available: Space { bytes, inodes }, free_bytes: bytes, ..ROOMY }
}

/// Returns a source and its complete standby.
fn with_standby() -> (End, End) {
    let (from, to) = (End::new(), End::new());
    fs::write(from.tree().join("rows"), "first").unwrap();
    from.open(&to, false);
    to.run(Command::Receive { journals: false }, &from.pass(Some("1"))).unwrap();
    (from, to)
}

fn rows(end: &End) -> String {
    fs::read_to_string(end.tree().join("rows")).unwrap()
}

fn add_tiny_files(end: &End) {
    for number in 0..500 {
        fs::write(end.tree().join(number.to_string()), "x").unwrap();
    }
}

#[test]
fn tiny_files_that_do_not_fit_are_refused_before_the_commit() {
    for (disk, lack) in [
        (disk_with(51_000_000, 90_000), "51 MB free"),
        (disk_with(900_000_000, 5400), "5400 inodes"),
    ] {
        let (from, to) = with_standby();
        to.disk.set(disk);
        from.open(&to, true);
        fs::write(from.tree().join("rows"), "second").unwrap();
        add_tiny_files(&from);
        let pass = from.pass(Some("2"));
        assert!(pass.len() < 100_000, "the journal alone would fit");

        let error = to.run(RECEIVE, &pass).unwrap_err().to_string();
        assert!(error.contains("needs 3 MB and 500 inodes") && error.contains(lack), "{error}");
        assert!(!to.state().join("receiver/journal").exists());
        to.run(Command::Recover, &[]).unwrap();
        assert_eq!(rows(&to), "first");
    }
}

#[test]
fn files_that_the_standby_has_need_no_room_when_they_are_named_again() {
    let (from, to) = with_standby();
    add_tiny_files(&from);
    from.open(&to, true);
    to.run(RECEIVE, &from.pass(Some("2"))).unwrap();

    fs::remove_dir_all(from.state().join("sender")).unwrap();
    to.disk.set(disk_with(50_100_000, 5010));
    from.open(&to, true);
    to.run(RECEIVE, &from.pass(Some("3"))).unwrap();
}

#[test]
fn a_committed_update_may_use_the_reserve() {
    let (from, to) = with_standby();
    fs::write(from.tree().join("rows"), "second").unwrap();
    from.open(&to, true);
    fs::write(to.state().join("receiver/committed"), from.pass(Some("2"))).unwrap();
    to.disk.set(disk_with(1_000_000, 100));
    to.run(Command::Recover, &[]).unwrap();
    assert_eq!(rows(&to), "second");
}

/// Returns a source, and a standby whose committed update cannot be applied while it has the file `obstacle`.
fn with_unapplied_update() -> (End, End) {
    let (from, to) = with_standby();
    fs::write(from.tree().join("rows"), "second").unwrap();
    from.open(&to, true);
    fs::write(to.tree().join("obstacle"), "").unwrap();
    to.run(RECEIVE, &from.pass(Some("2"))).unwrap_err();
    assert!(matches!(to.reports.take()[..], [Report::Unapplied(_)]));
    (from, to)
}

#[test]
fn an_update_that_cannot_be_applied_outlasts_the_failure_of_the_next() {
    let (from, to) = with_unapplied_update();
    fs::write(from.tree().join("rows"), "third").unwrap();
    from.open(&to, true);
    assert!(matches!(to.reports.take()[..], [Report::Unapplied(_)]));
    to.disk.set(disk_with(1_000_000, 100));
    let error = to.run(RECEIVE, &from.pass(Some("3"))).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);

    fs::remove_file(to.tree().join("obstacle")).unwrap();
    to.run(Command::Recover, &[]).unwrap();
    assert_eq!(rows(&to), "second");
}

#[test]
fn an_update_that_cannot_be_applied_is_replaced_by_the_next() {
    let (from, to) = with_unapplied_update();
    fs::write(from.tree().join("rows"), "third").unwrap();
    from.open(&to, true);
    to.run(RECEIVE, &from.pass(Some("3"))).unwrap();
    to.run(Command::Recover, &[]).unwrap();
    assert_eq!(rows(&to), "third");
}

#[test]
fn a_sender_uses_its_reserve_but_leaves_half_of_what_is_free() {
    let (from, to) = with_standby();
    let spool = || Command::Send { commit: Some("2".into()), spools: true };
    from.disk.set(disk_with(2_000_000, 100));

    fs::write(from.tree().join("large"), vec![7; 5 << 20]).unwrap();
    from.open(&to, true);
    let error = from.run(spool(), &[]).unwrap_err();
    assert!(matches!(failure_report(error), Report::Failed(why) if why.contains("the 1 MB")));
    assert!(!from.state().join("sender/spool").exists());

    from.open(&to, true);
    to.run(RECEIVE, &from.pass(Some("large"))).unwrap();
    // The listing then has hashes that go to the disk.
    fs::remove_dir_all(from.state().join("sender")).unwrap();
    fs::write(from.tree().join("rows"), "second").unwrap();
    from.open(&to, true);
    from.run(spool(), &[]).unwrap();
    to.run(RECEIVE, &from.run(Command::SendSpool, &[]).unwrap()).unwrap();
    assert_eq!(rows(&to), "second");
}

#[test]
fn a_lack_of_room_at_the_receiver_is_not_reported_as_that_of_the_sender() {
    let (from, to) = (End::new(), End::new());
    fs::write(
        from.tree().join("large"),
        (0..2_000_000).map(|_| fastrand::u8(..)).collect::<Vec<_>>(),
    )
    .unwrap();
    fs::File::open(from.tree().join("large")).unwrap().sync_all().unwrap();
    to.disk.set(disk_with(51_000_000, 90_000));
    from.open(&to, false);
    let error = from.run(Command::Send { commit: None, spools: false }, &[]).unwrap_err();
    let report = failure_report(error);
    assert!(matches!(report, Report::ReceiverFailed(why) if why.contains("room for 1 MB")));
}

/// Runs a command on the trees of several ends, with the state and the disk of `state`.
fn run_on_all(
    ends: &[&End],
    state: &End,
    command: Command,
    mut input: &[u8],
) -> io::Result<Vec<u8>> {
    let root = |end: &&End| crate::Root { path: end.tree(), name: "data".into(), claim: None };
    let roots = ends.iter().map(root).collect();
    let task = crate::Task { command, roots, state: state.state(), socket: None };
    let mut output = Vec::new();
    task.run_on(&|_| Ok(state.disk.get()), &mut input, &mut output, &mut drop).map(|()| output)
}

#[test]
fn a_copy_on_the_same_node_is_exact_and_takes_at_most_half_of_the_room() {
    let (from, to) = (End::new(), End::new());
    super::change(&from.tree(), &mut fastrand::Rng::with_seed(1), 60);
    fs::write(from.tree().join("rows"), vec![1; 40_000_000]).unwrap();
    let before = from.duplicate();
    fs::write(to.tree().join("of an earlier attempt"), "x").unwrap();

    to.disk.set(disk_with(120_000_000, 90_000));
    let refusal = run_on_all(&[&from, &to], &to, Command::Duplicate, &[]).unwrap_err();
    assert!(refusal.to_string().contains("can spare 35 MB"), "{refusal}");

    to.disk.set(ROOMY);
    run_on_all(&[&from, &to], &to, Command::Duplicate, &[]).unwrap();
    assert_eq!((before.differences(&to), before.differences(&from)), Default::default());
}

#[test]
fn a_standby_within_a_joint_copy_is_complete_before_and_after_its_first_update() {
    let ((web, standby), db, joint) = (with_standby(), End::new(), End::new());
    let send = |command, input: &[u8]| run_on_all(&[&db, &web], &db, command, input).unwrap();
    let receive = |command, input: &[u8]| run_on_all(&[&joint, &standby], &joint, command, input);
    fs::write(web.tree().join("rows"), "second one").unwrap();

    let listing = receive(Command::List { update: String::new(), journals: true }, &[]).unwrap();
    send(Command::Learn, &listing);
    receive(RECEIVE, &send(Command::Send { commit: None, spools: false }, &[])).unwrap();
    standby.run(Command::Recover, &[]).unwrap();
    assert_eq!(rows(&standby), "first");

    let last = send(Command::Send { commit: Some("2".to_owned()), spools: false }, &[]);
    receive(RECEIVE, &last).unwrap();
    standby.run(Command::Recover, &[]).unwrap_err();
    receive(Command::Recover, &[]).unwrap();
    standby.run(Command::Adopt, &[]).unwrap();
    standby.run(Command::Recover, &[]).unwrap();
    assert_eq!(rows(&standby), "second one");
}
