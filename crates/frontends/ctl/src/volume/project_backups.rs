//! `volume backup`, `check`, `snapshots` and `restore` for all services of a project.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, try_join_all};
use jiff::Timestamp;
use smr_backups::{BackupPart, ProjectBackup, ProjectListing};
use smr_cli_runtime::{
    args::{Output, VolumeRestoreArgs, VolumeSnapshotsArgs},
    error::Error,
    output::{Table, age},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{DataJob, Feature, JobKey, ProjectPart, ReplicaKey, ReplicaStatus};
use smr_wire::{
    Code, DataAction, DataRequest, JobAction, OperationView, PartSnapshot, ProjectDataRequest,
    ProjectRestoreParts, ReplicaQuery,
};

use super::backups::{confirm, request, snapshots, wait_until_ready};
use crate::{DONE, Outcome, features::require_feature, job::refusal, operation};

/// A project, and its replicas.
pub(crate) struct Project<'a> {
    settings: &'a Settings,
    client: &'a Client,
    group: String,
    replicas: Vec<ReplicaStatus>,
}

fn full_name(replica: &ReplicaKey) -> String {
    format!("{}/{}", replica.group, replica.generated_name())
}

fn replica_of(part: &OperationView) -> ReplicaKey {
    ReplicaKey::new(&part.key.group, &part.key.name, part.run.index)
}

fn name_of(parts: &[OperationView]) -> String {
    parts.iter().find_map(|it| it.run.part.as_ref()).map(|it| it.name.clone()).unwrap_or_default()
}

fn operations_of(parts: &[OperationView]) -> BTreeSet<(JobKey, u64)> {
    parts.iter().map(|part| (part.key.clone(), part.run.number)).collect()
}

impl<'a> Project<'a> {
    /// Returns the project that an argument names, if it has replicas.
    pub(crate) async fn find(
        settings: &'a Settings,
        client: &'a Client,
        text: &str,
    ) -> Result<Option<Self>, Error> {
        let group = text.trim_start_matches("containers/").to_owned();
        if group.contains('/') {
            return Ok(None);
        }
        let query = ReplicaQuery { group: Some(group.clone()), name: None };
        let replicas = client.replicas(&query).await?.items;
        Ok((!replicas.is_empty()).then_some(Self { settings, client, group, replicas }))
    }

    /// Otherwise its name stands for its only service.
    pub(super) fn has_several_services(&self) -> bool {
        self.replicas.iter().any(|it| it.key.name != self.replicas[0].key.name)
    }

    /// Starts a backup, and returns its name with its operations.
    async fn start_backup(&self) -> Result<(String, BTreeSet<(JobKey, u64)>), Error> {
        require_feature(self.client, Feature::SafeDefaults, "a backup of a project").await?;
        let request = ProjectDataRequest { group: self.group.clone(), ..Default::default() };
        let parts = self.client.start_project_operation(&request).await?.items;
        let saved = parts.iter().map(replica_of).collect();
        self.note_data_beside(&saved, "is not in the backup").await?;
        Ok((name_of(&parts), operations_of(&parts)))
    }

    /// Runs `volume backup`.
    pub(super) async fn back_up(&self, waits: bool) -> Outcome {
        let (name, operations) = self.start_backup().await?;
        self.follow(&operations, waits).await?;
        if waits {
            self.settings
                .printer
                .line(format_args!("{}: backup {name} is complete", self.group))?;
        }
        Ok(DONE)
    }

    /// Makes a backup for `apply --backup`, and returns its name. It leaves standard output to the apply.
    pub(crate) async fn back_up_before_release(&self) -> Result<String, Error> {
        let printer = self.settings.printer;
        let (name, operations) = self.start_backup().await?;
        printer.note(format_args!("{}: making backup {name}", self.group));
        self.wait(&operations, false).await?;
        printer.note(format_args!("{}: backup {name} is complete", self.group));
        Ok(name)
    }

    /// Prints the ids of operations, and with `waits` their progress.
    async fn follow(&self, operations: &BTreeSet<(JobKey, u64)>, waits: bool) -> Result<(), Error> {
        let ids = operations.iter().map(|(job, number)| job.operation_id(*number));
        self.settings.printer.lines(ids)?;
        if waits { self.wait(operations, true).await } else { Ok(()) }
    }

    /// Waits until all have ended. One failure causes others, so each is shown.
    async fn wait(
        &self,
        operations: &BTreeSet<(JobKey, u64)>,
        shows_steps: bool,
    ) -> Result<(), Error> {
        let waits = operations.iter().map(|(job, number)| {
            operation::wait(self.settings, self.client, job, *number, shows_steps)
        });
        let mut errors: Vec<Error> =
            join_all(waits).await.into_iter().filter_map(Result::err).collect();
        let last = errors.pop();
        for error in errors {
            self.settings.printer.note(format_args!("error: {error}"));
        }
        last.map_or(Ok(()), Err)
    }

