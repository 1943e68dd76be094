//! The `state` block that `get` shows for a `gitops` object. Its field names are kept for
//! compatibility.

use serde_json::{Value, json};
use smr_wire::{GitopsObjectState, GitopsView};

/// Placeholder for "never", because the block always contains a time.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// Builds the `state` block, which compares the repository with the cluster.
pub fn gitops_state(view: &GitopsView) -> Value {
    let status = &view.status;
    let has_state = |state| status.objects.iter().any(|object| object.state == state);
    let is_same = |state| matches!(state, GitopsObjectState::Synced | GitopsObjectState::Kept);
    let drifted = status.objects.iter().filter(|object| !is_same(object.state));
    let is_synced = status.synced.is_some() && drifted.clone().next().is_none();
    let synced = status.synced.as_ref();
    let reason = status.reason.iter().map(|reason| &reason.message);
    let changes = drifted.map(|object| {
        let key = object.key.to_string();
        json!({"object": key, "state": object.state, "changes": object.changes})
    });
    json!({
        "gitops": {
            "synced": is_synced,
            "drifted": !is_synced,
            "missing": has_state(GitopsObjectState::Missing),
            "notOwner": has_state(GitopsObjectState::NotOwner),
            "error": status.state.needs_attention(),
            "state": status.state,
            "messages": reason.chain(&status.notes).collect::<Vec<_>>(),
            "commit": synced.map_or("", |synced| synced.commit.id.as_str()),
            "changes": changes.collect::<Vec<_>>(),
            "lastSync": synced.map_or_else(|| NEVER.to_owned(), |synced| synced.time.to_string()),
        },
        "options": [],
    })
}

#[cfg(test)]
mod tests {
    use smr_model::{Kind, ObjectKey};
    use smr_wire::{GitCommit, GitopsObject, GitopsState, GitopsStatus, GitopsSync};

    use super::*;

    #[test]
    fn the_state_is_explained_from_the_known_status() {
        let key = |kind| ObjectKey::new(kind, "g", "app");
        let object = |state| GitopsObject {
            key: key(Kind::Containers),
            file: "a.yaml".to_owned(),
            state,
            message: String::new(),
            changes: Vec::new(),
            losses: Vec::new(),
        };
        let mut view = GitopsView {
            key: key(Kind::Gitops),
            repository: "https://host/app".to_owned(),
            revision: String::new(),
            directory: String::new(),
            automatic_sync: false,
            ready: 0,
            replicas: 0,
            requested: Vec::new(),
            status: GitopsStatus {
                state: GitopsState::Drifted,
                objects: vec![object(GitopsObjectState::Missing)],
                ..GitopsStatus::default()
            },
        };
        let mut expected = json!({
            "synced": false, "drifted": true, "missing": true, "notOwner": false, "error": false, "state": "drifted",
            "messages": [], "commit": "", "lastSync": NEVER,
            "changes": [{"object": "containers/g/app", "state": "missing", "changes": []}],
        });
        assert_eq!(gitops_state(&view)["gitops"], expected);
        view.status.state = GitopsState::InSync;
        view.status.objects = vec![object(GitopsObjectState::Synced)];
        let commit = GitCommit { id: "64f879e".to_owned(), ..GitCommit::default() };
        view.status.synced = Some(GitopsSync { commit, ..GitopsSync::default() });
        for (name, value) in [
            ("synced", json!(true)),
            ("drifted", json!(false)),
            ("missing", json!(false)),
            ("state", json!("insync")),
            ("commit", json!("64f879e")),
            ("lastSync", json!("1970-01-01T00:00:00Z")),
            ("changes", json!([])),
        ] {
            expected[name] = value;
        }
        assert_eq!(gitops_state(&view)["gitops"], expected);
    }
}
