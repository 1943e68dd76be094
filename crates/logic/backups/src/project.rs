//! Joins the repositories of a project's services by the names of their snapshots.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use smr_model::{ProjectPart, ReplicaKey, ReplicaStatus, Snapshot, spec::BackupMode};

use crate::choose;

/// The snapshots of each replica of a project that has `backup` now.
#[derive(Debug, Clone, Default)]
pub struct ProjectListing(pub BTreeMap<ReplicaKey, Vec<Snapshot>>);

/// How the parts of a project's backup belong together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Consistency {
    /// All writers were paused or stopped at the same time.
    OneMoment,
    /// Dumps and members came first, and `live` volumes last.
    InOrder,
    /// It has what a restore of the project replaced. Empty volumes have no snapshot.
    BeforeRestore,
    /// A part is missing, or several clusters have used the name.
    Incomplete,
    /// Each replica's newest snapshot, whatever its time.
    Unrelated,
}

impl Consistency {
    /// Returns the words for a table.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::OneMoment => "one moment",
            Self::InOrder => "in order",
            Self::BeforeRestore => "before restore",
            Self::Incomplete => "incomplete",
            Self::Unrelated => "of different moments",
        }
    }
}

/// The snapshot of one replica in a project's backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BackupPart {
    /// The replica.
    pub key: ReplicaKey,
    /// Its snapshot.
    pub snapshot: Snapshot,
}

/// The snapshots that have one name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProjectBackup {
    /// The time at which it was requested or due.
    pub name: String,
    /// How its parts belong together.
    pub consistency: Consistency,
    /// The parts that were found.
    pub parts: Vec<BackupPart>,
    /// The replicas whose part is missing or ambiguous.
    pub missing: Vec<ReplicaKey>,
    /// The replicas that had a part, and no longer exist or have no `backup`.
    pub gone: Vec<ReplicaKey>,
}

impl ProjectBackup {
    /// Returns whether it is a backup, and has all its parts.
    pub fn is_complete(&self) -> bool {
        matches!(self.consistency, Consistency::OneMoment | Consistency::InOrder)
    }

    /// Says what a restore leaves out or gets wrong, if it covers the replicas `restored`.
    pub fn warnings(
        &self,
        restored: &BTreeSet<ReplicaKey>,
        replicas: &[ReplicaStatus],
    ) -> Vec<String> {
        let full_name = |key: &ReplicaKey| format!("{}/{}", key.group, key.generated_name());
        let mut warnings = Vec::new();

        for BackupPart { key, snapshot } in &self.parts {
            let (name, id) = (full_name(key), &snapshot.id);
            if restored.contains(key) {
                let own = replicas.iter().filter(|it| it.key == *key);
                warnings.extend(other_image_warning(&name, snapshot, own));
            } else {
                warnings.push(format!(
                    "the data of {name} is in no volume, and stays as it is; once that runs, \
                     `smrctl volume restore {name} --snapshot {id}` restores it"
                ));
            }
        }
        warnings.extend(self.gone.iter().map(full_name).map(|name| {
            format!(
                "the backup also has {name}, which is not restored, because it is gone or has no `backup`"
            )
        }));
        if self.consistency == Consistency::Unrelated {
            warnings
                .push("these snapshots may be of different moments, and not fit together".into());
        }
        warnings
    }
}

/// Warns if one of the replicas with this name runs another image than the one whose files a snapshot has.
pub fn other_image_warning<'a>(
    name: &str,
    snapshot: &Snapshot,
    replicas: impl IntoIterator<Item = &'a ReplicaStatus>,
) -> Option<String> {
    let Snapshot { id, image: then, mode, .. } = snapshot;
    if then.is_empty() || *mode == BackupMode::Dump {
        return None;
    }
    let now = replicas.into_iter().map(|it| &it.image).find(|it| !it.is_empty() && *it != then)?;
    Some(format!(
        "snapshot {id} has the files of `{then}`, but {name} runs `{now}`; if that cannot open them, \
         deploy `{then}` first"
    ))
}

impl ProjectListing {
    /// Adds the replicas of a service with the snapshots of its repository, or of its namesake's in the
    /// project `from`.
    pub fn add(&mut self, replicas: Vec<ReplicaKey>, snapshots: &[Snapshot], from: Option<&str>) {
        for key in replicas {
            let source = ReplicaKey::new(from.unwrap_or(&key.group), &key.name, key.index);
            let names = [source.generated_name(), key.generated_name()];
            let own = snapshots.iter().filter(|it| names.contains(&it.replica)).cloned().collect();
            self.0.insert(key, own);
        }
    }

