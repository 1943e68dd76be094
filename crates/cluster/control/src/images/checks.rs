//! Asks registries whether the tags of services have moved, and lists the answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, future::BoxFuture, stream};
use smr_jobs::updates::{Finding, TagAnswer, has_version, newer_tag, record_answer};
use smr_keyspace::{IMAGE_CHECKS, OBJECTS, SCHEDULES};
use smr_model::{Feature, ImageCheck, ObjectKey, RegistryAuth, ReplicaKey, UPDATE_JOB};
use smr_reconcile::{NodeFacts, render};
use smr_wire::{ImageCheckList, ImageCheckView};
use tokio::time::timeout;

use super::{
    resolve::REGISTRY_TIMEOUT,
    users::{Service, Services},
};
use crate::{Error, ImagesHandle, Registries, now};

/// The most tags of a repository that are compared.
const MAX_TAGS: usize = 10_000;
/// The time for all pages of tags.
const TAGS_TIMEOUT: Duration = Duration::from_secs(20);
/// The most images that are asked about at a time.
const MAX_QUESTIONS: usize = 8;
/// After this many images in a row that were too young, a tag is said to move too often.
const RESTLESS: u32 = 2;

/// An image, and the login for it.
type Question = (String, Option<RegistryAuth>);

impl<'a> ImagesHandle<'a> {
    /// Checks the images of a group's services, or of all, and stores the answers.
    pub fn check_images(
        self,
        group: Option<&'a str>,
    ) -> BoxFuture<'a, Result<ImageCheckList, Error>> {
        Box::pin(async move {
            self.control.strict_barrier().await?;
            // An older leader would leave the rows behind when it removes their services.
            self.control.nodes().require_feature(Feature::SafeDefaults)?;

            let groups = self.services_by_group(group)?;
            let mut wanted = Vec::new();
            for services in &groups {
                wanted.extend(
                    services.all.iter().filter(|it| !it.user.is_step && it.unchecked().is_none()),
                );
            }
            self.check_services(wanted).await?;
            self.image_checks(group).await
        })
    }

    /// Lists the stored answers, compared with what runs now.
    pub async fn image_checks(self, group: Option<&str>) -> Result<ImageCheckList, Error> {
        self.control.barrier().await?;
        let mut items = Vec::new();
        for services in self.services_by_group(group)? {
            for service in services.all.iter().filter(|it| !it.user.is_step) {
                items.push(self.check_view(&services, service)?);
            }
        }
        Ok(ImageCheckList { items })
    }

    fn services_by_group(self, group: Option<&str>) -> Result<Vec<Services>, Error> {
        let objects = self.control.stored_objects()?.objects;
        let mut groups: BTreeSet<&str> =
            objects.iter().map(|it| it.definition.meta.group.as_str()).collect();
        groups.retain(|it| group.is_none_or(|wanted| wanted == *it));
        groups.into_iter().map(|group| self.services_of(group, &objects)).collect()
    }

    fn check_view(self, services: &Services, service: &Service) -> Result<ImageCheckView, Error> {
        let ObjectKey { group, name, .. } = service.object.key();
        let stored = self.control.row(&IMAGE_CHECKS.key((&group, &name)))?;
        let job = self.control.row(&SCHEDULES.key(((&group, &name), UPDATE_JOB)))?;
        let mut view = ImageCheckView {
            group,
            name,
            image: service.image.clone(),
            ..ImageCheckView::default()
        };

        if let Some(why) = service.unchecked() {
            return Ok(ImageCheckView { note: why.to_owned(), ..view });
        }
        let Some(check) = stored.filter(|it| it.image == service.image) else { return Ok(view) };

        let (settings, now) = (service.settings.as_ref(), now());
        let finding = Finding::new(&check, &services.users_with(service), settings, now);
        let next_run = job.and_then(|it| it.next);
        match finding {
            Finding::Current | Finding::Newer => {}
            Finding::ReleasedBefore => view.note = "released before, and not again".to_owned(),
            Finding::TooYoung(_) if check.too_young >= RESTLESS => {
                view.note = "the tag moves too often for `after`".to_owned();
            }
            Finding::TooYoung(time) => {
                let calendar = settings.and_then(|it| it.schedule().calendar().ok());
                view.due = next_run.and(calendar).and_then(|it| it.next_after(time));
            }
            Finding::Due => view.due = next_run,
        }

        let ImageCheck { checked, error, digest, seen, newer_tag, tags_note, news, .. } = check;
        if finding != Finding::Current {
            (view.newer_digest, view.seen) = (digest, Some(seen));
        }
        Ok(ImageCheckView { checked: Some(checked), error, newer_tag, tags_note, news, ..view })
    }

    /// Asks about each image once, and stores the answer for each of its services.
    pub(super) async fn check_services(self, services: Vec<&Service>) -> Result<(), Error> {
        let mut questions = Vec::<Question>::new();
        let mut asked = Vec::new();
        for (service, auth) in services.iter().zip(self.logins(&services).await?) {
            let question = (service.image.clone(), auth);
            let known = questions.iter().position(|it| *it == question);
            asked.push(known.unwrap_or(questions.len()));
            questions.extend(known.is_none().then_some(question));
        }

        let mut pending = Vec::<BoxFuture<'static, _>>::new();
        for question in questions {
            pending.push(Box::pin(ask(self.control.inner.registries.get().cloned(), question)));
        }
        let answers: Vec<_> = stream::iter(pending).buffered(MAX_QUESTIONS).collect().await;

        for (service, index) in services.into_iter().zip(asked) {
            self.store_answer(service, &answers[index]).await?;
        }
        Ok(())
    }

    /// Returns the login with which each service pulls its image.
    pub(super) async fn logins(
        self,
        services: &[&Service],
    ) -> Result<Vec<Option<RegistryAuth>>, Error> {
        let objects = self.control.stored_objects()?.objects;
        let known: BTreeMap<_, _> =
            objects.iter().map(|it| (it.key(), it.definition.clone())).collect();
        let node = NodeFacts { name: self.control.node_name().to_owned(), is_origin: false };

        let mut logins = Vec::new();
        for service in services {
            let definition = &service.object.definition;
            let replica = ReplicaKey::new(&definition.meta.group, &definition.meta.name, 1);
            let own =
                render(&replica, definition, &known, &node, now()).0.ok().and_then(|it| it.auth);
            logins.push(match own {
                Some(auth) => Some(auth),
                None => self.registry_auth(&service.image).await,
            });
        }
        Ok(logins)
    }

    async fn store_answer(
        self,
        service: &Service,
        answer: &Result<TagAnswer, String>,
    ) -> Result<(), Error> {
        let key = service.object.key();
        let row = IMAGE_CHECKS.key((&key.group, &key.name));
        self.control
            .update("image check", async |tx| {
                // A row that outlived its object would apply to the next object of that name.
                if tx.get_raw(&OBJECTS.key(&key))?.is_some() {
                    let before = tx.get(&row)?.unwrap_or_default();
                    let settings = service.settings.as_ref();
                    tx.put(
                        &row,
                        &record_answer(before, &service.image, answer.clone(), settings, now()),
                    );
                }
                Ok(())
            })
            .await
    }
}