    async fn note_data_beside(
        &self,
        parts: &BTreeSet<ReplicaKey>,
        fate: &str,
    ) -> Result<(), Error> {
        for volume in self.client.volumes().await?.beside(&self.group, parts) {
            self.settings.printer.note(format_args!("warning: {volume} {fate}"));
        }
        Ok(())
    }

    /// Returns the names of the services that have `backup`.
    async fn backed_up_services(&self) -> Result<BTreeSet<String>, Error> {
        let jobs = self.client.jobs().await?.items.into_iter().map(|job| job.key);
        let own = jobs.filter(|it| it.group == self.group && it.job == DataJob::Backup.name());
        let mut names: BTreeSet<String> = own.map(|it| it.name).collect();
        names.retain(|name| self.replicas.iter().any(|it| it.key.name == *name));
        if names.is_empty() {
            let message = format!("no service of `{}` has `backup`", self.group);
            let hint = "add `x-backup` to the Compose file, and apply that".to_owned();
            return Err(refusal(Code::NotFound, message, hint));
        }
        Ok(names)
    }

    /// Reads the repositories of its services, or those of their namesakes in the project `from`.
    async fn listing(&self, from: Option<&str>) -> Result<ProjectListing, Error> {
        if let Some(from) = from.filter(|it| it.contains('/')) {
            return Err(Error::usage(
                format!("`--from {from}` is a service, but `{}` is a project", self.group),
                "name the former project, or one service on both sides",
            ));
        }
        let services = self.backed_up_services().await?;
        let replicas_of = |name: &String| -> Vec<ReplicaKey> {
            let all = self.replicas.iter().map(|it| &it.key);
            all.filter(|key| key.name == *name).cloned().collect()
        };
        let replicas: Vec<Vec<ReplicaKey>> = services.iter().map(replicas_of).collect();
        let requests: Vec<DataRequest> = (replicas.iter())
            .map(|it| request(&it[0], from.map(|from| format!("{from}/{}", it[0].name)).as_deref()))
            .collect();
        let listings = requests.iter().map(|it| snapshots(self.settings, self.client, it));
        let found = try_join_all(listings).await?;

        let mut listing = ProjectListing::default();
        for (keys, all) in replicas.into_iter().zip(found) {
            listing.add(keys, &all, from);
        }
        Ok(listing)
    }

    /// Runs `volume snapshots`.
    pub(super) async fn list(&self, args: &VolumeSnapshotsArgs) -> Outcome {
        let printer = self.settings.printer;
        let listing = self.listing(args.from.as_deref()).await?;
        let all = listing.backups();
        match args.output.output {
            Output::Json => printer.json(&all)?,
            Output::Yaml => printer.yaml(&all)?,
            Output::Name => printer.lines(all.iter().map(|it| &it.name))?,
            Output::Table | Output::Wide => {
                let mut table = Table::new(["SNAPSHOT", "STATE", "SERVICES", "SIZE"]);
                for ProjectBackup { name, consistency, parts, .. } in all {
                    let services: BTreeSet<&str> =
                        parts.iter().map(|it| it.key.name.as_str()).collect();
                    let bytes: u64 = parts.iter().map(|it| it.snapshot.bytes).sum();
                    table.plain_row([
                        name,
                        consistency.as_str().to_owned(),
                        Vec::from_iter(services).join(","),
                        format!("{:.1} MB", bytes as f64 / 1e6),
                    ]);
                }
                printer.table(&table)?;
            }
        }
        if listing.0.values().flatten().any(|it| it.moment.is_empty()) {
            printer.note(format_args!(
                "note: `smrctl volume snapshots {}/SERVICE` also lists those that a service has made alone",
                self.group
            ));
        }
        Ok(DONE)
    }

    /// Runs `volume check`.
    pub(super) async fn check(&self, waits: bool) -> Outcome {
        let printer = self.settings.printer;
        require_feature(self.client, Feature::SafeDefaults, "a check of a project").await?;
        let mut operations = BTreeSet::new();
        if let Some(backup) = self.listing(None).await?.latest_complete() {
            printer.note(format_args!("{}: checking backup {}", self.group, backup.name));
            for BackupPart { key, snapshot } in backup.parts {
                let (action, snapshot) = (DataAction::Check, snapshot.id);
                let check = DataRequest { action, snapshot, ..request(&key, None) };
                let started = self.client.start_operation(&check).await?;
                operations.insert((started.key, started.run.number));
            }
        } else {
            printer.note("note: the project has no backup of one moment, so each service's latest is checked");
            for name in self.backed_up_services().await? {
                let job = DataJob::Check.name().to_owned();
                let key = JobKey { group: self.group.clone(), name, job };
                let numbers = self.client.change_job(&key, JobAction::Run).await?.numbers;
                operations.extend(numbers.into_iter().map(|number| (key.clone(), number)));
            }
        }
        self.follow(&operations, waits).await?;
        Ok(DONE)
    }

