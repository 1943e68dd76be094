//! The setup steps for one host. Each step first checks whether it is already done, so an
//! interrupted setup can resume without a journal.

use std::{
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    sync::PoisonError,
};

use smr_cli_runtime::{
    error::Error,
    prepare::{Facts, Plan, Task},
    settings::Settings,
};
use smr_ctl::upgrade::Program;
use smr_model::NodeRole;
use smr_pki::Context;
use smr_wire::NodeView;

use super::{
    address,
    cluster::{self, Cluster, is_connected, member_addresses},
    look::{Host, look},
    program::{self, Programs, Source},
    remote::{Prepare, issue_context},
    request::{self, Request},
};
use crate::{
    record::{Machine, Machines, SSH_DRIVER},
    ssh::Connection,
};

/// The port of the control API that `smrmgr prepare` configures.
const API_PORT: u16 = 1443;

/// The cluster that the node will belong to.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    /// No cluster yet: the user runs `docker swarm init` or `docker swarm join` on the host later.
    Standalone,
    /// A new cluster, whose context becomes the active one if there is none.
    NewCluster,
    /// An existing cluster.
    Cluster(&'a Cluster),
    /// Only for `--plan`: the cluster that the machine with this name would start.
    PlannedCluster(&'a str),
}

impl<'a> Target<'a> {
    fn cluster(self) -> Option<&'a Cluster> {
        if let Self::Cluster(cluster) = self { Some(cluster) } else { None }
    }
}

/// The setup of one host, after login and inspection but before any change.
pub(super) struct Setup<'a> {
    settings: &'a Settings,
    request: &'a Request,
    target: Target<'a>,
    programs: &'a Programs,
    pub(super) connection: Connection,
    host: Host,
    source: Source,
    /// The existing cluster node that has the machine's name, if any.
    node: Option<NodeView>,
    /// Whether the SSH destination differs from the one in the local record.
    has_moved: bool,
}

impl<'a> Setup<'a> {
    /// Logs in, and runs the checks that are possible without changing the host.
    pub(super) fn begin(
        settings: &'a Settings,
        request: &'a Request,
        target: Target<'a>,
        programs: &'a Programs,
    ) -> Result<Self, Error> {
        let name = &request.machine.name;
        let node = target.cluster().map(|cluster| cluster.node(name)).transpose()?.flatten();
        let local = Machines::open(settings).load(name)?;
        let in_cluster = node.as_ref().and_then(Machine::from_node);
        let machine = request::merge(&request.machine, local.as_ref().or(in_cluster.as_ref()))?;
        let connection = Connection::open(settings, &machine)?
            .with_password_file(request.setup.sudo.sudo_password_file.as_deref());
        if let Some(local) = &local {
            request::check_same_host(connection.machine(), local)?;
        }
        let host = look(&connection)?;
        if node.is_some() && !host.has_node_data {
            return Err(request::name_taken(name));
        }
        let given = request.setup.program.as_deref();
        let source =
            programs.source(&host.arch, given, settings.includes_node, target.cluster())?;
        let has_moved = local.is_some_and(|local| local.destination != machine.destination);
        Ok(Self { settings, request, target, programs, connection, host, source, node, has_moved })
    }

    /// Returns what [`Setup::run`] would do.
    pub(super) fn describe(&self) -> Result<Vec<String>, Error> {
        let Self { host, request, .. } = self;
        let mut steps = Vec::new();
        steps.extend(match &self.source {
            Source::Node(node) => Some(format!("send the smr binary of the node `{node}`")),
            Source::Release { url, .. } => Some(format!("send the smr binary from {url}")),
            Source::Path(_) => {
                let program = self.programs.read(&self.source, &host.arch, None)?;
                let is_installed = program.is_some_and(|it| it.sha256 == host.installed);
                (!is_installed).then(|| "send the smr binary".to_owned())
            }
        });
        steps.extend((!host.is_root).then(|| "become root with sudo".to_owned()));
        steps.push("check the kernel, the clock and the disk".to_owned());
        steps.extend((!host.has_docker).then(|| "install Docker from packages".to_owned()));
        steps.extend(host.installed.is_empty().then(|| "install smr as a service".to_owned()));
        steps.extend(request.setup.fix.then(|| "open the node's ports in its firewall".to_owned()));
        let context = match self.target {
            Target::Cluster(cluster) => Some(cluster.context.name()),
            Target::PlannedCluster(name) => Some(name),
            Target::Standalone | Target::NewCluster => None,
        };
        match (context, &self.node) {
            (Some(_), Some(_)) => {
                steps.push("check that its node is the cluster's and is ready".to_owned())
            }
            (Some(context), None) => steps.extend([
                match request.setup.address {
                    Some(address) => format!("check that the members reach it at {address}"),
                    None => "find the address at which the members reach it".to_owned(),
                },
                format!(
                    "join the cluster of the context `{context}` as a {}",
                    request.role.as_str()
                ),
            ]),
            (None, _) => {
                let verb = if host.has_node_data { "keep its" } else { "start a new" };
                steps.push(format!(
                    "{verb} cluster, and save the context `{}`",
                    self.settings.context.as_ref().unwrap_or(&request.machine.name)
                ));
            }
        }
        let machine = self.connection.machine();
        let mut lines = vec![format!(
            "{}: {} on {}, at {}",
            machine.name, host.system, host.arch, machine.destination
        )];
        lines.extend(steps.iter().map(|step| format!("  {step}")));
        Ok(lines)
    }

