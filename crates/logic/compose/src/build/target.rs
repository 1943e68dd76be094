//! Translates one `build` section into a target of `docker buildx bake`.

use std::{collections::BTreeMap, path::Path};

use serde::Serialize;
use serde_json::Value;
use smr_model::{decode_text, full_image_name};

use super::{Buildable, Problem, dockerfile};
use crate::{
    collection::List,
    files::{Entry, Files, resolve},
    location::Located,
    model::Project,
    service::Build,
};

/// Marks a context that is the result of another target.
const TARGET_PREFIX: &str = "target:";

/// A target without its outputs. The names are those of Bake's file reference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Target {
    context: String,
    contexts: BTreeMap<String, String>,
    dockerfile: String,
    dockerfile_inline: String,
    args: BTreeMap<String, String>,
    labels: BTreeMap<String, String>,
    cache_from: Vec<String>,
    cache_to: Vec<String>,
    target: String,
    ssh: Vec<String>,
    pull: bool,
    no_cache: bool,
    no_cache_filter: Vec<String>,
    network: String,
    shm_size: String,
    ulimits: Vec<String>,
    extra_hosts: BTreeMap<String, String>,
    pub(super) entitlements: Vec<String>,
    /// The platforms that the file allows, of which one is built.
    #[serde(skip)]
    pub(super) platforms: Vec<String>,
    /// The sources of secrets by id.
    #[serde(skip)]
    pub(super) secrets: BTreeMap<String, SecretSource>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SecretSource {
    File(String),
    Value(String),
}

