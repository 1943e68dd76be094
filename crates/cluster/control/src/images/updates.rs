//! Carries out the runs of `image.update`, step by step as [`next_step`] decides.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::BoxFuture;
use smr_jobs::updates::{
    Attempt, BackupProgress, Ending, ImageUser, Released, UpdateFacts, UpdateStep, has_never_run,
    next_step,
};
use smr_keyspace::{IMAGE_CHECKS, JOB_RUNS, OBJECTS};
use smr_model::{
    DataJob, ImageCheck, ImageUpdate, JobRun, JobRunState, Kind, Mask, ObjectKey, ReleaseState,
    Spec, UPDATE_JOB,
};
use smr_operations::{Plan, RunKey};
use smr_planning::{Actor, Answers, ApplyRequest, ComposeInput, Precondition, Resolved};

use super::{
    checks::ask_engine,
    users::{Service, Services},
};
use crate::{Error, ImagesHandle, Transaction, now};

/// A step, and the services as they were when it was decided. `None` once the run or its job is gone.
type Decided = Option<(UpdateStep, Services)>;

fn actor() -> Actor {
    Actor::node(UPDATE_JOB)
}

impl<'a> ImagesHandle<'a> {
    /// Lists the active runs: those that have begun, and then the others by their due time.
    pub fn active_updates(self) -> Result<Vec<RunKey>, Error> {
        let rows = self.control.scan(JOB_RUNS.query().keys_only())?.kvs;
        let mut active = Vec::new();
        for key in rows.iter().filter_map(RunKey::from_row).filter(|it| it.job == UPDATE_JOB) {
            let run = self.control.row(&key.row_key()).ok().flatten();
            if let Some(run) = run.filter(|it| it.progress.state.is_active()) {
                active.push((run.progress.state == JobRunState::Waiting, run.due, key));
            }
        }
        active.sort();
        Ok(active.into_iter().map(|(.., key)| key).collect())
    }

