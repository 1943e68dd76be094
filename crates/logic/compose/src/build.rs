//! Plans the builds of a project, as targets of `docker buildx bake`.

mod bake;
mod dockerfile;
mod target;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use smr_model::full_image_name;

pub use self::bake::{BakeFile, BakeOutput};
use self::target::Target;
use crate::{
    convert::{object_name, service_object_name},
    files::Files,
    location::Located,
    model::Project,
    report::Report,
    service::{Build, Service},
};

/// Which services `apply` builds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum BuildSelection {
    /// No service.
    #[default]
    None,
    /// Every service that has `build`.
    All,
    /// The services with these names.
    Named(Vec<String>),
}

impl BuildSelection {
    fn includes(&self, service: &str) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Named(names) => names.iter().any(|name| name == service),
        }
    }
}

/// The build of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildPlan {
    /// The name of the service in its Compose file.
    pub name: String,
    /// The group of the service's object.
    pub group: String,
    /// The name of that object.
    pub service: String,
    /// The reference in its definition.
    pub image: String,
    /// The key of its target in `targets`.
    target: String,
    /// The targets of the project's selected services, and of the services that they start from.
    targets: Arc<BTreeMap<String, Target>>,
}

impl BuildPlan {
    /// Returns the platforms that the file allows. It is empty if the file names none.
    pub fn platforms(&self) -> &[String] {
        &self.targets[&self.target].platforms
    }

    /// Returns whether both produce the same image.
    pub fn is_same_build(&self, other: &Self) -> bool {
        self.targets[&self.target] == other.targets[&other.target]
    }
}

impl Project {
    pub(crate) fn image_of(&self, name: &str, service: &Service) -> String {
        let own = || format!("{}-{}", self.name, name.to_lowercase());
        service.image.as_ref().map_or_else(own, |it| it.value.clone())
    }

    /// Returns the services that have `build`. Those of inactive profiles can be the base of others.
    fn buildable(&self) -> impl Iterator<Item = Buildable<'_>> {
        let services = self.services.entries.iter().chain(&self.inactive_builds.entries);
        services.filter_map(|(name, service)| {
            let build = service.build.as_ref()?;
            Some(Buildable { name, service, build, image: self.image_of(name, service) })
        })
    }

    /// Bake allows no dot in the name of a target, and one file may hold several projects.
    fn target_name(&self, service: &str) -> String {
        format!("{}_{}", self.name, service).replace('.', "--")
    }
}

/// A service that has `build`.
struct Buildable<'p> {
    name: &'p str,
    service: &'p Service,
    build: &'p Located<Build>,
    image: String,
}

impl Buildable<'_> {
    fn path(&self) -> String {
        format!("services.{}.build", self.name)
    }

    fn error(&self, report: &mut Report, (message, hint): Problem) {
        report.error(&self.build.location, &self.path(), &message, hint);
    }

    fn note(&self, report: &mut Report, message: &str, hint: &str) {
        report.note(&self.build.location, &self.path(), message, hint);
    }
}

