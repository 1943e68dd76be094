//! Normalization: makes implicit values explicit and drops unused resources.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use smr_model::{field_path, tree::nearest};

use crate::{
    budget::LOOKUP_COST,
    check,
    collection::{MAX_NAME_LEN, Pairs, Table},
    convert::{object_name, service_object_name},
    files::resolve,
    load::Loader,
    location::Located,
    model::{FileObject, Model, Network, Project, Volume},
    report::Report,
    scalar::{FilePath, Flag},
    service::{Build, Dependency, Service},
    variables::Variables,
};

/// Builds a project from the merged model of all files.
pub(crate) fn project(
    name: String,
    model: Model,
    profiles: &[String],
    variables: &Variables,
    loader: &mut Loader<'_>,
) -> Project {
    let mut project = Project {
        name,
        services: model.services.map(|it| it.value).unwrap_or_default(),
        inactive: Vec::new(),
        networks: model.networks.map(|it| it.value).unwrap_or_default(),
        volumes: model.volumes.map(|it| it.value).unwrap_or_default(),
        configs: model.configs.map(|it| it.value).unwrap_or_default(),
        secrets: model.secrets.map(|it| it.value).unwrap_or_default(),
        backup: model.x_backup,
        standby: model.x_standby,
        ..Project::default()
    };
    record_variables(&mut project, variables);

    let mut inactive = take_inactive(&mut project.services, profiles);
    let group = object_name(&project.name);
    project.inactive = inactive.names().map(|name| service_object_name(&group, name)).collect();
    for (name, service) in &mut project.services.entries {
        resolve_environment(name, service, variables, loader);
        implied_dependencies(service);
        apply_defaults(service);
        // Drop optional dependencies on inactive services.
        if let Some(depends_on) = &mut service.depends_on {
            depends_on.value.entries.retain(|other, it| {
                it.required.as_ref().is_none_or(|it| it.0) || inactive.get(other).is_none()
            });
        }
    }

    let name = project.name.clone();
    assign_names(&name, &mut project, &mut loader.report);
    add_default_network(&name, &mut project);
    check::all(&project, &inactive, &mut loader.report);

    inactive.entries.retain(|_, service| service.build.is_some());
    inactive.entries.values_mut().for_each(apply_defaults);
    project.inactive_builds = inactive;
    remove_unused(&mut project);
    project
}

/// Copies the variables that the conversion needs into the project.
fn record_variables(project: &mut Project, variables: &Variables) {
    let objects = project.configs.entries.iter().chain(&project.secrets.entries);
    for variable in objects.filter_map(|(_, object)| object.environment.as_ref()) {
        if let Some(value) = variables.get(variable) {
            project.variables.insert(variable.value.clone(), value.to_owned());
        }
    }

    for service in project.services.entries.values() {
        let steps = service.pre_start.iter().flat_map(|it| &it.0).flat_map(|it| &it.environment);
        let hooks = service.post_start.iter().chain(&service.pre_stop).flat_map(|it| &it.0);
        let steps = steps.chain(hooks.flat_map(|it| &it.environment));
        let pairs = steps.chain(service.build.iter().flat_map(|it| &it.args)).flat_map(|it| &it.0);
        for (name, _) in pairs.filter(|(_, it)| it.is_none()) {
            if let Some(value) = variables.get(name) {
                project.variables.entry(name.clone()).or_insert_with(|| value.to_owned());
            }
        }
    }

    project.variables.extend(variables.get("HOME").map(|it| ("HOME".to_owned(), it.to_owned())));
}

/// Declares the network `default` if a service uses it and no file declares it.
fn add_default_network(name: &str, project: &mut Project) {
    if project.networks.get("default").is_none()
        && let Some((_, service)) = project.services.entries.iter().find(|(_, service)| {
            service.networks.as_ref().is_some_and(|it| it.get("default").is_some())
        })
    {
        let network_name = Some(service.with(format!("{name}_default")));
        let ipam = Some(service.with(Default::default()));
        project.networks.add(
            "default",
            service.with(Network { name: network_name, ipam, ..Network::default() }),
        );
    }
}

