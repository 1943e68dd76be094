//! The fields whose removal is a loss: what a visitor, a backup or a schedule would miss.
//!
//! No pattern here has `..`, so a new field does not compile until it is compared, or listed with `_` as
//! no loss. Messages name only what a viewer can read in a definition, and so no variable's value.

use std::{collections::BTreeMap, net::IpAddr, slice};

use smr_model::{
    Definition, Protocol, Spec, best_route, is_same_path, published_ports,
    spec::{
        Backup, BackupCheck, ContainersSpec, DataSpec, Job, Keep, Port, PortMode, Route, RouteTls,
        Standby, Volume,
    },
};
use smr_wire::ChangeSubject;

/// A loss of some object.
pub(super) struct Lost {
    pub(super) subject: ChangeSubject,
    pub(super) name: String,
    /// The words after "loses".
    pub(super) what: String,
}

/// The routes and ports of all services of an apply. One that moves to another service is not lost.
pub(super) struct Entrances<'a> {
    routes: Vec<&'a Route>,
    ports: Vec<&'a Port>,
    /// These count only for a service that is removed.
    mounts: Vec<&'a Volume>,
}

impl<'a> Entrances<'a> {
    pub(super) fn new(definitions: &[&'a Definition]) -> Self {
        let mut all = Self { routes: Vec::new(), ports: Vec::new(), mounts: Vec::new() };
        for &definition in definitions {
            if let Spec::Containers(spec, _) = &definition.spec {
                all.routes.extend(&spec.routes);
                all.ports.extend(&spec.ports);
                all.mounts.extend(&spec.volumes);
            }
        }
        all
    }
}

/// Returns what an object loses if `new` replaces `old`.
pub(super) fn lost(old: &Definition, new: &Definition, after: &Entrances<'_>) -> Vec<Lost> {
    let mut found = Comparison { after, lost: Vec::new() };

    match &old.spec {
        Spec::Containers(old, old_init) => {
            let Spec::Containers(new, new_init) = &new.spec else { return Vec::new() };
            found.containers(old, new);
            match (old_init, new_init) {
                (Some(old), Some(new)) => found.containers(old, new),
                (Some(_), None) => {
                    found.add(ChangeSubject::Setting, "initContainer", "its init container");
                }
                (None, _) => {}
            }
        }
        Spec::Secret(old) | Spec::Configuration(old) => {
            if let Spec::Secret(new) | Spec::Configuration(new) = &new.spec {
                found.values(&entries(old), &entries(new));
            }
        }
        // Files come and go with every release. The others matter through the services that use them,
        // and another name or driver for a volume with data is refused.
        Spec::Resource(_)
        | Spec::Network(_)
        | Spec::Volume(_)
        | Spec::Custom(_)
        | Spec::Gitops(_)
        | Spec::Certkey(_)
        | Spec::Httpauth(_)
        | Spec::Backuptarget(_) => {}
    }
    found.lost
}

/// Returns the routes, ports, guards and mounts that end with a service which is removed.
pub(super) fn lost_by_removal(old: &Definition, after: &Entrances<'_>) -> Vec<Lost> {
    let mut found = Comparison { after, lost: Vec::new() };
    if let Spec::Containers(old, _) = &old.spec {
        found.entrances(&old.routes, &old.ports);
        for mount in &old.volumes {
            found.mount(mount, after.mounts.iter().copied());
        }
    }
    found.lost
}

struct Comparison<'a> {
    after: &'a Entrances<'a>,
    lost: Vec<Lost>,
}