/// A message and a hint.
type Problem = (String, &'static str);

/// Returns a plan for each selected service. If none is selected, it notes that nothing is built.
pub fn builds(
    project: &Project,
    selection: &BuildSelection,
    files: &dyn Files,
    report: &mut Report,
) -> Vec<BuildPlan> {
    let all: Vec<Buildable<'_>> = project.buildable().collect();
    let active = all.iter().filter(|it| project.services.get(it.name).is_some());

    if *selection == BuildSelection::None {
        for service in active {
            let message = format!("changes to the source of `{}` are not built", service.image);
            service.note(report, &message, "`smrctl apply --build` builds and releases them");
        }
        return Vec::new();
    }

    // Every service with the image of a build gets that build, so their sections must agree.
    let named = active.clone().filter(|it| selection.includes(it.name));
    let images: BTreeSet<_> = named.map(|it| full_image_name(&it.image)).collect();
    let selected: Vec<_> =
        active.filter(|it| images.contains(&full_image_name(&it.image))).collect();
    let targets = Arc::new(targets_with_bases(project, &all, &selected, files, report));
    let group = object_name(&project.name);

    let mut plans = Vec::<BuildPlan>::new();
    for service in selected {
        let target = project.target_name(service.name);
        if !targets.contains_key(&target) {
            continue;
        }
        let plan = BuildPlan {
            name: service.name.to_owned(),
            service: service_object_name(&group, service.name),
            group: group.clone(),
            image: service.image.clone(),
            target,
            targets: Arc::clone(&targets),
        };

        let has_same_image =
            |other: &&BuildPlan| full_image_name(&other.image) == full_image_name(&plan.image);
        if let Some(other) = plans.iter().find(has_same_image).filter(|it| !it.is_same_build(&plan))
        {
            let message = format!("`{}` builds `{}` differently", other.name, plan.image);
            service.error(report, (message, "give each build its own `image`"));
        } else if plan.image.contains('@') {
            let message = format!("`{}` has a digest, which no build can match", plan.image);
            service.error(report, (message, "remove the digest"));
        } else {
            note_differences(service, report);
            plans.push(plan);
        }
    }
    plans
}

/// Returns the targets of the `selected` services, and of the services that those start from.
fn targets_with_bases(
    project: &Project,
    all: &[Buildable<'_>],
    selected: &[&Buildable<'_>],
    files: &dyn Files,
    report: &mut Report,
) -> BTreeMap<String, Target> {
    let by_target: BTreeMap<_, _> =
        all.iter().map(|service| (project.target_name(service.name), service)).collect();

    let (mut targets, mut visited) = (BTreeMap::new(), BTreeSet::new());
    let mut pending = selected.to_vec();
    while let Some(service) = pending.pop() {
        if !visited.insert(service.name) {
            continue;
        }
        match Target::new(service, project, all, files) {
            Ok(target) => {
                pending.extend(target.bases().filter_map(|base| by_target.get(base)));
                targets.insert(project.target_name(service.name), target);
            }
            Err(problem) => service.error(report, problem),
        }
    }

    if let Some(name) = targets.keys().find(|it| all_bases(&targets, it).contains(it.as_str())) {
        let message = "the image starts from itself, through the images of other services";
        by_target[name].error(report, (message.to_owned(), "give each build its own `image`"));
    }
    targets
}

/// Returns the targets that a target starts from, directly or through others.
fn all_bases<'t>(targets: &'t BTreeMap<String, Target>, name: &str) -> BTreeSet<&'t str> {
    let bases_of = |name: &str| targets.get(name).into_iter().flat_map(Target::bases);
    let (mut found, mut pending) = (BTreeSet::new(), bases_of(name).collect::<Vec<_>>());
    while let Some(base) = pending.pop() {
        if found.insert(base) {
            pending.extend(bases_of(base));
        }
    }
    found
}

/// Notes where the release of a build differs from what its file may lead one to expect.
fn note_differences(service: &Buildable<'_>, report: &mut Report) {
    let Buildable { build, service: settings, .. } = service;

    let attestations = [("provenance", &build.provenance), ("sbom", &build.sbom)];
    for (field, value) in attestations {
        if value.as_ref().is_some_and(|it| !matches!(it.as_str(), "" | "false")) {
            let message = format!("`{field}` has no effect: only a registry keeps attestations");
            service.note(report, &message, "push the image to a registry if you need them");
        }
    }

    let deploy = settings.deploy.as_ref();
    let has_replicas = deploy.and_then(|it| it.replicas.as_ref()).is_some_and(|it| it.0 > 1);
    let has_delay = deploy.and_then(|it| it.update_config.as_ref()?.delay.as_ref()).is_some();
    let mut routes = settings.x_routes.iter().flat_map(|it| &it.0);
    if has_replicas && has_delay && routes.any(|route| route.0.get("sticky").is_none()) {
        service.note(
            report,
            "two releases serve its route during a rollout, so a page may miss its hashed assets",
            "`sticky: true` in the route keeps each browser on one replica",
        );
    }
}
