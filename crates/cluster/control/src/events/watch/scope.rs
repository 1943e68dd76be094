//! The scope of a watch and the key range that covers it.

use std::collections::BTreeSet;

use smr_keyspace::{ASSIGNMENTS, HEALTH, OBJECTS, ROLLOUTS, STATUSES, STOPS, own_range, spanning};
use smr_model::{Kind, ObjectKey, ServiceKey};
use smr_state::KeyRange;
use smr_wire::{WatchQuery, Watched};

use crate::{Error, error::kind_parameter};

/// The resources that a watch reports.
#[derive(Debug, Clone)]
pub(crate) struct Scope {
    what: BTreeSet<Watched>,
    /// Whether each event names its resource type.
    pub(crate) is_tagged: bool,
    /// Whether definitions are left out.
    pub(crate) names_only: bool,
    kind: Option<Kind>,
    pub(crate) group: Option<String>,
}

impl Scope {
    pub(crate) fn parse(query: &WatchQuery) -> Result<Self, Error> {
        let (what, marked) = match query.what.as_deref() {
            None | Some("" | "all") => ([Watched::Objects, Watched::Replicas].into(), false),
            Some(words) => {
                let what =
                    words.split(',').map(parse_watched).collect::<Option<BTreeSet<Watched>>>();
                let what = what.ok_or_else(|| Error::Parameter {
                    name: "what",
                    value: words.to_owned(),
                    allowed:
                        "`all`, or a comma-separated list of `objects`, `replicas`, `nodes` and `rollouts`"
                            .to_owned(),
                })?;
                (what, !matches!(words, "objects" | "replicas"))
            }
        };
        let kind = kind_parameter(query.kind.as_deref())?;
        Ok(Self {
            what,
            is_tagged: marked,
            names_only: query.names,
            kind,
            group: query.group.clone(),
        })
    }

    pub(crate) fn includes(&self, what: Watched) -> bool {
        self.what.contains(&what)
    }

    pub(crate) fn range(&self) -> KeyRange {
        use Watched as W;
        match self.what.iter().collect::<Vec<_>>()[..] {
            [W::Objects] => OBJECTS.range(),
            [W::Rollouts] => ROLLOUTS.range(),
            // The other keys in this range rarely change.
            [W::Replicas] | [W::Replicas, W::Rollouts] => spanning(&[
                STATUSES.prefix(),
                ASSIGNMENTS.prefix(),
                HEALTH.prefix(),
                STOPS.prefix(),
                ROLLOUTS.prefix(),
            ]),
            _ => own_range(),
        }
    }

    /// Parses an object key, if it is in scope.
    pub(crate) fn object(&self, path: &str) -> Option<ObjectKey> {
        let key = OBJECTS.parse(path).filter(|_| self.includes(Watched::Objects))?;
        let admitted = self.kind.is_none_or(|kind| kind == key.kind) && self.has_group(&key.group);
        admitted.then_some(key)
    }

    /// Returns whether a key is a status or assignment in scope.
    pub(crate) fn has_replica(&self, path: &str) -> bool {
        let replica =
            ASSIGNMENTS.parse(path).or_else(|| STATUSES.parse(path).map(|(replica, _)| replica));
        self.includes(Watched::Replicas)
            && replica.is_some_and(|replica| self.has_group(&replica.group))
    }

    /// Returns the object of a rollout key, if it is in scope.
    pub(crate) fn rollout(&self, path: &str) -> Option<ObjectKey> {
        let ServiceKey { group, name } =
            ROLLOUTS.parse(path).filter(|_| self.includes(Watched::Rollouts))?;
        self.has_group(&group).then(|| ObjectKey::new(Kind::Containers, group, name))
    }

    fn has_group(&self, group: &str) -> bool {
        self.group.as_ref().is_none_or(|wanted| wanted == group)
    }
}

fn parse_watched(text: &str) -> Option<Watched> {
    Watched::ALL.into_iter().find(|what| what.as_str() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(what: Option<&str>) -> Result<Scope, Error> {
        Scope::parse(&WatchQuery { what: what.map(str::to_owned), ..WatchQuery::default() })
    }

    #[test]
    fn the_watch_scope_is_selected_by_name() {
        use Watched as W;
        for (what, shown, marked) in [
            (None, &[W::Objects, W::Replicas][..], false),
            (Some("all"), &[W::Objects, W::Replicas], false),
            (Some("replicas"), &[W::Replicas], false),
            (Some("nodes"), &[W::Nodes], true),
            (Some("replicas,objects"), &[W::Objects, W::Replicas], true),
            (Some("rollouts,nodes,objects,replicas"), &W::ALL, true),
        ] {
            let scope = parse(what).unwrap();
            let found: Vec<W> = scope.what.iter().copied().collect();
            assert_eq!((&found[..], scope.is_tagged), (shown, marked), "{what:?}");
        }
        for wrong in ["node", "nodes,", "all,nodes", "nodes, rollouts", "Nodes"] {
            assert!(parse(Some(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_keys_of_everything_that_is_shown_are_watched() {
        let keys = [
            (Watched::Objects, "/smr/object/p/v1/containers/g/n"),
            (Watched::Replicas, "/smr/replica/g/n/1"),
            (Watched::Replicas, "/smr/status/containers/g/n/1/7"),
            (Watched::Replicas, "/smr/health/7"),
            (Watched::Rollouts, "/smr/rollout/g/n"),
            (Watched::Nodes, "/smr/node-settings/7"),
            (Watched::Nodes, "/smr/inventory/7"),
            (Watched::Nodes, "/smr/removed/7"),
            (Watched::Nodes, "/smr/object/p/v1/containers/g/n"),
        ];
        for some in 1..16 {
            let chosen =
                Watched::ALL.into_iter().enumerate().filter(|(at, _)| some & (1 << at) > 0);
            let words: Vec<&str> = chosen.map(|(_, what)| what.as_str()).collect();
            let scope = parse(Some(&words.join(","))).unwrap();
            for (what, key) in keys {
                let missed = scope.includes(what) && !scope.range().contains(key);
                assert!(!missed, "{words:?} {key}");
            }
        }
    }
}
