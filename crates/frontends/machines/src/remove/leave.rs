//! Removes nodes from their cluster for `machine rm`.

use std::time::Duration;

use smr_cli_runtime::{args::MachineRmArgs, error::Error, settings::Settings};
use smr_model::{Member, NodeRole};
use smr_wire::{CertificateInfo, NodePatch, RevokeRequest, VolumeView};

use crate::{
    drain::{drain, mark_drained, patch},
    host::{Group, Host, explain, poll, stop_nodes},
    node_api::{Api, is_node_of, other_credentials},
    quorum::Removal,
    record::Machine,
    ssh::{SHORT_TIMEOUT, printable, with_output},
};

/// The members that leave one cluster. In `ids`, members whose node does not answer come last, and
/// have no entry in `hosts`.
pub(super) struct Departure<'a>(Group<'a>);

/// Adds a machine whose node does not answer to the departure for its cluster. Searches the
/// clusters that this computer has credentials for, and returns whether one of them has the node.
pub(super) fn add_absent(
    settings: &Settings,
    departures: &mut Vec<Departure<'_>>,
    machine: &Machine,
) -> bool {
    let id_in = |api: &Api| {
        let nodes = api.nodes().ok()?;
        nodes.iter().find(|node| is_node_of(machine, node)).map(|node| node.status.id)
    };
    for Departure(group) in departures.iter_mut() {
        if let Some(id) = id_in(&group.api) {
            group.ids.push(id);
            return true;
        }
    }
    let found = other_credentials(settings, &machine.name).into_iter().find_map(|api| {
        let ids = vec![id_in(&api)?];
        Some(Departure(Group { survey: api.survey().ok()?, api, hosts: Vec::new(), ids }))
    });
    let is_found = found.is_some();
    departures.extend(found);
    is_found
}

impl<'a> Departure<'a> {
    pub(super) fn new(group: Group<'a>) -> Self {
        Self(group)
    }

    fn volumes(&self, ids: &[u64]) -> Result<Vec<VolumeView>, Error> {
        let is_stale = !self.0.survey.has_quorum;
        let list =
            self.0.api.call(async |client| client.with_stale_reads(is_stale).volumes().await)?;
        Ok(list.items.into_iter().filter(|volume| ids.contains(&volume.node_id)).collect())
    }

    /// Returns the host directories that replicas write to through bind mounts, one per line.
    pub(super) fn host_directories(&self, host: &Host) -> Result<String, Error> {
        let Some(at) = self.0.hosts.iter().position(|it| it.name() == host.name()) else {
            return Ok(String::new());
        };
        let volumes = self.volumes(&self.0.ids[at..=at])?.into_iter();
        Ok(volumes.filter(|it| it.origin == "bind").map(|it| it.source + "\n").collect())
    }

    /// Moves the data of replicas to the nodes that remain, if the removal itself is possible.
    pub(super) fn move_volumes(
        &self,
        settings: &Settings,
        args: &MachineRmArgs,
    ) -> Result<(), Error> {
        let Group { api, survey, ids, .. } = &self.0;
        if !matches!(survey.removal(ids), Removal::Leave(_)) {
            return Ok(());
        }
        // Mark all nodes first, so that no data moves to one that leaves too.
        mark_drained(api, ids, false, args.machines.timeout.0)?;
        for id in ids.iter().filter(|it| survey.up.contains(it)) {
            let moved = api.call(async |client| {
                smr_ctl::nodes::move_volumes(settings, &client, &id.to_string(), true).await
            });
            let hint = "`smrctl operation ls` has the reasons, and `smrctl machine start NAME` ends the drain";
            moved.map_err(|err| {
                explain(&err, "not all volumes were moved; nothing was removed".to_owned(), hint)
            })?;
        }
        Ok(())
    }

    /// Returns the volumes on a host whose data has moved to another.
    pub(super) fn old_copies(&self, host: &Host) -> Result<Vec<String>, Error> {
        let Some(at) = self.0.hosts.iter().position(|it| it.name() == host.name()) else {
            return Ok(Vec::new());
        };
        let copies = self.0.api.call(async |client| client.volumes().await)?.copies.into_iter();
        Ok(copies
            .filter(|it| it.node_id == self.0.ids[at] && it.state == "old")
            .flat_map(|it| it.sources)
            .collect())
    }