/// Removes and returns the services whose profiles are all inactive.
fn take_inactive(services: &mut Table<Service>, active: &[String]) -> Table<Service> {
    let active: BTreeSet<&str> = active.iter().map(String::as_str).collect();
    let mut inactive = Table::default();
    let all = std::mem::take(&mut services.entries);
    for (name, service) in all {
        let mut profiles = service.profiles.iter().flat_map(|it| &it.0).peekable();
        let runs = profiles.peek().is_none()
            || active.contains("*")
            || profiles.any(|own| active.contains(own.as_str()));
        if runs { services.add(&name, service) } else { inactive.add(&name, service) }
    }
    inactive
}

/// Resolves the environment and labels. Files are applied first, then the service's own entries,
/// which may take their values from the project's variables.
fn resolve_environment(
    name: &str,
    service: &mut Located<Service>,
    variables: &Variables,
    loader: &mut Loader<'_>,
) {
    let mut pairs = Pairs::default();
    let mut before = BTreeMap::new();
    // Values in the files may reference `environment`; project variables take precedence.
    let own = service
        .environment
        .iter()
        .filter(|_| service.env_file.is_some())
        .flat_map(|it| it.with_values());
    let visible =
        variables.with(own.map(|(key, it)| (key.to_owned(), it.value.to_owned())).collect());
    for file in service.env_file.take().map(|it| it.value.0).unwrap_or_default() {
        let Some(path) = &file.path else { continue };
        if !loader.report.charge(&file.location, LOOKUP_COST) {
            break;
        }
        let raw = file.format.as_ref().is_some_and(|format| format.value == "raw");
        let is_needed = file.required.as_ref().is_none_or(|it| it.0);
        let needed = is_needed.then_some(&file.location);
        let stored = loader.stored_over(&path.path, &file.location);
        let needed = needed.filter(|_| stored.is_none());
        let mut lines = loader.env_file(&path.path, raw, &visible, &before, needed);
        if let Some(stored) = stored {
            lines = stored.laid_over(lines);
        }
        for (key, value) in lines {
            before.insert(key.clone(), value.clone());
            pairs.put(key, file.with(Some(value)));
        }
    }

    let own = service.environment.take();
    let location =
        own.as_ref().map_or_else(|| service.location.clone(), |own| own.location.clone());
    for (key, mut value) in own.map(|own| own.value.0).unwrap_or_default() {
        if key.is_empty() {
            let path = field_path(&field_path("services", name), "environment");
            loader.report.error(
                &value.location,
                &path,
                "a variable has no name",
                "write `KEY=VALUE`",
            );
            continue;
        }
        if value.value.is_none() {
            let inherited = variables.get(&key);
            let fits_budget = loader.report.charge(&value.location, inherited.map_or(0, str::len));
            value.value = inherited.filter(|_| fits_budget).map(str::to_owned);
        }
        pairs.put(key, value);
    }
    if !pairs.0.is_empty() {
        service.environment = Some(Located { location, value: pairs });
    }

    resolve_labels(service, variables, &before, loader);
}

/// `from_env_files` has the values of the service's `env_file`, which label files may reference.
fn resolve_labels(
    service: &mut Located<Service>,
    variables: &Variables,
    from_env_files: &BTreeMap<String, String>,
    loader: &mut Loader<'_>,
) {
    let files = service.label_file.take().map(|it| it.value.0).unwrap_or_default();
    if !files.is_empty() {
        let own = service.labels.take();
        let mut labels = crate::collection::Labels::default();
        for file in &files {
            let read = loader.env_file(
                &file.0.path,
                false,
                variables,
                from_env_files,
                Some(&file.location),
            );
            for (key, value) in read {
                labels.0.put(key, file.with(Some(value)));
            }
        }
        for (key, value) in own.into_iter().flat_map(|it| it.value.0.0) {
            labels.0.put(key, value);
        }
        service.labels = Some(files[0].with(labels));
    }
}