impl Target {
    /// Translates the build of `service`. It may start from any of `all`.
    pub(super) fn new(
        service: &Buildable<'_>,
        project: &Project,
        all: &[Buildable<'_>],
        files: &dyn Files,
    ) -> Result<Self, Problem> {
        let build: &Build = service.build;
        let mut target = Self::with_options(build, project);
        if let Some(platform) = &service.service.platform {
            target.platforms = vec![platform.value.clone()];
        }
        target.add_secrets(build, project, files)?;
        target.add_contexts(build, project, all)?;

        let text = target.add_dockerfile(build, files)?;
        for image in dockerfile::images(&text, &target.args, &target.target) {
            if let Some(base) = builder_of(&image, service, project, all) {
                target.contexts.entry(context_key(&image)).or_insert(base);
            }
        }
        for source in target.contexts.values_mut() {
            let image = source.strip_prefix("docker-image://");
            if let Some(base) = image.and_then(|it| builder_of(it, service, project, all)) {
                *source = base;
            }
        }
        Ok(target)
    }

    /// Returns the names of the targets that this one uses.
    pub(super) fn bases(&self) -> impl Iterator<Item = &str> {
        self.contexts.values().filter_map(|source| source.strip_prefix(TARGET_PREFIX))
    }

    fn with_options(build: &Build, project: &Project) -> Self {
        let text = |field: &Option<Located<String>>| {
            field.as_ref().map(|it| it.value.clone()).unwrap_or_default()
        };
        let is_set = |flag: &Option<Located<bool>>| flag.as_ref().is_some_and(|it| it.value);

        let args = build.args.iter().flat_map(|it| &it.0).filter_map(|(name, value)| {
            Some((name.clone(), value.value.as_ref().or(project.variables.get(name))?.clone()))
        });
        let labels = build.labels.iter().flat_map(|it| it.0.with_values());
        let ulimits = build.ulimits.iter().flat_map(|it| &it.entries);

        let mut extra_hosts = BTreeMap::<String, String>::new();
        for host in build.extra_hosts.iter().flat_map(|it| &it.0) {
            let (name, address) = &host.value;
            extra_hosts
                .entry(name.clone())
                .and_modify(|addresses| *addresses = format!("{addresses},{address}"))
                .or_insert_with(|| address.clone());
        }

        let network = text(&build.network);
        let mut entitlements = texts(build.entitlements.as_ref());
        entitlements.extend(is_set(&build.privileged).then(|| "security.insecure".to_owned()));
        entitlements.extend((network == "host").then(|| "network.host".to_owned()));
        entitlements.sort();
        entitlements.dedup();

        Self {
            args: args.collect(),
            labels: labels.map(|(name, it)| (name.to_owned(), it.value.to_owned())).collect(),
            cache_from: texts(build.cache_from.as_ref()),
            cache_to: texts(build.cache_to.as_ref()),
            target: text(&build.target),
            ssh: ssh_keys(build, project),
            pull: is_set(&build.pull),
            no_cache: is_set(&build.no_cache),
            no_cache_filter: texts(build.no_cache_filter.as_ref()),
            network,
            shm_size: build.shm_size.as_ref().map(|size| size.0.to_string()).unwrap_or_default(),
            ulimits: ulimits.map(|(name, it)| format!("{name}={}:{}", it.soft, it.hard)).collect(),
            extra_hosts,
            entitlements,
            platforms: texts(build.platforms.as_ref()),
            ..Self::default()
        }
    }

    fn add_secrets(
        &mut self,
        build: &Build,
        project: &Project,
        files: &dyn Files,
    ) -> Result<(), Problem> {
        for grant in build.secrets.iter().flat_map(|it| &it.0) {
            let name = grant.source.as_ref().map_or("", |it| it.as_str());
            let secret = project.build_secrets.get(name);
            let file = secret.and_then(|it| it.file.as_ref());
            let variable = secret.and_then(|it| it.environment.as_ref());

            let source = match (file, variable) {
                (Some(file), _) if files.entry(&file.path) != Entry::Missing => {
                    SecretSource::File(file.path.display().to_string())
                }
                (None, Some(variable)) => SecretSource::Value(
                    project.variables.get(variable.as_str()).cloned().unwrap_or_default(),
                ),
                _ => {
                    let hint = "create its `file`, or name a variable in its `environment`";
                    return Err((format!("the secret `{name}` has no value"), hint));
                }
            };
            let id = grant.target.as_ref().map_or(name, |it| it.as_str());
            self.secrets.insert(id.to_owned(), source);
        }
        Ok(())
    }

    fn add_contexts(
        &mut self,
        build: &Build,
        project: &Project,
        all: &[Buildable<'_>],
    ) -> Result<(), Problem> {
        for (name, source) in build.additional_contexts.iter().flat_map(|it| it.0.with_values()) {
            let source = match source.strip_prefix("service:") {
                Some(base) if all.iter().any(|it| it.name == base) => {
                    format!("{TARGET_PREFIX}{}", project.target_name(base))
                }
                Some(_) => {
                    let message =
                        format!("the context `{}` is no service with `build`", source.value);
                    return Err((message, "name such a service, or write `docker-image://IMAGE`"));
                }
                None if is_remote(&source) => source.value.to_owned(),
                None => local_path(&source.location.source.dir, &source, project),
            };
            self.contexts.insert(name.to_owned(), source);
        }
        Ok(())
    }

    /// Sets the context and the Dockerfile, and returns its text unless the context is remote.
    fn add_dockerfile(&mut self, build: &Build, files: &dyn Files) -> Result<String, Problem> {
        let context = build.context.as_ref().map_or(Path::new("."), |it| &it.path);
        self.context = context.display().to_string();
        let is_local = !is_remote(&self.context);
        let missing = |path: &Path| {
            let hint = "`context` is relative to the Compose file, and `dockerfile` to the context";
            (format!("`{}` does not exist", files.name(path)), hint)
        };
        if is_local && files.entry(context) == Entry::Missing {
            return Err(missing(context));
        }

        match (&build.dockerfile, &build.dockerfile_inline) {
            (Some(_), Some(_)) => Err((
                "`dockerfile` and `dockerfile_inline` exclude each other".to_owned(),
                "remove one of them",
            )),
            (None, Some(text)) => {
                self.dockerfile_inline.clone_from(text);
                Ok(text.value.clone())
            }
            (name, None) => {
                name.as_ref()
                    .map_or("Dockerfile", |it| it.as_str())
                    .clone_into(&mut self.dockerfile);
                if !is_local {
                    return Ok(String::new());
                }
                let path = resolve(context, &self.dockerfile);
                match files.read(&path) {
                    // Docker accepts other encodings, for example in comments.
                    Ok(Some(bytes)) => Ok(decode_text(&bytes)
                        .unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned())),
                    Ok(None) => Err(missing(&path)),
                    Err(why) => Err((format!("cannot read `{}`: {why}", files.name(&path)), "")),
                }
            }
        }
    }
}

/// Returns the context for the service that builds `image`, unless that is `user` itself, which may
/// extend the registry's image of its own name.
fn builder_of(
    image: &str,
    user: &Buildable<'_>,
    project: &Project,
    all: &[Buildable<'_>],
) -> Option<String> {
    let key = context_key(image);
    let builds_it = |service: &&Buildable<'_>| {
        let usual = format!("{}-{}", project.usual_name, service.name.to_lowercase());
        let mut names = texts(service.build.tags.as_ref());
        names.push(service.image.clone());
        names.extend(service.service.image.is_none().then_some(usual));
        names.iter().any(|name| context_key(name) == key)
    };

    let base = all.iter().find(builds_it).filter(|_| !builds_it(&user))?;
    Some(format!("{TARGET_PREFIX}{}", project.target_name(base.name)))
}

fn texts(list: Option<&Located<List<String>>>) -> Vec<String> {
    list.into_iter().flat_map(|it| &it.0).map(|it| it.value.clone()).collect()
}

fn is_remote(source: &str) -> bool {
    source.contains("://") || source.starts_with("git@")
}

fn local_path(dir: &Path, written: &str, project: &Project) -> String {
    let path = match (written.strip_prefix("~/"), project.variables.get("HOME")) {
        (Some(rest), Some(home)) => resolve(Path::new(home), rest),
        _ => resolve(dir, written),
    };
    path.display().to_string()
}

/// Returns the name under which BuildKit looks for a context that replaces an image.
fn context_key(image: &str) -> String {
    if image.contains('@') {
        return image.to_owned();
    }
    let full = full_image_name(image);
    let name =
        full.strip_prefix("docker.io/").map_or(&*full, |it| it.trim_start_matches("library/"));
    name.strip_suffix(":latest").unwrap_or(name).to_owned()
}

fn ssh_keys(build: &Build, project: &Project) -> Vec<String> {
    let Some(ssh) = &build.ssh else { return Vec::new() };
    let keys: Vec<(&str, &str)> = match &ssh.0 {
        Value::Object(map) => {
            map.iter().map(|(id, path)| (id.as_str(), path.as_str().unwrap_or_default())).collect()
        }
        other => {
            let items = other.as_array().map_or(std::slice::from_ref(other), Vec::as_slice);
            let items = items.iter().filter_map(Value::as_str);
            items.map(|item| item.split_once('=').unwrap_or((item, ""))).collect()
        }
    };

    let entry = |(id, path): (&str, &str)| match path {
        "" => id.to_owned(),
        path => format!("{id}={}", local_path(&ssh.location.source.dir, path, project)),
    };
    keys.into_iter().map(entry).collect()
}