    /// Returns the hosts if removing them deletes the whole cluster, or else an empty slice.
    pub(super) fn ending_hosts(&self) -> &[&'a Host] {
        if self.0.survey.removal(&self.0.ids) == Removal::Everything { &self.0.hosts } else { &[] }
    }

    /// Refuses a removal that would harm the nodes that remain.
    pub(super) fn check(&self, args: &MachineRmArgs) -> Result<(), Error> {
        let Group { survey, ids, .. } = &self.0;
        let rest = survey.members().filter(|member| !ids.contains(&member.id));
        let rest = rest.map(|member| printable(&member.name)).collect::<Vec<_>>().join(", ");
        let is_vote_lost =
            ids.iter().any(|id| survey.status.voters.contains(id) && survey.up.contains(id));
        match survey.removal(ids) {
            Removal::Everything => Ok(()),
            // Even `--force` must not remove a running voter while other nodes keep running,
            // because they might never regain their quorum.
            Removal::NoQuorum
                if args.force && (!is_vote_lost || survey.up.iter().all(|id| ids.contains(id))) =>
            {
                Ok(())
            }
            Removal::NoQuorum => Err(Error::machine(
                format!("the cluster has no quorum, and also has {rest}; nothing was removed"),
                "start those machines, or remove them in the same command; `--force` skips the cluster if none of \
                 them runs",
            )),
            Removal::NoVoterLeft => Err(Error::machine(
                format!("none of {rest} runs and may vote; nothing was removed"),
                "start or promote one of them (`smrctl node promote NODE`), or remove them in the same command",
            )),
            Removal::Leave(_) if args.force || args.volumes => Ok(()),
            Removal::Leave(_) => {
                let line = |it: &VolumeView| {
                    format!(
                        "containers/{}/{}: `{}` on {}\n",
                        it.group, it.replica, it.source, it.node
                    )
                };
                let lines: String = self.volumes(ids)?.iter().map(line).collect();
                if lines.is_empty() {
                    return Ok(());
                }
                Err(with_output(
                    "replicas would lose their data; nothing was removed".to_owned(),
                    &lines,
                    "`--move-volumes` moves it to other nodes first, and `--force` leaves it on the host",
                ))
            }
        }
    }

    /// Stops the nodes and removes them from the cluster.
    pub(super) fn run(&self, settings: &Settings, args: &MachineRmArgs) -> Result<(), Error> {
        let Group { api, survey, hosts, ids } = &self.0;
        let timeout = args.machines.timeout.0;
        let Removal::Leave(remaining) = survey.removal(ids) else { return stop_nodes(hosts) };
        let other = self.connect_to(settings, remaining)?;
        match drain(settings, api, survey, ids, timeout) {
            Err(err) if !args.force => {
                let hint =
                    "`--force` removes anyway, and `smrctl machine start NAME` ends the drain";
                return Err(explain(
                    &err,
                    "the drain failed; nothing was removed".to_owned(),
                    hint,
                ));
            }
            _ => {}
        }
        // Remove the first host last: the requests may use its certificate, which is revoked when
        // its node is removed.
        for (at, id) in ids.iter().enumerate().rev() {
            take_vote(&other, *id, timeout.min(SHORT_TIMEOUT))?;
            stop_nodes(hosts.get(at..=at).unwrap_or_default())?;
            let removed =
                other.call(async |client| client.remove_node(&id.to_string(), true).await)?;
            let name = printable(&removed.node.status.name);
            settings.printer.note(format_args!("{name}: left the cluster"));
            // A running node writes this marker when it learns of its removal. This node is already
            // stopped, so write the marker for it.
            if let Some(host) = hosts.get(at) {
                let _ = host.as_root("mark the node as removed", "touch /var/lib/smr/removed");
            }
            let url = removed.node.member.map(|member| member.api).unwrap_or_default();
            self.repoint_contexts(settings, &url, hosts.get(at).copied(), remaining)?;
            if let Some(kept) = &removed.kept {
                revoke(settings, &other, kept);
            }
        }
        Ok(())
    }