    /// Sets the host up, and prints one line with the result.
    pub(super) fn run(&self) -> Result<Machine, Error> {
        let Self { connection, host, .. } = self;
        connection.become_root()?;
        let cluster = self.target.cluster();
        let program = self.programs.read(&self.source, &host.arch, cluster)?;
        let program = program.ok_or_else(|| program::no_program(&host.arch))?;
        let path = self.send_program(&program)?;

        let mut prepare = Prepare::new(connection, &path);
        let mut plan = self.plan();
        let leader = cluster.and_then(Cluster::leader_address);
        let facts = prepare.run(&Plan { leader, ..plan.clone() })?;

        // Save the record only after the host has confirmed that it has no node of another name or
        // cluster. Otherwise a later `machine rm` could uninstall an unrelated node.
        let machines = Machines::open(self.settings);
        let mut machine = connection.machine().clone();
        let has_started = self.node.as_ref().is_some_and(|node| !node.status.version.is_empty());
        if has_started && facts.node.is_none() {
            return Err(request::name_taken(&machine.name));
        }
        machine.context = cluster.map(|it| it.context.name().to_owned()).or(machine.context);
        machines.save(&machine)?;

        let ssh_addresses = self.ssh_addresses();
        if facts.node.is_none() {
            plan.other_addresses = ssh_addresses.clone();
        }
        let mut has_changed = false;
        let facts = match cluster {
            Some(cluster) => {
                cluster.revoke_leftover_tokens(&machine.name)?;
                let node = cluster.node(&machine.name)?;
                let facts = if facts.node.is_some() && node.as_ref().is_some_and(is_connected) {
                    reconfigure(cluster, &mut prepare, plan)?
                } else {
                    self.join(cluster, &mut prepare, plan, &facts, &ssh_addresses)?
                };
                has_changed = cluster.finish(self.settings, connection, &self.request.labels)?;
                facts
            }
            None => {
                // Prefer the address of the SSH destination, if one of the host's interfaces has
                // it.
                let typed = ssh_addresses.iter().find(|it| facts.addresses.contains(it)).copied();
                let is_kept = configured_address(&facts)
                    .is_some_and(|it| facts.addresses.contains(&it) || !self.has_moved);
                let address = plan.address.or(typed.filter(|_| !is_kept));
                prepare.run(&Plan { task: Task::Start, address, ..plan })?
            }
        };
        machine.address = configured_address(&facts).or(machine.address);
        machines.save(&machine)?;

        has_changed |= prepare.has_changed;
        match self.target {
            Target::Cluster(_) | Target::PlannedCluster(_) => {}
            Target::NewCluster => {
                let context = self.save_context(&machine, &facts, &ssh_addresses)?;
                machine.context = Some(context.name().to_owned());
                machines.save(&machine)?;
                Cluster::new(self.settings, context)?.finish(
                    self.settings,
                    connection,
                    &self.request.labels,
                )?;
                has_changed = true;
            }
            Target::Standalone => {
                // Check reachability only with the `ssh` driver. Other drivers do not reach the
                // control API at this address.
                let address = ssh_addresses.first().copied().or(machine.address);
                // An unreachable control API is only a warning, because `machine ssh` does not need
                // it.
                if let Some(address) = address.filter(|_| machine.driver == SSH_DRIVER)
                    && let Err(err) = cluster::connect(&self.credentials(address)?)
                {
                    connection
                        .note(&format!("warning: {err}; `smrctl machine env` needs that port"));
                }
            }
        }

        program::remove_copies(connection, host, &program);
        self.report(&machine, &facts, has_changed)?;
        Ok(machine)
    }

    /// Sends the binary to the host, and returns its path there.
    fn send_program(&self, program: &Program) -> Result<String, Error> {
        let Self { connection, host, .. } = self;
        let cluster = self.target.cluster();
        program::send(connection, host, program)?.or_else(|does_not_run| {
            // A binary from Nix or `cargo install` needs the libraries of the machine that built it.
            let is_own = self.source == program::Source::own();
            let of_node =
                is_own.then(|| self.programs.source(&host.arch, None, false, cluster).ok());
            let of_node = of_node
                .flatten()
                .and_then(|it| self.programs.read(&it, &host.arch, cluster).ok()?);
            program::send(connection, host, &of_node.ok_or(does_not_run)?)?
        })
    }

