//! Decides which object serves a route that several define.
//!
//! A renamed service has the route of its predecessor, which is removed only once the release is
//! ready. The route passes to the successor when that can serve it, and returns if it cannot.

use std::collections::BTreeMap;

use smr_model::{ServiceKey, spec::Route};

use crate::releases::Releases;

/// The objects that define each route, oldest first, by host and path.
pub(crate) struct RouteOwners<'a>(BTreeMap<String, Vec<(&'a Releases<'a>, &'a Route)>>);

impl<'a> RouteOwners<'a> {
    pub(crate) fn new(objects: &'a [Releases<'a>]) -> Self {
        let mut by_age: Vec<_> = objects.iter().collect();
        by_age.sort_by_key(|object| object.created);

        let mut owners = BTreeMap::<_, Vec<_>>::new();
        for object in by_age {
            for route in object.defined_routes() {
                owners.entry(route.key()).or_default().push((object, route));
            }
        }
        Self(owners)
    }

    /// Returns the newest object with a ready replica, or else the newest.
    pub(crate) fn owner(&self, route: &Route) -> Option<&'a ServiceKey> {
        let owners = self.0.get(&route.key())?;
        let serving = owners.iter().rfind(|(object, _)| object.has_ready_replicas());

        serving.or(owners.last()).map(|(object, _)| object.name)
    }

    /// A guard must not wait for a release, which may fail. So a predecessor gets those of its successor.
    pub(crate) fn apply_successor_guards(&self, object: &ServiceKey, route: &mut Route) {
        let newest = self.0.get(&route.key()).and_then(|owners| owners.last());

        if let Some((_, defined)) = newest.filter(|(successor, _)| successor.name != object) {
            route.update_guards(defined);
        }
    }
}