    /// Connects to a remaining member, preferably with the user's context. Removing a node revokes
    /// its local administrator certificates, except the one that makes the request. The user's
    /// context may hold such a certificate, and would otherwise stop working.
    fn connect_to(&self, settings: &Settings, member: &Member) -> Result<Api, Error> {
        let Group { api, hosts, .. } = &self.0;
        let tunnel = hosts.first().and_then(|host| host.forward(&member.api).ok());
        let tunnel = tunnel.map(|port| format!("localhost:{port}"));
        let current = settings.context().ok().filter(|context| api.has_authorities_of(context));
        for credentials in current.map(Api).iter().chain([api]) {
            let own = credentials.0.api_url().to_owned();
            for address in tunnel.iter().chain([&member.api, &own]) {
                let Ok(api) = credentials.at(address) else { continue };
                // Listing tokens tests for the administrator role.
                if api.status().is_ok_and(|status| !self.0.ids.contains(&status.node))
                    && api.call(async |client| client.tokens().await).is_ok()
                {
                    return Ok(api);
                }
            }
        }
        let message = format!(
            "cannot reach `{}` as an administrator; nothing was removed",
            printable(&member.name)
        );
        Err(Error::machine(
            message,
            "allow forwarding in sshd, or open its port 1443 to this computer",
        ))
    }

    /// Points the contexts that use a removed node at the remaining member `to`.
    fn repoint_contexts(
        &self,
        settings: &Settings,
        url: &str,
        host: Option<&Host>,
        to: &Member,
    ) -> Result<(), Error> {
        for name in settings.contexts.list()? {
            let Ok(context) = settings.contexts.get(&name) else { continue };
            let is_there = context.api_url() == url
                || host.is_some_and(|host| host.connection.host_name() == context.host());
            if is_there && self.0.api.has_authorities_of(&context) {
                let context = context.with_api(&to.api)?;
                settings.contexts.save(&context)?;
                settings.printer.note(format_args!(
                    "note: the context `{name}` now uses {}",
                    context.api_url()
                ));
            }
        }
        Ok(())
    }

    /// Removes the contexts of a cluster that no longer exists, so that `machine add` does not try
    /// to join it. `hosts` are the hosts that were reached and no longer have a node.
    pub(super) fn remove_contexts(&self, settings: &Settings, hosts: &[Host]) -> Result<(), Error> {
        let Group { api, survey, ids, .. } = &self.0;
        let is_gone =
            |it: &Member| ids.contains(&it.id) && hosts.iter().any(|host| host.name() == it.name);
        if !survey.members().all(is_gone) {
            return Ok(());
        }
        // Compare addresses as well as CAs: a cluster that was restored from a backup of this one
        // has the same CA, and its contexts must be kept.
        let is_here = |url: &str, name: &str| {
            survey.members().any(|member| member.api == url)
                || hosts.iter().any(|host| host.connection.host_name() == name)
        };
        for name in settings.contexts.list()? {
            let context = settings.contexts.get(&name);
            if context
                .is_ok_and(|it| api.has_authorities_of(&it) && is_here(it.api_url(), it.host()))
            {
                settings.contexts.remove(&name)?;
                settings.printer.note(format_args!(
                    "note: removed the context `{name}`, whose cluster is gone"
                ));
            }
        }
        Ok(())
    }
}

/// Demotes a member to a worker while it is still running, and waits until it is no longer a voter.
fn take_vote(api: &Api, id: u64, timeout: Duration) -> Result<(), Error> {
    patch(api, id, &NodePatch { role: Some(NodeRole::Worker), ..NodePatch::default() }, timeout)?;
    poll(timeout, &mut || {
        Ok(api.confirmed_status().and_then(|status| {
            if status.voters.contains(&id) {
                let hint = "see `smrctl cluster status`, then run the command again";
                return Err(Error::machine(
                    format!("no other node took over the vote of node {id}"),
                    hint,
                ));
            }
            Ok(())
        }))
    })
}

/// Revokes `kept`, a certificate from the removed machine that the cluster did not revoke because
/// it authenticated the removal. If the user's context uses it, the context gets a new certificate
/// first.
fn revoke(settings: &Settings, api: &Api, kept: &CertificateInfo) {
    let certificate =
        |context: &smr_pki::Context| context.credentials().ok().map(|it| it.certificate_pem());
    let is_users = settings.context().is_ok_and(|it| certificate(&it) == certificate(&api.0));
    let revoked = api.call(async |client| {
        if is_users {
            smr_ctl::nodes::own_certificate::replace(settings, &client, kept).await;
            return Ok(());
        }
        let request = RevokeRequest { reason: "its machine was removed".to_owned() };
        client.revoke(&kept.serial, &request).await.map(drop)
    });
    if let Err(err) = revoked {
        let serial = printable(&kept.serial);
        settings.printer.note(format_args!(
            "warning: the machine's certificate may still be valid ({err}); run `smrctl cert revoke {serial}`"
        ));
    }
}