    /// Saves the context of a new cluster, and activates it unless another one is active.
    fn save_context(
        &self,
        machine: &Machine,
        facts: &Facts,
        ssh_addresses: &[IpAddr],
    ) -> Result<Context, Error> {
        let context = self.reachable_context(facts, ssh_addresses)?;
        let context = context.renamed(self.settings.context.as_ref().unwrap_or(&machine.name))?;
        self.settings.contexts.save(&context)?;

        if self.settings.contexts.current_name()?.is_some_and(|it| it != context.name()) {
            self.connection
                .note(&format!("saved the context; use it with `--context {}`", context.name()));
        } else {
            self.settings.contexts.switch(context.name())?;
            self.connection.note(&format!("the active context is now `{}`", context.name()));
        }
        Ok(context)
    }

    fn plan(&self) -> Plan {
        let Request { machine, role, labels, setup } = self.request;
        let is_standalone = matches!(self.target, Target::Standalone);
        Plan {
            name: machine.name.clone(),
            cluster: self.target.cluster().map(|cluster| cluster.id.clone()).unwrap_or_default(),
            worker: *role == NodeRole::Worker,
            labels: labels.clone(),
            user: self.host.user.clone(),
            // Membership of the group `docker` is equivalent to passwordless root. If the user's
            // `sudo` needs a password, grant it only with `--fix`.
            docker_group: !self.host.is_root && (setup.fix || !self.connection.has_sudo_password()),
            docker_context: is_standalone,
            fix: setup.fix,
            docker_repository: setup.docker_repository.clone(),
            address: setup.address,
            ..Plan::default()
        }
    }

    /// Resolves the host name that `ssh` connects to. The result may be empty for a host behind a
    /// jump host, whose name need not resolve on this computer.
    fn ssh_addresses(&self) -> Vec<IpAddr> {
        let resolved = (self.connection.host_name(), 0).to_socket_addrs().into_iter().flatten();
        let resolved: Vec<IpAddr> = resolved.map(|it| it.ip()).take(4).collect();
        address::candidates(&resolved, &[], &[])
    }

    fn join(
        &self,
        cluster: &Cluster,
        prepare: &mut Prepare<'_>,
        mut plan: Plan,
        facts: &Facts,
        ssh_addresses: &[IpAddr],
    ) -> Result<Facts, Error> {
        plan.task = Task::Start;
        plan.address = self.find_address(cluster, prepare, &plan, facts, ssh_addresses)?;
        // Create a token even if the host already has a node, because its join may have been
        // interrupted.
        let token = cluster.create_token(&plan.name, self.request.role)?;
        plan.token = Some(token.token.expose().to_owned());
        let result = prepare.run(&plan);
        let may_be_unused = result.is_err() || facts.node.is_some();
        if may_be_unused && cluster.revoke_token(&token.info.id).is_err() {
            self.connection
                .note("note: the join token could not be revoked; it expires within 15 minutes");
        }
        result
    }

    /// Chooses the node's address by having members probe the candidates. Falls back to a guess if
    /// probing is not possible, and returns `None` if there is no candidate.
    fn find_address(
        &self,
        cluster: &Cluster,
        prepare: &mut Prepare<'_>,
        plan: &Plan,
        facts: &Facts,
        ssh_addresses: &[IpAddr],
    ) -> Result<Option<IpAddr>, Error> {
        let configured = configured_address(facts);
        let mut candidates = address::candidates(
            ssh_addresses,
            &facts.addresses,
            &member_addresses(&cluster.nodes()?),
        );
        // A configured address is replaced only by `--address`, or by an address that answered the
        // probes.
        let guess = plan.address.or(configured).or(candidates.first().copied());
        if let Some(address) = configured {
            candidates.retain(|it| *it != address);
            candidates.truncate(15);
            candidates.insert(0, address);
        }
        let candidates = plan.address.map_or(candidates, |address| vec![address]);
        let nonce = smr_pki::random_code();
        let facts =
            prepare.run(&Plan { task: Task::Listen, nonce: nonce.clone(), ..plan.clone() })?;
        if !facts.is_listening || candidates.is_empty() {
            return Ok(guess);
        }
        let probes = cluster.probe(&self.connection, &candidates, &nonce)?;
        if probes.is_empty() {
            return Ok(guess);
        }
        let Some(address) = address::choose(&candidates, &probes) else {
            // Other members are dialed before they have an overlay, in order to get the cluster's state.
            if self.request.role != NodeRole::Worker || plan.address.is_some() {
                return Err(address::ports_closed(&plan.name, &probes, &facts.firewall_commands));
            }

            self.connection.note(
                "it accepts no connections, so the managers will reach it through the overlay",
            );
            // The address that SSH has used may be that of a router, which several workers share.
            let own = candidates.iter().find(|address| facts.addresses.contains(address));
            return Ok(own.copied().or(guess));
        };
        self.connection.note(&format!("the cluster reaches it at {address}"));
        if let Some(warning) = address::udp_warning(address, &probes) {
            self.connection.note(&warning);
        }
        Ok(Some(address))
    }