    /// Runs `volume restore`.
    pub(super) async fn restore(&self, args: &VolumeRestoreArgs) -> Outcome {
        let Self { settings, client, group, .. } = self;
        let backup = self.choose_backup(args).await?;
        let part = |BackupPart { key, snapshot }: &BackupPart| PartSnapshot {
            name: key.name.clone(),
            index: key.index,
            snapshot: snapshot.id.clone(),
        };
        let restore = ProjectRestoreParts {
            name: backup.name.clone(),
            parts: backup.parts.iter().map(part).collect(),
            from: args.from.clone().unwrap_or_default(),
            node: args.node.clone().unwrap_or_default(),
            no_save: args.no_save,
            fresh: args.fresh,
        };
        let request =
            ProjectDataRequest { group: group.clone(), restore: Some(restore), dry_run: true };
        let planned = client.start_project_operation(&request).await?.items;
        let question = self.explain_restore(&backup, &planned, args).await?;
        if !args.yes {
            confirm(settings, &question)?;
        }

        let request = ProjectDataRequest { dry_run: false, ..request };
        let parts = client.start_project_operation(&request).await?.items;
        self.follow(&operations_of(&parts), args.wait).await?;
        if !args.wait {
            return Ok(DONE);
        }

        // The other services were stopped too.
        let others = self.replicas.iter().filter(|it| it.ready && !it.node_down);
        let mut nodes: BTreeMap<_, _> =
            others.map(|it| (it.key.clone(), it.node.as_str())).collect();
        nodes.extend(parts.iter().map(|it| (replica_of(it), it.run.progress.node.as_str())));

        // Nothing is saved of volumes that were empty, or are on a lost node.
        let saved = name_of(&parts);
        let is_saved = async {
            !args.no_save
                && self.listing(None).await.is_ok_and(|it| it.choose(Some(&saved)).is_ok())
        };
        let (is_saved, ready) = tokio::join!(is_saved, wait_until_ready(settings, nodes));
        if is_saved {
            settings.printer.note(format_args!(
                "note: `smrctl volume restore {group} --snapshot {saved}` brings back what was replaced"
            ));
        }
        ready.map(|()| DONE)
    }

    async fn choose_backup(&self, args: &VolumeRestoreArgs) -> Result<ProjectBackup, Error> {
        let (group, wanted) = (&self.group, args.snapshot.as_deref());
        let service = format!("name one, as `{group}/SERVICE`");
        if args.into.is_some() || args.online {
            return Err(Error::usage("`--into` and `--online` need a service", service));
        }
        if let Some(id) = wanted.filter(|it| !is_project_snapshot(it)) {
            return Err(Error::usage(
                format!("`{id}` is no name of a project's backup, such as `20270104T031200Z`"),
                format!("an id needs its service; {service}"),
            ));
        }
        require_feature(self.client, Feature::SafeDefaults, "a restore of a project").await?;

        let listing = self.listing(args.from.as_deref()).await?;
        let hint = format!(
            "`smrctl volume snapshots {group}` lists the backups; after a rename, add `--from OLD-PROJECT`"
        );
        let backup = listing.choose(wanted).map_err(|why| refusal(Code::NotFound, why, hint))?;
        for BackupPart { key, snapshot } in backup.parts.iter().filter(|_| wanted.is_none()) {
            if listing.0[key].iter().any(|it| it.time > snapshot.time && !it.before_restore) {
                self.settings.printer.note(format_args!(
                    "note: {} has later snapshots, which are part of no complete backup of the project",
                    full_name(key)
                ));
            }
        }
        Ok(backup)
    }

    /// Says what a restore does and leaves out, and returns the question for that.
    async fn explain_restore(
        &self,
        backup: &ProjectBackup,
        planned: &[OperationView],
        args: &VolumeRestoreArgs,
    ) -> Result<String, Error> {
        let printer = self.settings.printer;
        let restored: BTreeSet<ReplicaKey> = planned.iter().map(replica_of).collect();
        for BackupPart { key, snapshot } in &backup.parts {
            let (name, id) = (full_name(key), &snapshot.id);
            let Some(part) = planned.iter().find(|it| replica_of(it) == *key) else { continue };
            let ago = age(snapshot.time, Timestamp::now());
            let node = &part.run.progress.node;
            printer.note(format_args!("{name}: snapshot {id} ({ago} ago), on {node}"));
        }
        for warning in backup.warnings(&restored, &self.replicas) {
            printer.note(format_args!("warning: {warning}"));
        }
        self.note_data_beside(&restored, "is not in the backup, and stays as it is").await?;

        let loss = if args.no_save { ", and lose the present data" } else { "" };
        Ok(format!(
            "Stop all of {}, and replace its data with backup {} ({}){loss}?",
            self.group,
            backup.name,
            backup.consistency.as_str()
        ))
    }
}

/// Returns whether a value of `--snapshot` stands for snapshots of a whole project.
pub(super) fn is_project_snapshot(text: &str) -> bool {
    text == ProjectPart::LATEST || ProjectPart::is_name(text)
}
