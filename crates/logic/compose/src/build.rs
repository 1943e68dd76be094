//! Turns the `build` sections of a project into arguments of `docker buildx build`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use smr_model::full_image_name;

use crate::{
    convert::{object_name, service_object_name},
    files::{Entry, Files, resolve},
    model::Project,
    report::Report,
    service::{Build, Service},
};

const SUPPORTED: [&str; 14] = [
    "additional_contexts",
    "args",
    "cache_from",
    "cache_to",
    "context",
    "dockerfile",
    "dockerfile_inline",
    "labels",
    "no_cache",
    "platforms",
    "pull",
    "secrets",
    "ssh",
    "target",
];

/// The build of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BuildPlan {
    /// The group of the service's object.
    pub group: String,
    /// The name of that object.
    pub service: String,
    /// The reference in its definition.
    pub image: String,
    /// The platform, if the file names one.
    pub platform: Option<String>,
    /// The options, and last the context.
    pub arguments: Vec<String>,
    /// The values of build arguments and secrets. Every user of a machine can read command lines.
    pub environment: BTreeMap<String, String>,
    /// The standard input.
    pub input: String,
}

impl BuildPlan {
    /// Returns whether both produce the same image.
    pub fn is_same_build(&self, other: &Self) -> bool {
        (&self.platform, &self.arguments, &self.environment, &self.input)
            == (&other.platform, &other.arguments, &other.environment, &other.input)
    }

    fn add(&mut self, option: &str, value: impl std::fmt::Display) {
        self.arguments.push(format!("--{option}={value}"));
    }
}

impl Project {
    pub(crate) fn image_of(&self, name: &str, service: &Service) -> String {
        let own = || format!("{}-{}", self.name, name.to_lowercase());
        service.image.as_ref().map_or_else(own, |it| it.value.clone())
    }
}

/// Returns one build for each image. Unless they are `wanted`, it only notes that nothing is built.
pub fn builds(
    project: &Project,
    wanted: bool,
    files: &dyn Files,
    report: &mut Report,
) -> Vec<BuildPlan> {
    let mut plans = Vec::<BuildPlan>::new();
    for (name, service) in &project.services.entries {
        let Some(build) = &service.build else { continue };
        let (path, group, image) = (
            format!("services.{name}.build"),
            object_name(&project.name),
            project.image_of(name, service),
        );
        if !wanted {
            let message = format!("changes to the source of `{image}` are not built");
            report.note(
                &build.location,
                &path,
                &message,
                "`smrctl apply --build` builds and releases them",
            );
            continue;
        }
        let listed = build.platforms.as_ref().and_then(|it| it.0.first());
        let platform = service.platform.as_ref().or(listed).map(|it| it.value.clone());
        let mut plan = BuildPlan {
            service: service_object_name(&group, name),
            group,
            image,
            platform,
            ..BuildPlan::default()
        };
        let filled = check(&plan, build).and_then(|()| {
            add_options(&mut plan, build, project);
            add_secrets(&mut plan, build, project, files)?;
            add_sources(&mut plan, build, &build.location.source.dir, files)
        });
        let other =
            plans.iter().find(|it| full_image_name(&it.image) == full_image_name(&plan.image));
        match (filled, other) {
            (Err((message, hint)), _) => report.error(&build.location, &path, &message, hint),
            (Ok(()), None) => plans.push(plan),
            (Ok(()), Some(other)) if other.is_same_build(&plan) => {}
            (Ok(()), Some(other)) => {
                let message = format!("`{}` builds `{}` differently", other.service, plan.image);
                report.error(&build.location, &path, &message, "give each build its own `image`");
            }
        }
    }
    plans
}