    /// Takes the steps of a run until it has to wait. Returns whether it has ended.
    pub fn advance_update(self, key: &'a RunKey) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let mut attempt = Attempt::None;
            loop {
                let decided = self
                    .control
                    .update("image update", async |tx| self.store_step(tx, key, &attempt).await);
                let (step, services) = match decided.await {
                    Ok(Some(decided)) => decided,
                    Ok(None) => return Ok(true),
                    Err(Error::VolumeRefused { message, hint }) => {
                        attempt = Attempt::Refused(format!("{message}; {hint}"));
                        continue;
                    }
                    Err(error) => return Err(error),
                };
                let Some(own) = services.named(&key.replica.name) else { return Ok(true) };

                attempt = match step {
                    UpdateStep::Wait => return Ok(false),
                    UpdateStep::End(_) => return Ok(true),
                    UpdateStep::Store(_) | UpdateStep::BackUp(_) => Attempt::None,
                    UpdateStep::Ask => {
                        self.check_services(vec![own]).await.map(|()| Attempt::Asked)?
                    }
                    UpdateStep::Release(update) => {
                        outcome(self.release(&services, own, &update).await)
                    }
                    UpdateStep::RollBack(name, to) => {
                        outcome(self.roll_back(&services, &name, to).await)
                    }
                };
            }
        })
    }

    /// Decides the next step, and adds its writes to the transaction.
    async fn store_step(
        self,
        tx: &mut Transaction,
        key: &RunKey,
        attempt: &Attempt,
    ) -> Result<Decided, Error> {
        let (group, name) = (&key.replica.group, &key.replica.name);
        let row = IMAGE_CHECKS.key((group, name));
        tx.get_raw(&OBJECTS.key(key.replica.object()))?;
        let mut check = tx.get(&row)?.unwrap_or_default();
        let Some(mut run) = tx.get(&key.row_key())?.filter(|it| it.progress.state.is_active())
        else {
            return Ok(None);
        };

        let services = self.services_of(group, &self.control.stored_objects()?.objects)?;
        let Some(step) = self.decide_step(&services, name, &run, &check, attempt)? else {
            return Ok(None);
        };

        match step.clone() {
            UpdateStep::Store(update) => check.update = Some(update),
            UpdateStep::BackUp(update) => {
                let actor = actor();
                let request = |plan: &mut Plan<'_>| plan.request_project_backup(group);
                let (parts, changes) = self.control.data().decide(tx, &actor, request).await?;
                tx.add(changes);
                let part = parts.into_iter().find_map(|(_, run)| run.part);
                check.update = Some(ImageUpdate {
                    backup: part.map(|it| it.name).unwrap_or_default(),
                    ..update
                });
            }
            UpdateStep::End(ending) => {
                let Ending { state, message, check: last } = *ending;
                (run.progress.state, run.progress.finished) = (state, Some(now()));
                run.progress.message = Mask::default().message(&message);
                check = last;
            }
            UpdateStep::Ask
            | UpdateStep::Release(_)
            | UpdateStep::RollBack(..)
            | UpdateStep::Wait => {
                return Ok(Some((step, services)));
            }
        }

        // The run names no node, because whichever node leads continues it.
        if run.progress.state == JobRunState::Waiting {
            run.progress.state = JobRunState::Running;
        }
        tx.put(&key.row_key(), &run);
        tx.put(&row, &check);
        Ok(Some((step, services)))
    }

    fn decide_step(
        self,
        services: &Services,
        name: &str,
        run: &JobRun,
        check: &ImageCheck,
        attempt: &Attempt,
    ) -> Result<Option<UpdateStep>, Error> {
        let Some(own) = services.named(name) else { return Ok(None) };
        let Some(settings) = &own.settings else { return Ok(None) };
        let group = &own.object.definition.meta.group;
        let update = check.update.as_ref().filter(|it| it.run == run.due);

        let mut users = services.users_with(own);
        if let Some(update) = update {
            for user in &mut users {
                user.released = self.released(group, &user.name, &check.image, update)?;
            }
        }

        Ok(Some(next_step(&UpdateFacts {
            now: now(),
            group,
            is_project: own.is_in_release,
            settings,
            run,
            check,
            users: &users,
            obstacle: own.unchecked(),
            unsettled: self.unsettled(services, &users)?,
            backup: &self.backup_progress(group, services, update.map_or("", |it| &it.backup))?,
            attempt,
        })))
    }

    /// A release cannot write the update's row too, so the history tells whether it has happened.
    fn released(
        self,
        group: &str,
        name: &str,
        image: &str,
        update: &ImageUpdate,
    ) -> Result<Option<Released>, Error> {
        let Some(checked) = update.generations.get(name) else { return Ok(None) };
        let key = ObjectKey::new(Kind::Containers, group, name);
        let (image, kept) =
            (smr_model::full_image_name(image), self.control.planner().generations(&key)?);

        let found = kept.iter().filter(|it| it.generation > *checked).find(|object| {
            let mut pins = object.inputs.images.iter();
            pins.any(|(it, digest)| {
                *digest == update.digest && smr_model::full_image_name(it) == image
            })
        });
        let Some(object) = found else { return Ok(None) };
        let status = self.control.releases().service_verdict(&key, object.generation)?.status;

        let (generation, time) = (object.generation, object.updated);
        let (_, replicas) = self.control.replicas().replica_views(Some(group), Some(name))?;
        // An init container runs beside the previous container, and a rollback leaves no trace of it.
        let has_init = matches!(object.definition.spec, Spec::Containers(_, Some(_)));
        let has_never_run = replicas.iter().map(|it| &it.status).all(|it| {
            has_never_run(it, generation, time) && !(has_init && it.generation > generation)
        });
        Ok(Some(Released { generation, time, status, has_never_run }))
    }

    /// Returns a service that has not become ready, among the users of the image and those that a release holds back.
    ///
    /// A failed release of a service with data counts too: the backup would have what that has left, and the restore
    /// that undoes it would take back this update's data as well.
    fn unsettled<'s>(
        self,
        services: &'s Services,
        users: &[ImageUser],
    ) -> Result<Option<(&'s str, ReleaseState)>, Error> {
        for service in services.all.iter().filter(|it| !it.user.is_step) {
            let name = &service.user.name;
            let is_held = services.release.as_ref().is_some_and(|it| it.gates.contains_key(name));
            let is_affected = is_held || users.iter().any(|it| it.name == *name);

            // One that has been ready may be stopped for a backup, or need the update because it crashes.
            let verdict =
                self.control.planner().generation_status(&service.object)?.unwrap_or_default();
            let has_failed_on_data =
                service.user.has_data && verdict.status.state == ReleaseState::Failed;
            if (is_affected || has_failed_on_data)
                && verdict.status.state != ReleaseState::Ready
                && verdict.last_ready < service.user.generation
            {
                return Ok(Some((name, verdict.status.state)));
            }
        }
        Ok(None)
    }

    /// Returns how far the backup with this name has got, or without a name, whether one can begin.
    fn backup_progress(
        self,
        group: &str,
        services: &Services,
        name: &str,
    ) -> Result<BackupProgress, Error> {
        if name.is_empty() && !services.all.iter().any(|it| it.user.has_backup) {
            return Ok(BackupProgress::Unneeded);
        }
        let rows = self.control.scan(JOB_RUNS.matching(Some(group), None).query())?.kvs;
        let runs: Vec<_> = JOB_RUNS
            .readable(&rows)
            .filter(|((_, (_, job)), ..)| {
                matches!(DataJob::named(job), Some(DataJob::Backup | DataJob::Restore))
            })
            .map(|((replica, _), run, _)| (replica, run))
            .collect();

        if name.is_empty() {
            let is_busy = runs.iter().any(|(_, run)| {
                run.progress.state.is_active() || run.part.as_ref().is_some_and(|it| it.is_open())
            });
            return Ok(if is_busy { BackupProgress::Running } else { BackupProgress::Wanted });
        }

        let parts: Vec<_> = runs
            .iter()
            .filter(|(_, run)| run.part.as_ref().is_some_and(|it| it.name == name))
            .collect();
        if parts.iter().any(|(_, run)| run.progress.state.is_active()) {
            return Ok(BackupProgress::Running);
        }
        if let Some((replica, run)) =
            parts.iter().find(|(_, run)| run.progress.state != JobRunState::Completed)
        {
            return Ok(BackupProgress::Failed(format!(
                "`{}`: {}",
                replica.service(),
                run.outcome()
            )));
        }
        let wanted = parts
            .first()
            .and_then(|(_, run)| run.part.as_ref())
            .map(|it| it.with.split('+').count());
        let finished = parts.iter().filter_map(|(_, run)| run.progress.finished).max();
        Ok(match finished.filter(|_| wanted == Some(parts.len())) {
            Some(time) => BackupProgress::Complete(time),
            None => BackupProgress::Failed("one of its services was removed".to_owned()),
        })
    }

    /// Applies the stored definitions with the digest of the update, unless they have changed since `services`.
    async fn release(
        self,
        services: &Services,
        own: &Service,
        update: &ImageUpdate,
    ) -> Result<(), String> {
        let registries =
            self.control.inner.registries.get().ok_or("this node does not ask registries")?;
        let auth = self.logins(&[own]).await.map_err(|it| it.to_string())?.pop().flatten();
        // Placement needs the platforms. A registry that would refuse the pull also shows here.
        let (_, platforms) =
            ask_engine(&**registries, format!("{}@{}", own.image, update.digest), auth).await?;

        let mut request = ApplyRequest {
            owner: own.object.definition.meta.owner.clone(),
            backup: update.backup.clone(),
            ..ApplyRequest::default()
        };
        let mut digests = BTreeMap::new();
        for Service { object, image, user, is_in_release, .. } in &services.all {
            if update.generations.contains_key(&user.name) {
                let mut resolved = Resolved::default();
                resolved.digests.insert(image.clone(), update.digest.clone());
                resolved.set_platforms(image, platforms.clone());
                self.allow_emulation(&object.definition, Some(&object.inputs), &mut resolved)
                    .map_err(|it| it.to_string())?;

                digests.insert(object.key(), resolved);
                request.preconditions.push(Precondition::Revision(object.key(), object.revision));
                request.definitions.push(object.definition.clone());
            } else if *is_in_release && own.is_in_release {
                request.unchanged.push(Arc::new(object.definition.clone()));
            }
        }
        if let Some(release) = services.release.as_ref().filter(|_| own.is_in_release) {
            let updated = Some((own.object.definition.meta.group.clone(), release.number));
            request.compose = ComposeInput { updated, ..ComposeInput::default() };
            request.commit.clone_from(&release.commit);
        }

        let actor = actor();
        let done =
            self.control.objects().propose(request, Answers { digests, neighbours: None }, &actor);
        let results = done.await.map_err(|it| it.to_string())?.results;
        let is_change = results.iter().any(|it| it.action != smr_wire::ApplyAction::Unchanged);
        if is_change { Ok(()) } else { Err("the replicas run this image already".to_owned()) }
    }

    async fn roll_back(
        self,
        services: &Services,
        name: &str,
        generation: u64,
    ) -> Result<(), String> {
        let object = &services.named(name).ok_or("the service was removed")?.object;
        let (key, actor) = (object.key(), actor());
        let done = self
            .control
            .releases()
            .roll_back_exactly(&key, generation, object.revision, &actor)
            .await;
        match done {
            Ok(done) if done.results.is_empty() => Err("it has changed nothing".to_owned()),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

fn outcome(result: Result<(), String>) -> Attempt {
    result.map_or_else(Attempt::Refused, |()| Attempt::None)
}
