//! Binary replacement, trials and rollbacks.

use std::{fs, os::unix::fs::PermissionsExt as _};

use super::*;
use crate::binary_file;

fn script(path: &Path, text: &str) {
    fs::write(path, format!("#!/bin/sh\n{text}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

fn mark(dir: &Path, sha256: &str) -> TrialMarker {
    TrialMarker {
        program: dir.join("smr"),
        former: dir.join("smr.before"),
        sha256: sha256.to_owned(),
        from: "0.1.0".to_owned(),
        to: "0.2.0".to_owned(),
        confirm: 60,
        undone: None,
    }
}

#[tokio::test]
async fn a_binary_is_replaced_and_rolled_back_and_the_reason_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let (smr, new) = (dir.path().join("smr"), dir.path().join("smr.new"));
    script(&smr, "echo v0.1.0");
    script(&new, "echo v0.2.0");
    let mark = mark(dir.path(), &binary_file::sha256_of(&new).unwrap());
    mark.save(dir.path()).unwrap();
    binary_file::replace(&new, &smr, &mark.former).unwrap();
    assert_eq!(binary_file::version(&smr).await.unwrap(), "0.2.0");
    assert_eq!(binary_file::sha256_of(&smr).unwrap(), mark.sha256);
    assert_eq!(TrialMarker::load(dir.path()).unwrap().unwrap(), mark);
    mark.clone().roll_back(dir.path(), "it was no good".to_owned()).unwrap();
    assert_eq!(binary_file::version(&smr).await.unwrap(), "0.1.0");
    let undone = TrialMarker::load(dir.path()).unwrap().unwrap().undone;
    assert_eq!(undone.as_deref(), Some("v0.2.0: it was no good"));
    // The previous binary reports the rollback once.
    assert_eq!(Program::find(dir.path()).unwrap().rollback_reason(), undone);
    assert_eq!(Program::find(dir.path()).unwrap().rollback_reason(), None);
}

#[test]
fn a_trial_marker_for_a_binary_that_was_never_installed_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    script(&dir.path().join("smr"), "echo v0.1.0");
    mark(dir.path(), "00").save(dir.path()).unwrap();
    assert_eq!(Program::find(dir.path()).unwrap().rollback_reason(), None);
    assert_eq!(TrialMarker::load(dir.path()).unwrap(), None);
    assert!(dir.path().join("smr").exists());
}

#[tokio::test]
async fn a_binary_for_another_platform_or_a_non_binary_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x");
    for text in ["exit 1", "echo hello", "echo v0.1.0; exit 1"] {
        script(&path, text);
        assert!(binary_file::version(&path).await.is_err(), "{text}");
    }
    let own = binary_file::current_binary_path().unwrap();
    let mut head = [0; 20];
    head.copy_from_slice(&fs::read(&own).unwrap()[..20]);
    assert_eq!(binary_file::check_machine(&head, &own), Ok(()));
    head[18] ^= 1;
    assert!(
        binary_file::check_machine(&head, &own)
            .unwrap_err()
            .contains("not built for this machine's architecture")
    );
    assert!(binary_file::check_machine(b"#!/bin/sh\necho v0.1.", &own).is_err());
}

#[test]
fn an_unwritable_directory_is_reported() {
    let nix = binary_file::replacement_blocker(Path::new("/nix/store/abc-smr/bin/smr")).unwrap();
    assert!(nix.contains("Nix store"), "{nix}");
    let proc = binary_file::replacement_blocker(Path::new("/proc/1/smr")).unwrap_or_default();
    assert!(proc.contains("/proc/1/smr"), "{proc}");
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(binary_file::replacement_blocker(&dir.path().join("smr")), None);
}

#[tokio::test]
async fn an_invalid_request_is_rejected_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let program = Program::find(dir.path()).unwrap();
    let empty = || futures_util::stream::empty().boxed();
    let sha256 = "0".repeat(64);
    for (sha256, confirm) in [("", None), ("xyz", None), (sha256.as_str(), Some(1))] {
        let query = ProgramQuery { sha256: sha256.to_owned(), confirm };
        let error = program.upgrade("n1", &query, empty()).await.unwrap_err();
        assert_eq!(error.code, Code::BadRequest, "{error}");
    }
    let query = ProgramQuery { sha256, confirm: None };
    let error = program.upgrade("n1", &query, empty()).await.unwrap_err();
    assert!(error.message.contains("SHA-256 mismatch"), "{error}");
    assert!(
        !binary_file::with_suffix(&binary_file::current_binary_path().unwrap(), ".new").exists()
    );
    assert!(!program.is_replaced());
    let error = program.end_trial("n1", TrialEnd::Confirm).await.unwrap_err();
    assert_eq!(error.code, Code::Conflict);
}

#[test]
fn a_token_from_stdin_is_not_requested_again() {
    let kept = |text: &str| trial::without_stdin_token(text.split(' ').map(Into::into)).len();
    assert_eq!(kept("start --token-file - --name a"), 3);
    assert_eq!(kept("start --token-file=- --name a"), 3);
    assert_eq!(kept("start --token-file file"), 3);
}