/// Adds the dependencies implied by `links`, shared namespaces and `volumes_from`.
fn implied_dependencies(service: &mut Located<Service>) {
    let mut others: Vec<(Located<String>, bool)> = Vec::new();
    for link in service.links.iter().flat_map(|it| &it.0) {
        let name = link.split_once(':').map_or(link.as_str(), |(name, _)| name);
        others.push((link.with(name.to_owned()), true));
    }
    let shared = [&service.network_mode, &service.ipc, &service.pid, &service.uts, &service.cgroup];
    for mode in shared.into_iter().flatten() {
        if let Some(name) = mode.strip_prefix("service:") {
            others.push((mode.with(name.to_owned()), true));
        }
    }
    for from in service.volumes_from.iter().flat_map(|it| &it.0) {
        let name = from.split_once(':').map_or(from.as_str(), |(name, _)| name);
        if name != "container" {
            others.push((from.with(name.to_owned()), false));
        }
    }
    if !others.is_empty() {
        let location = service.location.clone();
        let depends_on =
            service.depends_on.get_or_insert_with(|| Located { location, value: Table::default() });
        for (name, restart) in others {
            let restart = restart.then(|| name.with(true));
            let dependency = Dependency { restart, ..Dependency::default() };
            depends_on.value.add(&name, name.with(dependency));
        }
    }
    for (_, it) in service.depends_on.iter_mut().flat_map(|it| &mut it.value.entries) {
        let location = it.location.clone();
        let at = |value: &str| Located { location: location.clone(), value: value.to_owned() };
        it.value.condition.get_or_insert_with(|| at("service_started"));
        it.value
            .required
            .get_or_insert_with(|| Located { location: location.clone(), value: Flag(true) });
    }
}

/// Fills in the default values of a service.
fn apply_defaults(service: &mut Located<Service>) {
    let location = service.location.clone();
    // Unset variables leave empty strings behind.
    service.network_mode.take_if(|mode| mode.is_empty());
    service.platform.take_if(|platform| platform.is_empty());
    if let Some(servers) = &mut service.dns {
        servers.0.retain(|server| !server.is_empty());
    }
    if service.network_mode.is_some() {
        service.networks.take_if(|networks| networks.entries.is_empty());
    } else {
        let networks = service.networks.get_or_insert_with(|| empty_table(&location));
        if networks.entries.is_empty() {
            networks
                .value
                .add("default", Located { location: location.clone(), value: Default::default() });
        }
    }
    for port in service.ports.iter_mut().flat_map(|it| &mut it.value.0) {
        let location = port.location.clone();
        let at = |value: &str| Located { location: location.clone(), value: value.to_owned() };
        port.value.mode.get_or_insert_with(|| Located {
            location: location.clone(),
            value: Default::default(),
        });
        port.value.protocol.get_or_insert_with(|| at("tcp"));
    }
    for secret in service.secrets.iter_mut().flat_map(|it| &mut it.value.0) {
        if let (None, Some(source)) = (&secret.target, &secret.source) {
            secret.value.target = Some(source.with(format!("/run/secrets/{}", source.value)));
        }
    }
    let scale = service.scale.clone();
    if let Some(deploy) = &mut service.value.deploy {
        let location = deploy.location.clone();
        if deploy.replicas.is_none() {
            deploy.value.replicas = scale;
        }
        deploy.value.resources.get_or_insert_with(|| Located {
            location: location.clone(),
            value: Default::default(),
        });
        deploy.value.placement.get_or_insert_with(|| Located {
            location: location.clone(),
            value: Default::default(),
        });
    }
    if let Some(build) = &mut service.value.build {
        // With `extends`, the section may come from another directory than the service.
        let location = build.location.clone();
        build_defaults(&location, &service.location.source.dir, &mut build.value);
    }
    if let Some(policy) = &mut service.value.pull_policy
        && policy.value == "if_not_present"
    {
        policy.value = "missing".to_owned();
    }
}

fn empty_table<T>(location: &crate::location::SourceLocation) -> Located<Table<T>> {
    Located { location: location.clone(), value: Table::default() }
}

fn build_defaults(location: &crate::location::SourceLocation, dir: &Path, build: &mut Build) {
    build.context.get_or_insert_with(|| {
        let path = resolve(dir, ".");
        let value = FilePath { path, written: ".".to_owned(), relative: true };
        Located { location: location.clone(), value }
    });
    if build.dockerfile_inline.is_none() {
        build.dockerfile.get_or_insert_with(|| Located {
            location: location.clone(),
            value: "Dockerfile".to_owned(),
        });
    }
}

