//! The words of a Compose project: services, replicas, steps and releases.
//!
//! The cluster stores objects such as `containers/shop/web`, with the states of simplecontainer. Those who
//! wrote a Compose file have never seen either, so `smrctl`, alerts and the dashboard translate here.

use crate::{Kind, ReplicaKey};

/// The states whose stored name says little, each with what users read instead.
pub const STATES: &[(&str, &str)] = &[
    ("created", "starting"),
    ("prepare", "starting"),
    ("depends_solved", "starting"),
    ("start", "starting"),
    ("readiness_ready", "starting"),
    ("transfering", "moving"),
    ("depends_checking", "waiting for its dependencies"),
    ("depends_failed", "still waiting for its dependencies"),
    ("readiness_check", "waiting for its health check"),
    ("readiness_failed", "failing its health check"),
    ("dead", "down"),
    ("backoff", "crashing"),
    ("daemon_failure", "unable to start"),
    ("clean", "stopping"),
    ("kill", "stopping"),
    ("delete", "stopping"),
];

/// Stands between a service and the number of its step, in the name of that step.
const STEP_INFIX: &str = "-pre-";

/// Describes the state of a replica or a problem: `crashing` for `backoff`.
pub fn state(name: &str) -> String {
    let known = STATES.iter().find(|(stored, _)| *stored == name);
    known.map_or_else(|| name.replace('_', " "), |(_, words)| (*words).to_owned())
}

/// Returns the name of a replica within its project: `web-1`.
pub fn replica(key: &ReplicaKey) -> String {
    format!("{}-{}", key.name, key.index)
}

/// Returns the name of the object that runs a service's step. They count from 1.
pub fn step_name(service: &str, number: usize) -> String {
    format!("{service}{STEP_INFIX}{number}")
}

/// Describes a step by the name of its object: `step of web`, `step of web (no. 2)`.
pub fn step(name: &str) -> String {
    match name.rsplit_once(STEP_INFIX) {
        Some((service, "1")) => format!("step of {service}"),
        Some((service, number)) => format!("step of {service} (no. {number})"),
        None => format!("step {name}"),
    }
}

/// Shortens the keys of a project's services and replicas in a message, to forms that commands accept too:
/// `containers/shop/shop-web-1` becomes `shop/web-1`.
pub fn shorten_keys(message: &str, group: &str) -> String {
    // As an argument, `secret/web` would mean a secret.
    if group.parse::<Kind>().is_ok() {
        return message.to_owned();
    }

    let prefix = format!("{}/{group}/", Kind::Containers);
    let mut parts = message.split(&prefix);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        // In a path or a URL, it is no key.
        if text.ends_with('/') {
            text += &prefix;
            text += rest;
            continue;
        }
        let end = rest.find(|it: char| !it.is_alphanumeric() && !"-_.".contains(it));
        let name = rest[..end.unwrap_or(rest.len())].trim_end_matches('.');
        let short = name.strip_prefix(group).and_then(|it| it.strip_prefix('-')).filter(|it| {
            it.rsplit_once('-').is_some_and(|(_, index)| index.parse::<u32>().is_ok())
        });
        text += &format!("{group}/{}{}", short.unwrap_or(name), &rest[name.len()..]);
    }
    text
}

/// Replaces the steps that a message quotes, such as `` `shop/web-pre-1` ``, with their descriptions.
/// Those within a command keep their names.
pub fn describe_steps<'a>(
    message: &str,
    group: &str,
    steps: impl IntoIterator<Item = &'a String>,
) -> String {
    steps.into_iter().fold(message.to_owned(), |text, name| {
        let words = format!("the {}", step(name));
        text.replace(&format!("`{group}/{name}`"), &words).replace(&format!("`{name}`"), &words)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplicaState;

    #[test]
    fn every_translated_state_exists() {
        for (stored, _) in STATES {
            let parsed: ReplicaState = serde_json::from_value((*stored).into()).unwrap();
            assert_eq!(parsed.as_str(), *stored);
        }
        assert_eq!([state("backoff"), state("node_down")], ["crashing", "node down"]);
    }

    #[test]
    fn keys_lose_their_kind_and_replicas_their_second_project() {
        let short = |text| shorten_keys(text, "shop");
        assert_eq!(
            short("`containers/shop/shop-web-1` needs containers/shop/db."),
            "`shop/web-1` needs shop/db."
        );
        assert_eq!(short("containers/shop/shop-api"), "shop/shop-api", "a service of that name");
        for kept in ["containers/blog/web", "secret/shop/web", "/var/lib/containers/shop/web"] {
            assert_eq!(short(kept), kept);
        }
        assert_eq!(shorten_keys("containers/secret/web", "secret"), "containers/secret/web");
    }

    #[test]
    fn steps_are_described_except_in_commands() {
        let steps = [step_name("web", 1), step_name("web", 2)];
        assert_eq!(
            describe_steps(
                "waiting for `shop/web-pre-2`; `smrctl stop shop/web-pre-2` cancels it",
                "shop",
                &steps
            ),
            "waiting for the step of web (no. 2); `smrctl stop shop/web-pre-2` cancels it"
        );
        assert_eq!(step(&steps[0]), "step of web");
    }
}
