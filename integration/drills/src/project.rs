//! What the operator has deployed, and therefore expects to run.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    applications::{Application, Replicas, Storage},
    setup::Setup,
    ways::Way,
};

/// The labels by which the judge recognizes a container.
pub(crate) const PROJECT_LABEL: &str = "drill.project";
pub(crate) const APPLICATION_LABEL: &str = "drill.application";

#[derive(Debug, Clone)]
pub(crate) struct Project {
    pub(crate) name: String,
    pub(crate) way: Way,
    pub(crate) setup: Vec<Setup>,
    /// The host on which it was first deployed.
    pub(crate) home: u32,
    /// The published port of its served application.
    pub(crate) port: u32,
    /// Whether it is deployed on Docker's own Swarm.
    pub(crate) is_on_swarm: bool,
    /// Whether it was first deployed with an earlier release.
    pub(crate) predates_upgrade: bool,
    /// The `name:` of its secret in a Compose file.
    pub(crate) secret_name: Option<String>,
    pub(crate) services: Vec<Service>,
    /// Whether its database has a job, a backup and a standby.
    pub(crate) protects_data: bool,
    pub(crate) is_deployed: bool,
}

/// An application within a project.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) application: &'static Application,
    pub(crate) name: String,
    /// What the files say, and what must run once the cluster has settled.
    pub(crate) release: Release,
    /// All images that each tag has pointed to.
    pub(crate) published: BTreeMap<u32, BTreeSet<u32>>,
    /// Whether the last command may have looked up the tag again. Any of its images is right then,
    /// as long as all replicas run the same one.
    pub(crate) may_resolve: bool,
    /// Where a rollback leads, if the manual leaves no doubt.
    pub(crate) previous: Option<Release>,
    /// Whether `previous` is also the generation directly before the current one.
    pub(crate) is_previous_adjacent: bool,
    /// Whether a later release has failed, and was not rolled back.
    pub(crate) has_failed_release: bool,
    /// The routes that it had earlier.
    pub(crate) former_routes: BTreeSet<u32>,
}

/// The parts of a release. Each version is a number that no other part of the drill has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) tag: u32,
    pub(crate) image: u32,
    pub(crate) variable: u32,
    pub(crate) config: u32,
    pub(crate) secret: u32,
    pub(crate) route: u32,
    pub(crate) has_password: bool,
    pub(crate) replicas: u32,
}

impl Service {
    pub(crate) fn new(application: &'static Application, version: u32) -> Self {
        let release = Release {
            tag: version,
            image: version,
            variable: version,
            config: version,
            secret: version,
            route: version,
            has_password: true,
            replicas: if let Replicas::Scalable(count) = application.replicas { count } else { 1 },
        };
        Self {
            application,
            name: application.name.to_owned(),
            release,
            published: BTreeMap::new(),
            may_resolve: false,
            has_failed_release: false,
            previous: None,
            is_previous_adjacent: false,
            former_routes: BTreeSet::new(),
        }
    }

    pub(crate) fn tag(&self) -> String {
        format!("{}-{}", self.application.name, self.release.tag)
    }

    /// Returns the answers that are right now, each with its image.
    pub(crate) fn answers(&self) -> BTreeMap<String, u32> {
        let Release { variable, config, secret, .. } = self.release;
        let part = |is_given: bool, version: u32| is_given.then(|| version.to_string());
        let config = part(self.application.has_config, config).unwrap_or_default();
        let secret = part(self.application.has_secret, secret).unwrap_or_default();
        let others = self.published.get(&self.release.tag).filter(|_| self.may_resolve);
        let images = others.into_iter().flatten().chain([&self.release.image]);
        let answer =
            |image| format!("image={image} variable={variable} config={config} secret={secret}");
        images.map(|image| (answer(image), *image)).collect()
    }
}

impl Project {
    /// Returns whether its files leave a setting out. With the defaults of Docker's clients, requests are lost.
    pub(crate) fn omits(&self, setting: Setup) -> bool {
        self.way.is_native() && self.setup.contains(&setting)
    }

    /// Returns whether its readiness is a command, because the first release could not wait for
    /// Docker's health check.
    pub(crate) fn has_own_probes(&self) -> bool {
        self.predates_upgrade && matches!(self.way, Way::Definitions | Way::GitOps)
    }

    pub(crate) fn service(&self, application: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.application.name == application)
    }

    pub(crate) fn host_name(&self, route: u32) -> String {
        format!("{}-{route}.test", self.name)
    }

    /// Returns whether a service stays on its node when that is drained or lost.
    pub(crate) fn is_pinned(&self, service: &Service) -> bool {
        let Application { storage, has_config, has_secret, .. } = *service.application;
        // Compose mounts configs and secrets from the host.
        storage != Storage::None || (self.way == Way::ComposeUp && (has_config || has_secret))
    }
}