/// A message and a hint.
type Problem = (String, &'static str);

fn check(plan: &BuildPlan, build: &Build) -> Result<(), Problem> {
    let written = json!(build);
    if let Some(field) =
        Build::FIELDS.iter().find(|it| written.get(**it).is_some() && !SUPPORTED.contains(it))
    {
        return Err((
            format!("`{field}` is not supported"),
            "remove it, or use `docker compose build` and `smrctl image push`",
        ));
    }
    if build.platforms.as_ref().is_some_and(|it| it.0.len() > 1) {
        return Err((
            "an image for several `platforms` needs a registry".to_owned(),
            "list one, or push it to a registry",
        ));
    }
    if plan.image.contains('@') {
        return Err((
            format!("`{}` has a digest, which no build can match", plan.image),
            "remove the digest",
        ));
    }
    Ok(())
}

fn add_options(plan: &mut BuildPlan, build: &Build, project: &Project) {
    for (name, value) in build.args.iter().flat_map(|it| &it.0) {
        let Some(value) = value.value.as_ref().or(project.variables.get(name)) else { continue };
        // In the environment, these would change how `docker` itself runs.
        let prefixes = ["DOCKER_", "BUILDX_", "BUILDKIT_", "LD_", "DYLD_", "XDG_", "SSH_AUTH_"];
        if matches!(name.as_str(), "PATH" | "HOME" | "TMPDIR")
            || prefixes.iter().any(|it| name.starts_with(it))
        {
            plan.add("build-arg", format_args!("{name}={value}"));
        } else {
            plan.add("build-arg", name);
            plan.environment.insert(name.clone(), value.clone());
        }
    }
    for (name, value) in build.labels.iter().flat_map(|it| it.0.with_values()) {
        plan.add("label", format_args!("{name}={}", value.value));
    }
    for (option, list) in [("cache-from", &build.cache_from), ("cache-to", &build.cache_to)] {
        list.iter().flat_map(|it| &it.0).for_each(|it| plan.add(option, &it.value));
    }
    for (option, flag) in [("no-cache", &build.no_cache), ("pull", &build.pull)] {
        flag.iter().filter(|it| it.value).for_each(|_| plan.add(option, true));
    }
    if let Some(target) = &build.target {
        plan.add("target", &target.value);
    }
    let Some(ssh) = &build.ssh else { return };
    let agents: Vec<(&str, &str)> = match &ssh.0 {
        Value::Object(map) => {
            map.iter().map(|(id, it)| (id.as_str(), it.as_str().unwrap_or_default())).collect()
        }
        other => {
            let items = other.as_array().map_or(std::slice::from_ref(other), Vec::as_slice);
            items
                .iter()
                .filter_map(Value::as_str)
                .map(|it| it.split_once('=').unwrap_or((it, "")))
                .collect()
        }
    };
    for (id, path) in agents {
        match path {
            "" => plan.add("ssh", id),
            path => plan.add(
                "ssh",
                format_args!("{id}={}", resolve(&ssh.location.source.dir, path).display()),
            ),
        }
    }
}

fn add_secrets(
    plan: &mut BuildPlan,
    build: &Build,
    project: &Project,
    files: &dyn Files,
) -> Result<(), Problem> {
    // The option is a line of CSV.
    let field = |name: &str, value: &str| format!("\"{name}={}\"", value.replace('"', "\"\""));
    for (index, grant) in build.secrets.iter().flat_map(|it| &it.0).enumerate() {
        let name = grant.source.as_ref().map_or("", |it| it.as_str());
        let secret = project.secrets.get(name);
        let file = secret
            .and_then(|it| it.file.as_ref())
            .filter(|it| !matches!(files.entry(&it.path), Entry::Missing));
        let source = match (
            file,
            secret.and_then(|it| project.variables.get(it.environment.as_ref()?.as_str())),
        ) {
            (Some(file), _) => field("src", &file.path.to_string_lossy()),
            (None, Some(value)) => {
                let variable = format!("SMR_BUILD_SECRET_{index}");
                plan.environment.insert(variable.clone(), value.clone());
                field("env", &variable)
            }
            (None, None) => {
                return Err((
                    format!("the secret `{name}` has no value"),
                    "create its `file`, or set the variable of its `environment`",
                ));
            }
        };
        plan.add(
            "secret",
            format_args!(
                "{},{source}",
                field("id", grant.target.as_ref().map_or(name, |it| it.as_str()))
            ),
        );
    }
    Ok(())
}

fn add_sources(
    plan: &mut BuildPlan,
    build: &Build,
    dir: &std::path::Path,
    files: &dyn Files,
) -> Result<(), Problem> {
    let is_remote = |text: &str| text.contains("://") || text.starts_with("git@");
    for (name, source) in build.additional_contexts.iter().flat_map(|it| it.0.with_values()) {
        if source.starts_with("service:") {
            return Err((
                format!("the context `{}` is not supported", source.value),
                "make it a stage of the Dockerfile",
            ));
        }
        let path = if is_remote(&source) {
            source.value.into()
        } else {
            resolve(&source.location.source.dir, &source)
        };
        plan.add("build-context", format_args!("{name}={}", path.display()));
    }
    let context = build.context.as_ref().map_or(dir, |it| &it.path);
    let is_local = !is_remote(&context.to_string_lossy());
    let require = |path: &std::path::Path| match files.entry(path) {
        Entry::Missing if is_local => Err((
            format!("`{}` does not exist", files.name(path)),
            "`context` is relative to the Compose file, and `dockerfile` to the context",
        )),
        _ => Ok(()),
    };
    require(context)?;
    if let Some(text) = &build.dockerfile_inline {
        plan.add("file", "-");
        plan.input.clone_from(text);
    } else if let Some(name) = &build.dockerfile {
        let path = if is_local { resolve(context, name) } else { name.as_str().into() };
        require(&path)?;
        plan.add("file", path.display());
    }
    plan.arguments.extend(["--".to_owned(), context.display().to_string()]);
    Ok(())
}
