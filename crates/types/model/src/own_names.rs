//! The extension fields and labels that smr reads, and the places where it reads them.
//!
//! Compose ignores every `x-` key, and Docker takes any label, so `x-route` for `x-routes` would take a
//! site offline without a word. A name that is close to one of these, or stands in the wrong place, is
//! therefore refused. All other names belong to other tools.

use NamePlace::{File, Network, Node, Service, TopLevel, Volume};

use crate::{spelling::is_meant_as_guard, suggest::nearest};

/// Where a name can stand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NamePlace {
    /// The top level of a Compose file.
    TopLevel,
    /// A service or container.
    Service,
    /// A network.
    Network,
    /// A volume.
    Volume,
    /// A config or secret.
    File,
    /// A node.
    Node,
}

/// A name with its places. One that ends in a dot is followed by fields.
type OwnName = (&'static str, &'static [NamePlace]);

const EXTENSION: &str = "x-";
const LABEL: &str = "io.smr.";

/// The names that users write. `x-ports` and `x-pre_deploy` are read too, but are those of uncloud.
const OWN_NAMES: &[OwnName] = &[
    ("x-auto-update", &[Service]),
    ("x-backup", &[Service, TopLevel]),
    ("x-canary", &[Service]),
    ("x-jobs", &[Service]),
    ("x-members", &[Service]),
    ("x-routes", &[Service]),
    ("x-schedule", &[Service]),
    ("x-smr", &[Service, Network, File]),
    ("x-standby", &[Service, TopLevel]),
    ("io.smr.backup.", &[Service]),
    ("io.smr.backup-targets", &[Node]),
    ("io.smr.constraint.", &[Service]),
    ("io.smr.docker-socket", &[Service]),
    ("io.smr.edge", &[Node]),
    ("io.smr.jobs.", &[Service]),
    ("io.smr.members.", &[Service]),
    ("io.smr.movable", &[Service]),
    ("io.smr.routes", &[Service]),
    ("io.smr.schedule.", &[Service]),
    ("io.smr.secrets.on-change", &[Service]),
    ("io.smr.shared-volumes", &[Service]),
    ("io.smr.standby.", &[Service]),
];

impl NamePlace {
    fn describe(self) -> &'static str {
        match self {
            TopLevel => "at the top level",
            Service => "directly in a service",
            Network => "in a network",
            Volume => "in a volume",
            File => "in a config or secret",
            Node => "on a node",
        }
    }
}

fn describe(places: &[NamePlace]) -> String {
    places.iter().map(|place| place.describe()).collect::<Vec<_>>().join(", or ")
}

/// Returns whether a key is one of smr's extension fields.
pub fn is_own_extension(key: &str) -> bool {
    key.starts_with(EXTENSION) && OWN_NAMES.iter().any(|(name, _)| *name == key)
}

/// Returns the correction for an `x-` key that is not read where it stands, if it seems meant for smr.
pub fn unread_extension(key: &str) -> Option<String> {
    let word = key.strip_prefix(EXTENSION)?;
    let word = word.strip_prefix("smr-").unwrap_or(word);
    let (name, places) = resembled(EXTENSION, word)?;

    let places = describe(places);
    Some(if name == key {
        format!("it belongs {places}")
    } else {
        format!("write `{name}`, {places}")
    })
}

/// Returns an error message if a label seems meant for smr, but has no effect in this place.
pub fn unread_label(label: &str, place: NamePlace) -> Option<String> {
    misplaced_guard(label).or_else(|| {
        let mistake = label_mistake(label, place)?;
        Some(format!("{mistake}; {RENAME_LABEL}"))
    })
}

/// Returns an error message if a label looks like the guard of a route, which it cannot be.
fn misplaced_guard(label: &str) -> Option<String> {
    let rest = label.strip_prefix("io.smr.")?;
    let is_near = rest.starts_with("route")
        || matches!(
            &*rest.split('.').next()?.to_ascii_lowercase(),
            "allow" | "auth" | "forwardauth"
        );
    (is_near && is_meant_as_guard("Route", rest)).then(|| format!("the label `{label}` would protect nothing; put it into the route, as in `io.smr.routes={{host: HOST, allow: [RANGE]}}`"))
}

/// The way to keep a label that [`label_mistake`] refuses.
pub(crate) const RENAME_LABEL: &str = "if it is not meant for smr, give it a prefix of your own";