impl Comparison<'_> {
    fn add(&mut self, subject: ChangeSubject, name: &str, what: impl Into<String>) {
        self.lost.push(Lost { subject, name: name.to_owned(), what: what.into() });
    }

    fn containers(&mut self, old: &ContainersSpec, new: &ContainersSpec) {
        let ContainersSpec {
            envs,
            ports,
            routes,
            volumes,
            volumes_from,
            configuration,
            secrets,
            schedule,
            jobs,
            backup,
            standby,
            auto_update,
            members,
            update,
            // Compared by its effect, because it has a default.
            replicas: _,
            // No loss: these say how the service runs, not what it offers or keeps.
            image: _,
            tag: _,
            registry_auth: _,
            pull_policy: _,
            entrypoint: _,
            args: _,
            working_dir: _,
            dependencies: _,
            readiness: _,
            liveness: _,
            networks: _,
            network_mode: _,
            aliases: _,
            endpoint: _,
            movable: _,
            configurations: _,
            resources: _,
            capabilities: _,
            user: _,
            group_add: _,
            privileged: _,
            spread: _,
            placement: _,
            reschedule: _,
            reschedule_grace: _,
            rollback: _,
            nodes: _,
            dns: _,
            dns_search: _,
            cpus: _,
            cpu_reservation: _,
            memory: _,
            memory_reservation: _,
            restart: _,
            complete_on_success: _,
            restart_attempts: _,
            restart_window: _,
            restart_delay: _,
            max_concurrent: _,
            keep_container: _,
            manual_start: _,
            remove_when_done: _,
            engine_name: _,
            stop_signal: _,
            stop_timeout: _,
            post_start: _,
            pre_stop: _,
            healthcheck: _,
            sysctls: _,
            ulimits: _,
            devices: _,
            read_only: _,
            tmpfs: _,
            init: _,
            extra_hosts: _,
            logging: _,
            labels: _,
            engine: _,
        } = old;

        if old.replica_count() > 0 && new.replica_count() == 0 {
            self.add(ChangeSubject::Replicas, "", "all its replicas");
        }
        self.entrances(routes, ports);
        self.values(&variables(envs), &variables(&new.envs));
        self.values(&pairs(configuration).collect(), &pairs(&new.configuration).collect());

        for path in secrets.iter().map(|it| it.path()) {
            if new.secrets.iter().all(|it| it.path() != path) {
                self.add(ChangeSubject::File, &path, format!("the secret at `{path}`"));
            }
        }
        for mount in volumes {
            self.mount(mount, &new.volumes);
        }
        for name in volumes_from.iter().map(|it| &it.name) {
            if new.volumes_from.iter().all(|it| it.name != *name) {
                self.add(ChangeSubject::Setting, "volumesFrom", format!("the volumes of `{name}`"));
            }
        }

        if schedule.is_some() && new.schedule.is_none() {
            self.add(ChangeSubject::Setting, "schedule", "its schedule");
        }
        for Job { name, command: _, entrypoint: _, place: _, schedule: _ } in jobs {
            if new.jobs.iter().all(|it| it.name != *name) {
                self.add(ChangeSubject::Job, name, format!("the job `{name}`"));
            }
        }

        let has_canary = new.update.as_ref().is_some_and(|it| it.canary.is_some());
        if update.as_ref().is_some_and(|it| it.canary.is_some()) && !has_canary {
            self.add(ChangeSubject::Setting, "update", "its canary");
        }
        if auto_update.is_some() && new.auto_update.is_none() {
            self.add(ChangeSubject::Setting, "autoUpdate", "its checks for newer images");
        }
        if members.is_some() && new.members.is_none() {
            self.add(ChangeSubject::Setting, "members", "the rule that its members stop in turn");
        }
        if old.primary_check().is_some() && new.primary_check().is_none() {
            self.add(ChangeSubject::Setting, "members.primary", "the way to its primary");
        }

        match (backup, &new.backup) {
            (Some(old), Some(new)) => self.backup(old, new),
            (Some(_), None) => self.add(ChangeSubject::Backup, "", "its backup"),
            (None, _) => {}
        }
        match (standby, &new.standby) {
            (Some(old), Some(new)) => self.standby(old, new),
            (Some(_), None) => self.add(ChangeSubject::Standby, "", "its standby"),
            (None, _) => {}
        }
    }

    fn values(&mut self, old: &BTreeMap<&str, &str>, new: &BTreeMap<&str, &str>) {
        for (name, value) in old {
            if !value.is_empty() && new.get(name).is_none_or(|it| it.is_empty()) {
                self.add(ChangeSubject::Variable, name, format!("the value of `{name}`"));
            }
        }
    }

    fn entrances(&mut self, routes: &[Route], ports: &[Port]) {
        for route in routes {
            self.route(route);
        }
        for port in ports.iter().filter(|port| !port.host.is_empty()) {
            self.port(port);
        }
    }

    fn route(&mut self, old: &Route) {
        let Route {
            host,
            path,
            allow,
            auth,
            forward_auth,
            certificate,
            redirect,
            target,
            // Compared by their effect, because they have defaults.
            tls: _,
            verify: _,
            // No loss: these say how a request is forwarded.
            port: _,
            strip_path: _,
            add_slash: _,
            timeout: _,
            max_body: _,
            protocol: _,
            ca_certificate: _,
            sticky: _,
            headers: _,
            compress: _,
            alerts: _,
        } = old;
        let key = old.key();

        // A wider route gets the requests of a removed one, and may lack its guards.
        let new = best_route(self.after.routes.iter().copied(), host, path);
        if new.is_none_or(|new| new.key() != key) {
            self.add(ChangeSubject::Route, &key, format!("the route `{key}`"));
        }
        let Some(new) = new else { return };

        let had_login = auth.is_some() || forward_auth.is_some();
        let has_https =
            |it: &Route| it.certificate.is_some() || it.effective_tls() != RouteTls::Off;
        let is_unverified = !new.target.is_empty() && !new.verifies_target();
        for (is_lost, what) in [
            (!allow.is_empty() && new.allow.is_empty(), "the `allow` list"),
            (had_login && new.auth.is_none() && new.forward_auth.is_none(), "the login"),
            (has_https(old) && !has_https(new), "the encryption"),
            (certificate.is_some() && new.certificate.is_none(), "the certificate"),
            (old.verifies_target() && is_unverified, "the verification of the target"),
        ] {
            if is_lost {
                self.add(ChangeSubject::Guard, &key, format!("{what} of `{key}`"));
            }
        }

        if new.key() == key && new.uses_replicas() && !(redirect.is_empty() && target.is_empty()) {
            let what = if redirect.is_empty() { "target" } else { "redirect" };
            self.add(ChangeSubject::Route, &key, format!("the {what} of `{key}`"));
        }
    }

    fn port(&mut self, old: &Port) {
        let Port {
            host,
            container,
            allow,
            mode,
            // No loss: these say how a connection is forwarded.
            affinity: _,
            proxy_protocol: _,
        } = old;

        let before = bindings(old);
        let mut successors = Vec::new();
        let mut missing = before.clone();
        for &new in &self.after.ports {
            let now = bindings(new);
            let is_kept = |(port, address): (&HostPort, &Option<IpAddr>)| {
                now.get(port).is_some_and(|it| it.is_none() || it == address)
            };
            // A port that the engine chooses has no number to compare.
            if (new.host == *host && new.container == *container) || before.iter().any(is_kept) {
                missing.retain(|port, address| !is_kept((port, &*address)));
                successors.push((new, now.values().any(Option::is_none)));
            }
        }

        if successors.is_empty() || !missing.is_empty() {
            self.add(ChangeSubject::Port, host, format!("the port `{host}`"));
        } else if *mode == Some(PortMode::Ingress)
            && successors.iter().all(|it| matches!(it.0.mode, None | Some(PortMode::Host)))
        {
            self.add(ChangeSubject::Port, host, format!("the port `{host}` on the other nodes"));
        }

        if successors.is_empty() {
            return;
        }
        if !allow.is_empty() && successors.iter().all(|it| it.0.allow.is_empty()) {
            self.add(ChangeSubject::Guard, host, format!("the `allow` list of the port `{host}`"));
        }
        if before.values().any(Option::is_some) && successors.iter().all(|it| it.1) {
            let what = format!("the address of the port `{host}`, which opens on all addresses");
            self.add(ChangeSubject::Guard, host, what);
        }
    }

    fn mount<'v>(&mut self, old: &Volume, new: impl IntoIterator<Item = &'v Volume>) {
        let Volume {
            kind,
            name,
            host_path,
            subdirectory,
            mount_point,
            read_only,
            // No loss: the container sees the same data without these.
            sub_path: _,
            selinux: _,
            no_copy: _,
            propagation: _,
            no_create: _,
            recursive: _,
            movable: _,
            external: _,
            exact_name: _,
            shared: _,
            seed: _,
            sync_seed: _,
            file_info: _,
            seed_key: _,
            default_owner: _,
            executable: _,
        } = old;
        if *read_only || !old.may_hold_data() {
            return;
        }

        let has_same_data = |it: &Volume| {
            (it.kind == *kind && it.name == *name && it.subdirectory == *subdirectory)
                && (it.host_path == *host_path || is_same_path(&it.host_path, host_path))
        };
        // At another path, the program does not find its data.
        let successor =
            |it: &&Volume| has_same_data(it) && is_same_path(&it.mount_point, mount_point);
        let what = match new.into_iter().filter(successor).map(|it| it.read_only).min() {
            Some(false) => return,
            Some(true) => "write access to",
            None => "the mount of",
        };
        let source = if host_path.is_empty() { name } else { host_path };
        let source = source.replace("(( .index ))", "N");
        self.add(
            ChangeSubject::Mount,
            mount_point,
            format!("{what} `{source}` at `{mount_point}`"),
        );
    }

    fn backup(&mut self, old: &Backup, new: &Backup) {
        let Backup {
            schedule,
            dump,
            before,
            exclude,
            check: BackupCheck { schedule: check, command, start: _ },
            // Compared by its effect, because it has a default.
            keep: _,
            // No loss: the same data is saved without these.
            to: _,
            time_zone: _,
            mode: _,
            max_pause: _,
            load: _,
            after: _,
        } = old;

        let counts = |it: &Backup| {
            let Keep { last, hourly, daily, weekly, monthly, yearly } = it.retention();
            let counts = [last, hourly, daily, weekly, monthly, yearly];
            // Without any number, every snapshot is kept.
            if counts == [0; 6] { [u32::MAX; 6] } else { counts }
        };
        let keeps_fewer = counts(old).into_iter().zip(counts(new)).any(|(old, new)| new < old);
        for (is_lost, what) in [
            (!schedule.is_empty() && new.schedule.is_empty(), "the schedule"),
            (!dump.is_empty() && new.dump.is_empty(), "the dump"),
            (!before.is_empty() && new.before.is_empty(), "the `before` command"),
            (new.exclude.iter().any(|it| !exclude.contains(it)), "the newly excluded files"),
            (keeps_fewer, "some snapshots"),
            (check != "off" && new.check.schedule == "off", "the check"),
            (!command.is_empty() && new.check.command.is_empty(), "the check's command"),
        ] {
            if is_lost {
                self.add(ChangeSubject::Backup, "", format!("{what} of its backup"));
            }
        }
    }

    fn standby(&mut self, old: &Standby, new: &Standby) {
        let Standby { failover_after, node: _, every: _, max_loss: _, together: _ } = old;
        if failover_after.is_some() && new.failover_after.is_none() {
            self.add(ChangeSubject::Standby, "", "the automatic failover to its standby");
        }
    }
}

type HostPort = (u16, Protocol);

/// Returns the fixed host ports of an entry, each with its address, or `None` for all addresses.
fn bindings(port: &Port) -> BTreeMap<HostPort, Option<IpAddr>> {
    let bindings = published_ports(slice::from_ref(port)).filter_map(|it| {
        let address = it.host_ip.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        Some(((it.host?, it.protocol), address.filter(|it| !it.is_unspecified())))
    });
    bindings.collect()
}

fn variables(envs: &[String]) -> BTreeMap<&str, &str> {
    envs.iter().filter_map(|entry| entry.split_once('=')).collect()
}

fn pairs(map: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    map.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

fn entries(spec: &DataSpec) -> BTreeMap<&str, &str> {
    let DataSpec { data, binary_data, large_data: _ } = spec;
    pairs(data).chain(pairs(binary_data)).collect()
}
