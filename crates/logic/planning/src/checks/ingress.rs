//! Admission of routes and published ports, whose rules span objects.
//!
//! The stored definitions are the only record of who owns a route, so removing or changing an
//! object releases its routes. Two concurrent requests could both find a route free, so every
//! transaction that claims a route compares and rewrites [`smr_keyspace::ROUTE_CLAIM`]. The request
//! whose compare fails repeats the check.

pub(crate) mod certificates;
pub(crate) mod default_mode;
pub(crate) mod shared_ports;
pub(crate) mod taken_ports;
pub(crate) mod terms;

use std::collections::{BTreeMap, BTreeSet};

use smr_ingress::Conflict;
use smr_keyspace::ROUTE_CLAIM;
use smr_model::{DEFAULT_PREFIX, Definition, Kind, ObjectKey, Spec, spec::ContainersSpec};
use smr_state::Revision;
use smr_wire::Warning;

use crate::{Error, Planner, TxnPart};

/// A requested definition and the stored one that it replaces.
#[derive(Clone, Copy)]
pub struct Replacement<'a> {
    /// What is to be stored.
    pub wanted: &'a Definition,
    /// What is stored, unless the object is new.
    pub stored: Option<&'a Definition>,
}

/// The result of admitting a request.
#[derive(Default)]
pub(crate) struct Admission {
    /// Revision of [`smr_keyspace::ROUTE_CLAIM`] before the objects were read.
    seen: Revision,
    /// The objects that claim routes, or the ports that routes need.
    claimants: BTreeSet<ObjectKey>,
    pub(crate) warnings: Vec<Warning>,
    /// The oldest object of each port that the request starts to share.
    port_owners: BTreeSet<ObjectKey>,
    /// Those of them that are not in the request.
    pub(crate) displaced: Vec<ObjectKey>,
}