/// Says why a label is not read, if it is close to one of smr's.
pub(crate) fn label_mistake(label: &str, place: NamePlace) -> Option<String> {
    let is_label = |name: &str| {
        label == name.trim_end_matches('.') || (name.ends_with('.') && label.starts_with(name))
    };
    if let Some((_, places)) =
        OWN_NAMES.iter().find(|(it, _)| it.starts_with(LABEL) && is_label(it))
    {
        return (!places.contains(&place))
            .then(|| format!("the label `{label}` is read only {}", describe(places)));
    }

    let (prefix, rest) = label.split_at(label.match_indices('.').nth(1)?.0 + 1);
    if !has_same_letters(prefix, LABEL) {
        return None;
    }
    let (name, _) = resembled(LABEL, rest).or_else(|| resembled(LABEL, rest.split('.').next()?))?;
    let fields = if name.ends_with('.') { "*" } else { "" };
    Some(format!("the label `{label}` is not read, but resembles `{name}{fields}`"))
}

/// Returns the name with this prefix whose rest is closest to `word`, if one is close enough.
fn resembled(prefix: &str, word: &str) -> Option<OwnName> {
    /// One other letter makes another word of a name that is this short, as in `x-smb`.
    const SHORT: usize = 3;

    let candidates: Vec<(String, OwnName)> = (OWN_NAMES.iter())
        .filter_map(|own| Some((letters(own.0.strip_prefix(prefix)?), *own)))
        .filter(|(rest, _)| rest.len() > SHORT || has_same_letters(rest, word))
        .collect();

    let closest = nearest(&letters(word), candidates.iter().map(|(rest, _)| rest.as_str()))?;
    candidates.iter().find(|(rest, _)| rest == closest).map(|(_, own)| *own)
}

/// Returns a name without case and separators.
fn letters(name: &str) -> String {
    name.replace(['-', '_', '.'], "").to_ascii_lowercase()
}

fn has_same_letters(one: &str, other: &str) -> bool {
    let sorted = |name: &str| {
        let mut bytes = letters(name).into_bytes();
        bytes.sort_unstable();
        bytes
    };
    sorted(one) == sorted(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_near_miss_of_an_extension_names_the_intended_one() {
        for (written, intended) in [
            ("x-route", "x-routes"),
            ("x-Routes", "x-routes"),
            ("x-smr-routes", "x-routes"),
            ("x-backups", "x-backup"),
            ("x-bakcup", "x-backup"),
            ("x-cannary", "x-canary"),
            ("x-stand-by", "x-standby"),
            ("x-job", "x-jobs"),
            ("x-shedule", "x-schedule"),
            ("x-srm", "x-smr"),
        ] {
            let correction = unread_extension(written).unwrap_or_default();
            assert!(correction.contains(&format!("`{intended}`")), "{written}: {correction}");
        }
    }

    #[test]
    fn the_extensions_of_other_tools_pass() {
        let words = "logging common ports casaos bake aws-vpc aws-role aws-policies podman develop \
                     healthcheck env restart backend base logs roles rules mounts volumes sources smb ssr \
                     smtp machines caddy context defaults deploy labels networks secrets shared standard";
        for word in words.split_whitespace() {
            assert_eq!(unread_extension(&format!("x-{word}")), None, "{word}");
        }
    }

    #[test]
    fn a_label_is_refused_only_if_it_is_close_to_one_that_is_read() {
        for (label, place, is_refused) in [
            (crate::ROUTES_LABEL, Service, false),
            (crate::MOVABLE_LABEL, Service, false),
            (crate::SOCKET_LABEL, Service, false),
            (crate::SWARM_SOCKET_LABEL, Service, false),
            (crate::annotations::FORCE_LABEL, Service, false),
            ("io.smr.schedule", Service, false),
            ("io.smr.backup.keep.daily", Service, false),
            ("io.smr.NODE", Service, false),
            ("io.smr.team", Service, false),
            ("com.example.routes", Service, false),
            ("x-routes", Volume, false),
            ("io.smr.route", Service, true),
            ("io.srm.routes", Service, true),
            ("io.smr.routes.host", Service, true),
            ("io.smr.moveable", Service, true),
            ("io.smr.docker.socket", Service, true),
            ("io.smr.backups.to", Service, true),
            ("io.smr.job.clean.cron", Service, true),
            ("io.smr.edge", Service, true),
            ("io.smr.backup.to", Volume, true),
        ] {
            assert_eq!(unread_label(label, place).is_some(), is_refused, "{label}");
        }
    }
}