    /// Returns all that can be restored, the oldest first: the backups by their names, and by their ids the
    /// snapshots that a service has made alone. A project with one service schedules only those.
    pub fn restorable(&self) -> Vec<(String, ProjectBackup)> {
        let whole =
            self.backups().into_iter().filter(|it| it.consistency != Consistency::Incomplete);
        let mut all: Vec<_> = whole.map(|it| (it.name.clone(), it)).collect();

        for (key, snapshots) in &self.0 {
            for snapshot in snapshots.iter().filter(|it| it.moment.is_empty()) {
                let consistency = match self.0.len() {
                    _ if snapshot.before_restore => Consistency::BeforeRestore,
                    1 => Consistency::OneMoment,
                    _ => Consistency::Unrelated,
                };
                let backup = ProjectBackup {
                    name: ProjectPart::name_at(snapshot.time),
                    consistency,
                    parts: vec![BackupPart { key: key.clone(), snapshot: snapshot.clone() }],
                    missing: Vec::new(),
                    gone: Vec::new(),
                };
                all.push((snapshot.id.clone(), backup));
            }
        }
        all.sort_by(|one, other| one.1.name.cmp(&other.1.name));
        all
    }

    /// Returns the backups of the project, the oldest first.
    pub fn backups(&self) -> Vec<ProjectBackup> {
        let names: BTreeSet<&str> =
            self.0.values().flatten().map(|snapshot| snapshot.moment.as_str()).collect();
        names.into_iter().filter(|it| !it.is_empty()).map(|name| self.backup(name)).collect()
    }

    fn backup(&self, name: &str) -> ProjectBackup {
        let mut parts = Vec::new();
        let mut expected = BTreeSet::new();
        for (key, all) in &self.0 {
            let named: Vec<&Snapshot> = all.iter().filter(|it| it.moment == name).collect();
            for snapshot in &named {
                expected.extend(ProjectPart::replicas(&key.group, &snapshot.with));
            }
            // A clone makes its backups at the same minute.
            if let [only] = named[..] {
                parts.push(BackupPart { key: key.clone(), snapshot: only.clone() });
            }
        }
        let has_members = expected.iter().any(|replica| replica.index > 1);
        expected.retain(|replica| parts.iter().all(|part| part.key != *replica));
        let (missing, gone): (Vec<_>, Vec<_>) =
            expected.into_iter().partition(|replica| self.0.contains_key(replica));

        let snapshots = || parts.iter().map(|part| &part.snapshot);
        let is_unpaused = |it: &Snapshot| matches!(it.mode, BackupMode::Dump | BackupMode::Live);
        let consistency = if parts.is_empty() {
            Consistency::Incomplete
        } else if snapshots().all(|it| it.before_restore) {
            Consistency::BeforeRestore
        } else if !missing.is_empty() || snapshots().any(|it| it.before_restore) {
            Consistency::Incomplete
        } else if has_members || snapshots().any(is_unpaused) {
            Consistency::InOrder
        } else {
            Consistency::OneMoment
        };
        ProjectBackup { name: name.to_owned(), consistency, parts, missing, gone }
    }

    /// Returns the latest backup that has all its parts.
    pub fn latest_complete(&self) -> Option<ProjectBackup> {
        self.backups().into_iter().rfind(ProjectBackup::is_complete)
    }

    /// Returns the backup to restore: the one with the name `wanted`, or else the latest complete one.
    ///
    /// # Errors
    /// A message if there is none, or if the choice is not clear.
    pub fn choose(&self, wanted: Option<&str>) -> Result<ProjectBackup, String> {
        match wanted {
            Some(ProjectPart::LATEST) => self.newest_of_each(),
            Some(name) => self.named(name),
            None => {
                let latest = self.latest_complete().ok_or(
                    "the project has no complete backup of one moment; `--snapshot latest` restores the \
                     newest snapshot of each service, although these may not fit together",
                )?;
                // What puts a replica's latest snapshot in doubt does the same to the project's.
                for BackupPart { key, snapshot } in &latest.parts {
                    choose(&self.0[key], &snapshot.replica, None)?;
                }
                Ok(latest)
            }
        }
    }

    fn named(&self, name: &str) -> Result<ProjectBackup, String> {
        let found = self.backups().into_iter().find(|backup| backup.name == name);
        let backup = found.ok_or_else(|| format!("the project has no backup `{name}`"))?;
        match (backup.consistency, backup.missing.first()) {
            (Consistency::Incomplete, Some(replica)) => Err(format!(
                "backup `{name}` is incomplete: `{}` has no snapshot with that name, or several",
                replica.generated_name()
            )),
            (Consistency::Incomplete, None) => {
                Err(format!("the snapshots with the name `{name}` are not of one backup"))
            }
            _ => Ok(backup),
        }
    }

