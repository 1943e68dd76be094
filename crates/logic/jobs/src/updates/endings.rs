//! The ends of an update: what its run says, what is remembered, and what the receivers are told.

use smr_model::{
    ImageCheck, ImageNews, ImageUpdate,
    JobRunState::{self, Completed, Failed},
};

use super::{Ending, Finding, ImageUser, UpdateFacts, UpdateStep};

/// The number of released digests that a service remembers.
const MAX_RELEASED: usize = 50;

/// Returns the start of a digest, by which Docker shows it.
fn short(digest: &str) -> &str {
    let digits = digest.split_once(':').map_or(digest, |(_, digits)| digits);
    digits.get(..12).unwrap_or(digits)
}

impl Ending {
    fn into_step(self) -> UpdateStep {
        UpdateStep::End(Box::new(self))
    }
}

impl UpdateFacts<'_> {
    /// Every run ends through this, so a released digest is remembered whatever has become of it.
    fn ending(&self, state: JobRunState, message: &str) -> Ending {
        let mut check = ImageCheck { update: None, ..self.check.clone() };
        if let Some(update) = self.update().filter(|_| self.released().next().is_some()) {
            check.released.insert(0, update.digest.clone());
            check.released.truncate(MAX_RELEASED);
        }
        Ending { state, message: message.to_owned(), check }
    }

    fn news(&self, state: &str, message: String, help: String) -> ImageNews {
        ImageNews { time: self.now, state: state.to_owned(), message, help }
    }

    /// Returns the released services, without steps.
    fn services(&self) -> impl Iterator<Item = &ImageUser> {
        self.users.iter().filter(|user| user.released.is_some() && !user.is_step)
    }

    /// Returns how `rollout history` names the update's releases.
    fn history(&self) -> String {
        match self.users.first().filter(|_| !self.is_project) {
            Some(own) => format!("smrctl rollout history {}/{}", self.group, own.name),
            None => format!("smrctl rollout history {}", self.group),
        }
    }

    pub(super) fn end(&self, state: JobRunState, message: &str) -> UpdateStep {
        self.ending(state, message).into_step()
    }

    /// Ends a run that has only asked, and tells once of each image or tag that is left to the user.
    pub(super) fn end_without_release(&self, finding: &Finding) -> UpdateStep {
        let ImageCheck { image, digest, newer_tag, announced_digest, announced_tag, .. } =
            self.check;
        let newer = format!("`{image}` has the newer image {}", short(digest));
        let mut message = match finding {
            Finding::Current => format!("`{image}` is up to date"),
            Finding::Newer | Finding::Due => newer,
            Finding::TooYoung(time) => format!("{newer}, which is old enough at {time:.0}"),
            Finding::ReleasedBefore => format!(
                "`{image}` is {}, which was released before; only `smrctl restart --pull` releases it again",
                short(digest)
            ),
        };
        if !newer_tag.is_empty() {
            message = format!("{message}; the newest tag is `{newer_tag}`");
        }

        let mut ending = self.ending(Completed, &message);
        let is_new_digest = *finding == Finding::Newer && digest != announced_digest;
        if is_new_digest {
            ending.check.announced_digest.clone_from(digest);
        }
        if is_new_digest || (!newer_tag.is_empty() && newer_tag != announced_tag) {
            ending.check.announced_tag.clone_from(newer_tag);
            let help = format!("smrctl images --check -g {}", self.group);
            ending.check.news = Some(self.news("newer image", message, help));
        }
        ending.into_step()
    }

    /// Ends a run whose release is ready, or has a service that `waits` for a user.
    pub(super) fn end_released(&self, update: &ImageUpdate, waits: Option<&str>) -> UpdateStep {
        let (group, image, digest) = (self.group, &self.check.image, short(&update.digest));
        let names: Vec<String> = self.services().map(|user| format!("`{}`", user.name)).collect();
        let backup = match update.backup.as_str() {
            "" => "without a backup".to_owned(),
            name => format!("after the backup {name}"),
        };
        let mut message =
            format!("released {digest} of `{image}` for {}, {backup}", names.join(", "));

        let help = if let Some(name) = waits {
            message = format!("{message}; the rollout of `{name}` waits for you");
            format!("smrctl rollout status {group}/{name}")
        } else {
            self.history()
        };
        let mut ending = self.ending(Completed, &message);
        ending.check.news = Some(self.news("updated", message, help));
        ending.into_step()
    }

    /// Ends a run whose release has failed, with the commands that return to the state before it.
    pub(super) fn end_failed(&self, update: &ImageUpdate, why: &str) -> UpdateStep {
        let (group, image, digest) = (self.group, &self.check.image, short(&update.digest));
        let remaining = || self.services().filter(|user| user.running.contains(&update.digest));
        let is_rolled_back = remaining().next().is_none();
        let is_data_untouched = is_rolled_back && update.has_never_run;
        let needs_restore = !update.backup.is_empty() && !is_data_untouched;

        // The code returns first. Otherwise the new version would migrate the restored data again.
        // Without `--to`, a command would go back too far after another rollback, and not far enough after an edit.
        let mut commands = Vec::new();
        for (name, to) in remaining().filter_map(|it| update.generations.get_key_value(&it.name)) {
            commands.push(format!("smrctl rollback {group}/{name} --to {to} --yes"));
        }
        if needs_restore {
            commands.push(format!(
                "smrctl volume restore {group} --snapshot {} --yes --wait",
                update.backup
            ));
        }
        let advice = match (is_rolled_back, needs_restore) {
            _ if is_data_untouched => "It never ran, and was rolled back",
            (true, true) => {
                "It was rolled back. If it has changed the data, the command restores the backup from just before"
            }
            (true, false) => "It was rolled back. The project has no backup",
            (false, true) => {
                "The commands return to the previous image, and to the data from just before"
            }
            (false, false) => {
                "The command returns to the previous image. The project has no backup"
            }
        };
        if commands.is_empty() {
            commands.push(self.history());
        }

        // Receivers get only the start of a long reason, so the advice comes before the cause.
        let message = format!(
            "{digest} of `{image}` has failed, and is not tried again. {advice}. Cause: {why}"
        );
        let help = commands.join(" && ");
        let mut ending = self.ending(Failed, &format!("{message}. Run `{help}`"));
        ending.check.news = Some(self.news("update failed", message, help));
        ending.into_step()
    }
}