    /// Returns a context with the first address at which the node accepts this client.
    fn reachable_context(&self, facts: &Facts, ssh_addresses: &[IpAddr]) -> Result<Context, Error> {
        let configured =
            facts.node.as_ref().map(|node| node.addresses.as_slice()).unwrap_or_default();
        let addresses = address::candidates(ssh_addresses, configured, &[]);
        let mut lines = Vec::new();
        for address in addresses {
            let context = self.credentials(address)?;
            match cluster::connect(&context) {
                Ok(()) => return Ok(context),
                Err(err) => lines.push(err.to_string()),
            }
        }
        let message = format!(
            "the node `{}` is running, but this client cannot reach it",
            self.request.machine.name
        );
        Err(Error::Machine {
            message,
            lines,
            hint: Some(address::firewall_hint(&facts.firewall_commands)),
        })
    }

    /// Returns this client's credentials for the node at `address`. Issuing a certificate does not
    /// revoke earlier ones, so the stored certificate is reused unless the node rejects it.
    fn credentials(&self, address: IpAddr) -> Result<Context, Error> {
        use smr_client::Error::{Timeout, Unreachable};
        let (machines, name) = (Machines::open(self.settings), &self.request.machine.name);
        let api = SocketAddr::new(address, API_PORT);
        let stored = machines.credentials(name)?.map(|it| it.with_api(&api.to_string()));
        let is_good = |context: &Context| {
            matches!(
                cluster::connect(context),
                Ok(()) | Err(Error::Client(Unreachable { .. } | Timeout { .. }))
            )
        };
        let context = match stored.transpose()?.filter(is_good) {
            Some(context) => context,
            None => issue_context(&self.connection, api)?,
        };
        machines.save_credentials(name, &context)?;
        Ok(context)
    }

    fn report(&self, machine: &Machine, facts: &Facts, has_changed: bool) -> Result<(), Error> {
        let name = &machine.name;
        if facts.needs_reboot {
            self.connection.note(&format!(
                "note: a change needs a reboot: run `smrctl machine restart {name}`"
            ));
        }
        if !facts.firewall_commands.is_empty() {
            let intro = "note: the host's firewall closes ports of the node; `--fix` opens them, and so does this:";
            for line in address::with_commands(intro, &facts.firewall_commands).lines() {
                self.connection.note(line);
            }
        }
        if has_changed
            && matches!(self.target, Target::Standalone)
            && self.connection.has_sudo_password()
            && !self.request.setup.fix
        {
            self.connection.note(&format!(
                "note: `{}` needs sudo for `docker`, unless it is in the group `docker`; `--fix` adds it",
                self.host.user
            ));
        }
        let role = self.node.as_ref().and_then(|node| Some(node.member.as_ref()?.role));
        if self.request.role == NodeRole::Worker && role == Some(NodeRole::Voter) {
            self.connection.note(&format!(
                "note: a member keeps its role; `smrctl node demote {name}` changes it"
            ));
        }
        let address = machine.address.map(|address| format!(" at {address}")).unwrap_or_default();
        let unchanged = if has_changed { "" } else { "; nothing changed" };
        self.settings.printer.line(format_args!("{name} is ready{address}{unchanged}"))
    }
}

/// Applies the plan to a running member. A configuration change restarts the node, so members are
/// reconfigured one at a time. After a failure the rest are skipped, so that a bad setting cannot
/// break them too.
fn reconfigure(cluster: &Cluster, prepare: &mut Prepare<'_>, plan: Plan) -> Result<Facts, Error> {
    let mut has_failed = cluster.has_restart_failed.lock().unwrap_or_else(PoisonError::into_inner);
    if *has_failed {
        let message =
            format!("`{}` was not reconfigured, because another member failed", plan.name);
        return Err(Error::machine(message, ""));
    }
    *has_failed = true;
    let plan = Plan { task: Task::Start, ..plan };
    let facts = prepare.run(&plan)?;
    cluster.wait_until_ready(&plan.name)?;
    *has_failed = false;
    Ok(facts)
}

fn configured_address(facts: &Facts) -> Option<IpAddr> {
    facts.node.as_ref()?.addresses.iter().copied().find(|it| address::is_usable(*it))
}
