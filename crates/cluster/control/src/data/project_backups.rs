//! Lists the backups of a project, and explains a backup or a restore before it starts.

use std::collections::{BTreeMap, BTreeSet};

use smr_backups::{BackupPart, ProjectBackup, ProjectListing};
use smr_model::{DataJob, JobRunState, ReplicaKey, ReplicaStatus, Task};
use smr_operations::data_job_key;
use smr_planning::Actor;
use smr_wire::{
    DataRequest, ListedBackup, OperationView, PartSnapshot, ProjectBackupList, ProjectDataRequest,
    ProjectPlan, ProjectRestoreParts,
};

use crate::{DataHandle, Error};

fn replica_of(part: &OperationView) -> ReplicaKey {
    ReplicaKey::new(&part.key.group, &part.key.name, part.run.index)
}

fn list_again(message: String) -> Error {
    Error::Refused { message, hint: "list the project's backups again".to_owned() }
}

impl DataHandle<'_> {
    fn group_statuses(self, group: &str) -> Result<Vec<ReplicaStatus>, Error> {
        let (_, views) = self.control.replicas().replica_views(Some(group), None)?;
        Ok(views.into_iter().map(|view| view.status).collect())
    }

    /// Returns the replicas of each service that has `backup`.
    fn backed_up_replicas(self, group: &str) -> Result<Vec<Vec<ReplicaKey>>, Error> {
        let mut services = BTreeMap::<String, Vec<ReplicaKey>>::new();
        for ReplicaStatus { key, .. } in self.group_statuses(group)? {
            match self.job_state(&data_job_key(&key, DataJob::Backup)) {
                Ok(_) => services.entry(key.name.clone()).or_default().push(key),
                Err(Error::NoJob { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if services.is_empty() {
            return Err(Error::Refused {
                message: format!("no service of `{group}` has `backup`"),
                hint: "add `x-backup` to the Compose file, and apply that".to_owned(),
            });
        }
        Ok(services.into_values().collect())
    }

    pub(crate) async fn start_project_listing(
        self,
        group: &str,
        actor: &Actor,
    ) -> Result<(), Error> {
        for replicas in self.backed_up_replicas(group)? {
            self.start_operation(&replicas[0], &DataRequest::default(), actor).await?;
        }
        Ok(())
    }

    /// Joins the newest listing of each service. Returns `None` while one has yet to end.
    async fn project_listing(self, group: &str) -> Result<Option<ProjectListing>, Error> {
        let mut listing = ProjectListing::default();
        for replicas in self.backed_up_replicas(group)? {
            let job = data_job_key(&replicas[0], DataJob::Snapshots);
            let newest = self.job_history(&job).await?.runs.into_iter().rfind(|run| {
                matches!(run.decode_task(&job.job), Task::List { .. })
                    && run.task.as_ref().is_none_or(|task| task.from.is_empty())
            });
            let Some(run) = newest else {
                return Err(list_again(format!("the backups of `{}` are not listed", job.name)));
            };

            match run.progress.state {
                JobRunState::Completed => listing.add(replicas, &run.progress.snapshots, None),
                state if state.is_active() => return Ok(None),
                _ => {
                    return Err(Error::Refused {
                        message: format!(
                            "cannot list the backups of `{}`: {}",
                            job.name,
                            run.outcome()
                        ),
                        hint: format!(
                            "`smrctl operation logs {}` shows more",
                            job.operation_id(run.number)
                        ),
                    });
                }
            }
        }
        Ok(Some(listing))
    }

    /// Returns the backups of a project, as its last listings have found them.
    pub async fn project_backups(self, name: &str) -> Result<ProjectBackupList, Error> {
        self.control.barrier().await?;
        let group = smr_model::project_group(name);
        let Some(listing) = self.project_listing(&group).await? else {
            return Ok(ProjectBackupList { is_pending: true, items: Vec::new() });
        };

        let listed = |(id, backup): (String, ProjectBackup)| {
            let services: BTreeSet<_> = backup.parts.iter().map(|it| it.key.name.clone()).collect();
            let first = backup.parts.first()?;
            Some(ListedBackup {
                subject: if id == backup.name {
                    group.clone()
                } else {
                    format!("{group}/{}", first.key.generated_name())
                },
                id,
                time: first.snapshot.time,
                consistency: backup.consistency.as_str().to_owned(),
                services: services.into_iter().collect(),
                bytes: backup.parts.iter().map(|it| it.snapshot.bytes).sum(),
            })
        };
        let items = listing.restorable().into_iter().rev().filter_map(listed).collect();
        Ok(ProjectBackupList { is_pending: false, items })
    }

    pub(crate) async fn back_up_project(self, group: &str, actor: &Actor) -> Result<(), Error> {
        let request = ProjectDataRequest { group: group.to_owned(), ..Default::default() };
        self.start_project_operation(&request, actor).await.map(drop)
    }

    pub(crate) async fn plan_project_backup(
        self,
        group: &str,
        actor: &Actor,
    ) -> Result<ProjectPlan, Error> {
        let request = ProjectDataRequest { group: group.to_owned(), restore: None, dry_run: true };
        let parts = self.start_project_operation(&request, actor).await?.items;
        let saved: BTreeSet<ReplicaKey> = parts.iter().map(replica_of).collect();

        let left_out = self.volumes().await?.beside(group, &saved).into_iter();
        Ok(ProjectPlan {
            steps: saved.iter().map(|it| format!("`{}` is saved", it.generated_name())).collect(),
            losses: left_out.map(|volume| format!("{volume} is not in the backup")).collect(),
            notes: vec!["services may pause or stop meanwhile, as their `backup` says".to_owned()],
            ..ProjectPlan::default()
        })
    }

    async fn restore_request(
        self,
        group: &str,
        id: &str,
    ) -> Result<(ProjectBackup, ProjectDataRequest), Error> {
        let Some(listing) = self.project_listing(group).await? else {
            let message = format!("the backups of `{group}` are being listed");
            return Err(Error::Refused { message, hint: "try again in a moment".to_owned() });
        };
        let Some((_, backup)) = listing.restorable().into_iter().find(|it| it.0 == id) else {
            return Err(list_again(format!("`{group}` has no such backup")));
        };

        let part = |BackupPart { key, snapshot }: &BackupPart| PartSnapshot {
            name: key.name.clone(),
            index: key.index,
            snapshot: snapshot.id.clone(),
        };
        let restore = Some(ProjectRestoreParts {
            name: backup.name.clone(),
            parts: backup.parts.iter().map(part).collect(),
            ..ProjectRestoreParts::default()
        });
        Ok((backup, ProjectDataRequest { group: group.to_owned(), restore, dry_run: false }))
    }

    pub(crate) async fn restore_project(
        self,
        group: &str,
        id: &str,
        actor: &Actor,
    ) -> Result<(), Error> {
        let (_, request) = self.restore_request(group, id).await?;
        self.start_project_operation(&request, actor).await.map(drop)
    }

    pub(crate) async fn plan_project_restore(
        self,
        group: &str,
        id: &str,
        actor: &Actor,
    ) -> Result<ProjectPlan, Error> {
        let (backup, request) = self.restore_request(group, id).await?;
        let request = ProjectDataRequest { dry_run: true, ..request };
        let planned = self.start_project_operation(&request, actor).await?.items;
        let restored: BTreeSet<ReplicaKey> = planned.iter().map(replica_of).collect();
        let statuses = self.group_statuses(group)?;

        let mut plan = ProjectPlan::default();
        plan.steps.push(format!("all of `{group}` stops until the restore has ended"));
        for BackupPart { key, snapshot } in &backup.parts {
            let Some(part) = planned.iter().find(|it| replica_of(it) == *key) else { continue };
            let (name, node) = (key.generated_name(), &part.run.progress.node);
            plan.steps.push(format!("`{name}` gets snapshot `{}`, on {node}", snapshot.id));

            let status = statuses.iter().find(|it| it.key == *key);
            let way_back = if status.is_some_and(|it| it.node_down) {
                "its node is down, so that cannot be saved first"
            } else {
                "that is saved first, as a backup marked \"before restore\""
            };
            let time = snapshot.time.strftime("%Y-%m-%d %H:%M:%S UTC");
            plan.losses
                .push(format!("`{name}` loses what it has written since {time}; {way_back}"));
            if snapshot.doubted || snapshot.foreign {
                let id = &snapshot.id;
                plan.losses.push(format!(
                    "snapshot `{id}` may be of other data; `smrctl volume snapshots {group}/{name}` says why"
                ));
            }
        }

        plan.losses.extend(backup.warnings(&restored, &statuses));
        let left_out = self.volumes().await?.beside(group, &restored).into_iter();
        plan.losses
            .extend(left_out.map(|it| format!("{it} is not in the backup, and stays as it is")));
        Ok(plan)
    }
}