impl Admission {
    /// Makes the objects with new ports claimants too. The caller chose those ports when the claim
    /// had the revision `seen`, and must choose again after any later claim.
    pub(crate) fn claim_ports(
        &mut self,
        request: &[Replacement<'_>],
        seen: Revision,
    ) -> Result<(), Error> {
        for key in
            request.iter().filter(|it| it.changes_published_ports()).map(|it| it.wanted.key())
        {
            if self.seen != seen {
                return Err(Error::Contended { key: key.to_string() });
            }
            self.claimants.insert(key);
        }
        Ok(())
    }

    /// Guards the claiming parts and moves them to the end, so that a request that spans several
    /// transactions releases a route before claiming it again.
    pub(crate) fn guard_and_order(&self, parts: &mut [TxnPart]) {
        self.guard(parts);
        parts.sort_by_key(|part| part.route_claim.is_some());
    }

    /// Makes each part that claims a route or port fail if another claim was stored since the
    /// check.
    pub(crate) fn guard(&self, parts: &mut [TxnPart]) {
        for part in parts {
            if part.events.iter().any(|event| self.claimants.contains(&event.object)) {
                part.route_claim = Some(self.seen);
            }
        }
    }
}

/// All definitions as they will be once the request is stored.
type Definitions<'a> = BTreeMap<ObjectKey, &'a Definition>;

/// Returns the spec of a `containers` object with the default prefix. Nodes run no other objects.
fn containers(definition: &Definition) -> Option<&ContainersSpec> {
    match &definition.spec {
        Spec::Containers(spec, _) if definition.prefix == DEFAULT_PREFIX => Some(spec),
        _ => None,
    }
}

/// Returns the way out for a Compose project whose route has an owner. The usual advice, to take the route
/// from its owner, would end production for the sake of staging, and interrupt a renamed service.
fn project_hint(conflict: &Conflict<'_>, omitted: &BTreeSet<&ObjectKey>) -> Option<&'static str> {
    let owner = conflict.owner?;
    if omitted.contains(&owner) {
        return Some(
            "that service is no longer in the project; with `--remove-orphans`, it serves the route until this \
             one is ready, and is then removed",
        );
    }
    (owner.group != conflict.key.group).then_some(
        "choose another host or path; a later Compose file adds to the routes of an earlier one, unless it \
         replaces them with `x-routes: !override`",
    )
}

impl<'a> Replacement<'a> {
    fn stored_containers(self) -> Option<&'a ContainersSpec> {
        self.stored.and_then(containers)
    }

    /// Returns whether the request adds or changes routes, or newly occupies a port that routes
    /// need.
    fn claims(self) -> bool {
        let Some(spec) = containers(self.wanted) else { return false };
        let stored = self.stored_containers();
        let has_new_routes =
            !spec.routes.is_empty() && stored.is_none_or(|it| it.routes != spec.routes);
        let has_new_port = spec.occupied_http_port().is_some()
            && stored.is_none_or(|it| it.occupied_http_port().is_none());
        has_new_routes || has_new_port
    }

    /// Returns whether it adds, removes or changes a published port.
    pub fn changes_published_ports(self) -> bool {
        containers(self.wanted).is_some_and(|spec| {
            spec.ports.iter().any(|port| !port.host.is_empty())
                && self.stored_containers().is_none_or(|it| it.ports != spec.ports)
        })
    }

    fn changes_certkey(self) -> bool {
        self.wanted.kind() == Kind::Certkey
            && self.stored.is_none_or(|it| it.spec != self.wanted.spec)
    }
}

impl Planner<'_> {
    /// Checks the routes and ports of a request against all other objects.
    pub(crate) fn admit_ingress(&self, request: &[Replacement<'_>]) -> Result<Admission, Error> {
        self.admit_ingress_without(request, &BTreeSet::new(), None)
    }

    /// The same for an apply that removes the objects that are `leaving`. Their routes are free.
    /// For a Compose project, `omitted` has all that have left its file.
    pub(crate) fn admit_ingress_without(
        &self,
        request: &[Replacement<'_>],
        leaving: &BTreeSet<ObjectKey>,
        omitted: Option<&BTreeSet<&ObjectKey>>,
    ) -> Result<Admission, Error> {
        let is_relevant = |it: &Replacement<'_>| {
            it.claims() || it.changes_published_ports() || it.changes_certkey()
        };
        if !request.iter().any(is_relevant) {
            return Ok(Admission::default());
        }
        let seen = self.revision_of(&ROUTE_CLAIM)?;
        let objects = self.stored_objects()?.objects;
        let stored =
            objects.iter().map(|it| &it.definition).filter(|it| !leaving.contains(&it.key()));
        let all = stored.chain(request.iter().map(|it| it.wanted));
        let all: Definitions<'_> = all.map(|it| (it.key(), it)).collect();
        let claimants = request.iter().filter(|it| it.claims());
        let claimants: BTreeSet<ObjectKey> = claimants.map(|it| it.wanted.key()).collect();
        if let Some(it) = smr_ingress::find_conflict(&claimants, &all) {
            let hint = omitted.and_then(|omitted| project_hint(&it, omitted)).unwrap_or(it.hint);
            return Err(Error::invalid(it.key, it.path, it.message, hint));
        }
        let mut warnings = certificates::check(request, &all, self)?;
        warnings.extend(self.terms_warning(request, objects.iter().map(|it| &it.definition))?);
        let unchecked = smr_ingress::guard_warnings(&claimants, &all);
        warnings.extend(unchecked.into_iter().map(|message| Warning { message }));
        let (shared, mut displaced): (Vec<_>, Vec<_>) =
            self.shared_port_warnings(request, &all)?.into_iter().unzip();
        warnings.extend(shared);
        let port_owners = displaced.iter().cloned().collect();
        displaced.retain(|key| request.iter().all(|it| it.wanted.key() != *key));
        Ok(Admission { seen, claimants, warnings, port_owners, displaced })
    }
}