/// Asks a registry for the digest of a tag, and for its other tags.
async fn ask(
    registries: Option<Arc<dyn Registries>>,
    (image, auth): Question,
) -> Result<TagAnswer, String> {
    let registries = registries.ok_or_else(|| "this node does not ask registries".to_owned())?;
    let tag = image.rsplit_once(':').map_or("", |(_, tag)| tag);

    let head = timeout(REGISTRY_TIMEOUT, registries.tag_digest(image.clone(), auth.clone())).await;
    let Ok(Some(digest)) = head else {
        // The engine may have a proxy, a mirror or a CA that the node lacks.
        let (digest, _) = ask_engine(&*registries, image.clone(), auth).await?;
        let note = if has_version(tag) { "only the engine reaches the registry" } else { "" };
        return Ok(TagAnswer { digest, newer_tag: String::new(), tags_note: note.to_owned() });
    };

    let mut answer = TagAnswer { digest: digest.map_err(|it| it.message)?, ..TagAnswer::default() };
    if has_version(tag) {
        match timeout(TAGS_TIMEOUT, registries.tags(image.clone(), auth, MAX_TAGS)).await {
            Ok(Ok((tags, is_cut))) => {
                newer_tag(tag, &tags).unwrap_or_default().clone_into(&mut answer.newer_tag);
                if is_cut {
                    answer.tags_note = format!("only the first {} tags were read", tags.len());
                }
            }
            Ok(Err(failure)) => answer.tags_note = failure.message,
            Err(_) => {
                answer.tags_note =
                    format!("the tags were not listed within {} s", TAGS_TIMEOUT.as_secs())
            }
        }
    }
    Ok(answer)
}

/// Returns the digest and the platforms of an image. Registries count that as a pull.
pub(super) async fn ask_engine(
    registries: &dyn Registries,
    image: String,
    auth: Option<RegistryAuth>,
) -> Result<(String, Vec<String>), String> {
    match timeout(REGISTRY_TIMEOUT, registries.digest(image, auth)).await {
        Ok(answer) => answer.map_err(|it| it.message),
        Err(_) => {
            Err(format!("the registry did not answer within {} s", REGISTRY_TIMEOUT.as_secs()))
        }
    }
}
