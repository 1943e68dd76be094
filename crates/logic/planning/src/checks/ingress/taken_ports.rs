//! Refuses a port that would take the clients of another object by accident.
//!
//! A replica takes its port on whichever node it gets, so a second project with the usual `8080:80`
//! would receive the visitors of the first. That needs a file which says so: with a `mode`, or by
//! choosing its nodes.

use std::{collections::BTreeSet, net::IpAddr};

use smr_keyspace::STOPS;
use smr_model::{Definition, Protocol, ingress_ports, published_ports};

use crate::{
    ApplyRequest, Error, Planner, Replacement,
    checks::ingress::{
        Admission, containers,
        default_mode::{bindings, is_auto},
    },
};

type HostPort = (u16, Protocol);

fn served_ports(definition: &Definition) -> BTreeSet<HostPort> {
    let ports = containers(definition).into_iter().flat_map(|it| ingress_ports(&it.ports));
    ports.map(|it| (it.host, it.protocol)).collect()
}

/// Returns the position of a new `mode: auto` entry that has one of the `served` ports, and that port.
fn find_taken(
    written: &Definition,
    change: Replacement<'_>,
    served: &BTreeSet<HostPort>,
) -> Option<(usize, HostPort)> {
    let spec = containers(written).filter(|_| change.changes_published_ports())?;
    if spec.spread.is_some() || spec.placement.as_ref().is_some_and(|it| !it.constraints.is_empty())
    {
        return None;
    }
    let before = change.stored_containers().into_iter().flat_map(|it| published_ports(&it.ports));
    let before: BTreeSet<_> = before.filter_map(|it| Some((it.host?, it.protocol))).collect();
    spec.ports.iter().enumerate().filter(|(_, port)| is_auto(port)).find_map(|(index, port)| {
        bindings(port)
            .filter(|it| !it.host_ip.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
            .filter_map(|it| Some((index, (it.host?, it.protocol))))
            .find(|(_, port)| served.contains(port) && !before.contains(port))
    })
}

/// A renamed service may be applied before its predecessor is removed. A repository's Compose
/// project removes its predecessors in the same apply, so it needs no such allowance.
fn may_replace(wanted: &Definition, other: &Definition, apply: &ApplyRequest) -> bool {
    if apply.owner.is_some() && apply.compose.is_whole_project {
        return false;
    }
    other.meta.group == wanted.meta.group
        || (other.meta.owner.is_some() && other.meta.owner == wanted.meta.owner)
}

impl Planner<'_> {
    /// `request` has each definition as it was written, with `mode: auto`, beside its change.
    pub(crate) fn refuse_taken_ports(
        &self,
        admission: &Admission,
        request: &[(&Definition, Replacement<'_>)],
        apply: &ApplyRequest,
    ) -> Result<(), Error> {
        for key in &admission.port_owners {
            let Some(owner) = self.stored_object(key)?.map(|it| it.definition) else { continue };
            let next = request.iter().map(|(_, it)| it.wanted).find(|it| it.key() == *key);
            let after = next.unwrap_or(&owner);
            let stops = self.row(&STOPS.key((&key.group, &key.name)))?.unwrap_or_default();
            if containers(after)
                .is_none_or(|it| (1..=it.replica_count()).all(|index| stops.contains(index)))
            {
                continue;
            }
            let served = &served_ports(&owner) & &served_ports(after);
            for (written, change) in request {
                if let Some((index, (number, protocol))) = find_taken(written, *change, &served)
                    && (next.is_some() || !may_replace(change.wanted, &owner, apply))
                {
                    return Err(Error::invalid(
                        &written.key(),
                        format!("spec.ports[{index}]"),
                        format!(
                            "port `{number}/{}` is published on every node by `{}`, which would lose clients",
                            protocol.as_str(),
                            key.short()
                        ),
                        "choose another port, or stop that service; `mode: host` takes the port on this service's nodes",
                    ));
                }
            }
        }
        Ok(())
    }
}