/// A resource that has a name on the engine.
trait Named {
    fn is_external(&self) -> Option<Option<String>>;
    fn name(&mut self) -> &mut Option<Located<String>>;
}

macro_rules! named {
    ($($type:ident),*) => {
        $(impl Named for $type {
            fn is_external(&self) -> Option<Option<String>> {
                self.external.as_ref().filter(|it| it.is).map(|it| it.value.name.clone())
            }

            fn name(&mut self) -> &mut Option<Located<String>> {
                &mut self.name
            }
        })*
    };
}
named!(Network, Volume, FileObject);

/// Assigns each resource its name on the engine.
fn assign_names(project_name: &str, project: &mut Project, report: &mut Report) {
    fn all<T: Named>(project: &str, table: &mut Table<T>, report: &mut Report) {
        for (key, value) in &mut table.entries {
            let name = match value.value.is_external() {
                Some(Some(old)) => old,
                Some(None) => key.clone(),
                None => format!("{project}_{key}"),
            };
            let location = value.location.clone();
            let name = value.value.name().get_or_insert_with(|| Located { location, value: name });
            // Limit the length, because each service that uses the resource repeats the name.
            if name.len() > 2 * MAX_NAME_LEN {
                let message = format!("the name is longer than {} characters", 2 * MAX_NAME_LEN);
                report.error(&name.location, key, &message, "use a shorter name");
            }
        }
    }
    all(project_name, &mut project.networks, report);
    all(project_name, &mut project.volumes, report);
    all(project_name, &mut project.configs, report);
    all(project_name, &mut project.secrets, report);
    for (_, network) in &mut project.networks.entries {
        let location = network.location.clone();
        network.value.ipam.get_or_insert_with(|| Located { location, value: Default::default() });
    }
}

/// Removes the resources that no service uses.
fn remove_unused(project: &mut Project) {
    let mut networks = BTreeSet::new();
    let mut volumes = BTreeSet::new();
    let mut configs = BTreeSet::new();
    let mut secrets = BTreeSet::new();
    for (_, service) in &project.services.entries {
        networks.extend(service.networks.iter().flat_map(|it| it.names()).map(str::to_owned));
        let mounts = service.volumes.iter().flat_map(|it| &it.0);
        volumes.extend(mounts.filter_map(|mount| mount.volume_name()).map(str::to_owned));
        let grants = |list: &Option<Located<crate::service::Grants>>| {
            let sources = list.iter().flat_map(|it| &it.0).filter_map(|it| it.source.clone());
            sources.map(|source| source.value).collect::<Vec<_>>()
        };
        configs.extend(grants(&service.configs));
        secrets.extend(grants(&service.secrets));
        let routes = service.x_routes.iter().flat_map(|it| &it.0);
        secrets.extend(routes.filter_map(|route| route.password_secret()).map(str::to_owned));
        if let Some(build) = &service.build {
            secrets.extend(grants(&build.secrets));
        }
    }

    let services =
        project.services.entries.values().chain(project.inactive_builds.entries.values());
    let grants = services.flat_map(|it| &it.build).flat_map(|it| &it.secrets).flat_map(|it| &it.0);
    for name in grants.filter_map(|grant| grant.source.as_ref()) {
        if let Some(secret) = project.secrets.get(name) {
            project.build_secrets.entries.insert(name.value.clone(), secret.clone());
        }
    }

    project.networks.entries.retain(|name, _| networks.contains(name));
    project.volumes.entries.retain(|name, _| volumes.contains(name));
    project.configs.entries.retain(|name, _| configs.contains(name));
    project.secrets.entries.retain(|name, _| secrets.contains(name));
}

/// Returns a "did you mean" hint, or a list of the available names.
pub(crate) fn did_you_mean<'a>(word: &str, names: impl Iterator<Item = &'a str>) -> String {
    /// Maximum number of names listed.
    const MAX_LISTED: usize = 20;
    let names: Vec<&str> = names.collect();
    match nearest(word, names.iter().copied()) {
        Some(name) => format!("did you mean `{name}`?"),
        None if names.is_empty() => String::new(),
        None => {
            let more = if names.len() > MAX_LISTED { ", ..." } else { "" };
            format!("available: {}{more}", names[..names.len().min(MAX_LISTED)].join(", "))
        }
    }
}