    fn newest_of_each(&self) -> Result<ProjectBackup, String> {
        let mut parts = Vec::new();
        for (key, all) in &self.0 {
            if let Some(backup) = all.iter().find(|it| !it.before_restore) {
                let snapshot = choose(all, &backup.replica, None)?.clone();
                parts.push(BackupPart { key: key.clone(), snapshot });
            }
        }
        if parts.is_empty() {
            return Err("no service of the project has a complete backup".to_owned());
        }
        Ok(ProjectBackup {
            name: ProjectPart::LATEST.to_owned(),
            consistency: Consistency::Unrelated,
            parts,
            missing: Vec::new(),
            gone: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    /// Returns a listing of `app` and `db`. Each snapshot is a service, a name and an origin.
    fn listing(with: &str, snapshots: &[(&str, &str, &str)]) -> ProjectListing {
        let key = |name: &str| ReplicaKey::new("shop", name, 1);
        let mut all = BTreeMap::from([(key("app"), Vec::new()), (key("db"), Vec::new())]);
        for (second, &(service, moment, origin)) in (1_i64..).zip(snapshots) {
            all.get_mut(&key(service)).unwrap().push(Snapshot {
                id: second.to_string(),
                time: Timestamp::from_second(second).unwrap(),
                replica: key(service).generated_name(),
                origin: origin.to_owned(),
                moment: moment.to_owned(),
                with: with.to_owned(),
                ..Snapshot::default()
            });
        }
        ProjectListing(all)
    }

    #[test]
    fn a_snapshot_of_one_service_can_be_restored_but_no_incomplete_backup() {
        let (whole, partial) = ("20270101T000000Z", "20270102T000000Z");
        let snapshots =
            [("db", "", "a"), ("app", whole, "a"), ("db", whole, "a"), ("db", partial, "a")];
        let with = ProjectPart::list(&["app", "db"].map(|name| ReplicaKey::new("shop", name, 1)));

        let found = listing(&with, &snapshots).restorable();
        let found: Vec<_> = found.iter().map(|(id, it)| (id.as_str(), it.parts.len())).collect();
        assert_eq!(found, [("1", 1), (whole, 2)]);
    }

    fn ids(backup: &ProjectBackup) -> String {
        backup.parts.iter().map(|part| part.snapshot.id.as_str()).collect()
    }

    #[test]
    fn a_name_that_lacks_a_part_is_passed_over_and_refused() {
        let all =
            listing("app+db", &[("app", "A", "c-1"), ("db", "A", "c-2"), ("app", "B", "c-1")]);
        let chosen = all.choose(None).unwrap();
        assert_eq!((ids(&chosen).as_str(), chosen.consistency), ("12", Consistency::OneMoment));
        assert!(all.choose(Some("B")).unwrap_err().contains("shop-db-1"));
        assert_eq!(ids(&all.choose(Some("latest")).unwrap()), "32");
    }

    #[test]
    fn snapshots_without_a_name_are_restored_together_only_on_request() {
        let all = listing("", &[("app", "", "c-1"), ("db", "", "c-2")]);
        assert!(all.choose(None).unwrap_err().contains("--snapshot latest"));
        assert_eq!(ids(&all.choose(Some("latest")).unwrap()), "12");
    }

    #[test]
    fn the_backup_of_a_new_and_empty_cluster_is_not_chosen_by_default() {
        let old = [("app", "A", "c-1"), ("db", "A", "c-2")];
        let all = listing("app+db", &[old, [("app", "B", "d-1"), ("db", "B", "d-2")]].concat());
        assert!(all.choose(None).unwrap_err().contains("2 clusters"));
        assert_eq!(ids(&all.choose(Some("A")).unwrap()), "12");
    }

    #[test]
    fn a_name_that_a_clone_has_used_too_is_not_complete() {
        let all = listing("app+db", &[("app", "A", "c-1"), ("db", "A", "c-2"), ("db", "A", "d-2")]);
        assert_eq!(all.backups()[0].consistency, Consistency::Incomplete);
    }

    #[test]
    fn a_removed_service_leaves_the_rest_restorable() {
        let all = listing("app+cache+db", &[("app", "A", "c-1"), ("db", "A", "c-2")]);
        assert_eq!(all.choose(None).unwrap().gone, [ReplicaKey::new("shop", "cache", 1)]);
    }
}
