//! `get routes`, `cert renew` and `cert root`. Also waits for certificates in `apply --wait`.

mod firewalls;

use std::{collections::BTreeSet, time::Duration};

use jiff::{Timestamp, tz::TimeZone};
use smr_cli_runtime::{
    args::{ObjectFormat, Output},
    error::Error,
    output::{CellColour, Table},
    settings::Settings,
};
use smr_client::Client;
use smr_model::{Kind, ObjectKey};
use smr_wire::{CertificateProblemCode, CertificateSource, Code, RouteCertificate, RouteView};

use super::{DONE, Outcome, names, with_progress_note};

/// Poll interval for certificates, which watches do not report.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long an auth server may take to listen. A first release is ready before it does.
const AUTH_SERVER_TIMEOUT: Duration = Duration::from_mins(1);

/// Runs `get routes`.
pub(crate) async fn list(settings: &Settings, format: Option<ObjectFormat>) -> Outcome {
    let client = settings.client()?;
    let mut list = client.routes().await?;
    list.items
        .retain(|it| settings.only_group.as_ref().is_none_or(|group| it.object.group == *group));
    let printer = settings.printer;
    match format {
        Some(ObjectFormat::Json) => printer.json(&list)?,
        Some(ObjectFormat::Yaml) => printer.yaml(&list)?,
        Some(ObjectFormat::Name) => {
            printer.lines(list.items.iter().map(|it| format!("{}{}", it.host, it.path)))?;
        }
        None => {
            let table = table(&list.items, Timestamp::now(), &TimeZone::system());
            let table = names::add_to(table, &client).await;
            printer.table(&table)?;
            for line in table
                .truncated("CERTIFICATE")
                .into_iter()
                .chain(list.items.iter().filter_map(problem))
            {
                printer.note(line);
            }
        }
    }
    settings.note_stale(&client, Some(list.revision));
    Ok(DONE)
}

/// Runs `cert renew`.
pub(crate) async fn renew(settings: &Settings, host: &str) -> Outcome {
    let renewal = settings.client()?.renew_route(host).await?;
    settings.printer.line(format_args!("renewal requested: {}", renewal.host))?;
    settings.printer.note("`smrctl get routes` shows the result");
    Ok(DONE)
}

/// Runs `cert root`.
pub(crate) async fn root(settings: &Settings, output: Output) -> Outcome {
    let root = settings.client()?.web_root().await?;
    match output {
        Output::Json => settings.printer.json(&root)?,
        Output::Yaml => settings.printer.yaml(&root)?,
        Output::Name | Output::Table | Output::Wide => settings.printer.text(&root.certificate)?,
    }
    Ok(DONE)
}

/// Waits until the routes of the `applied` objects have certificates, and prints their URLs.
pub(crate) async fn wait_and_print(
    settings: &Settings,
    client: &Client,
    applied: &[&ObjectKey],
    timeout: Duration,
) -> Result<(), Error> {
    if applied.iter().all(|key| key.kind != Kind::Containers) {
        return Ok(());
    }
    let deadline = tokio::time::Instant::now() + timeout;
    let auth_deadline = deadline.min(tokio::time::Instant::now() + AUTH_SERVER_TIMEOUT);

    let waiting = async {
        let mut has_checked_firewalls = false;
        loop {
            let missing = match client.routes().await {
                Ok(mut list) => {
                    list.items.retain(|route| applied.contains(&&route.object));
                    // Behind a closed port, the CA's refusal would come late and hide the cause.
                    if !std::mem::replace(&mut has_checked_firewalls, true) {
                        firewalls::check(settings, client, &list.items).await?;
                    }
                    let missing = missing(&list.items, Timestamp::now(), &TimeZone::system())?;
                    if !missing.is_empty() {
                        missing
                    } else if may_await_auth_server(&list.items)
                        && tokio::time::Instant::now() < auth_deadline
                    {
                        tokio::time::sleep(POLL_INTERVAL).await;
                        continue;
                    } else {
                        return Ok(list.items);
                    }
                }
                Err(err) if err.is_unreachable() || is_leaderless(&err) => vec![err.to_string()],
                Err(err) => return Err(err.into()),
            };

            if tokio::time::Instant::now() >= deadline {
                let what = "served over HTTPS".to_owned();
                return Err(Error::WaitTimeout { what, seconds: timeout.as_secs(), missing });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let routes = with_progress_note(settings, "waiting for the routes", waiting).await?;
    require_auth_servers(&routes)?;
    check_guards_and_targets(settings, client, &routes).await?;

    for route in &routes {
        let state =
            if route.maintenance.is_some() { " (in maintenance until `smrctl start`)" } else { "" };
        settings.printer.note(format_args!("{}: {}{state}", route.object.name, url(route)));
    }
    let mut certificates = routes.iter().filter_map(|route| route.certificate.as_ref());
    if certificates.any(|it| it.source == CertificateSource::Internal) {
        settings
            .printer
            .note("note: clients must trust the cluster's web CA; `smrctl cert root` prints it");
    }
    Ok(())
}

/// Fails if a route serves nobody, because its auth server is a login page or its target is not trusted.
async fn check_guards_and_targets(
    settings: &Settings,
    client: &Client,
    routes: &[RouteView],
) -> Result<(), Error> {
    let has_check = |route: &&RouteView| {
        !route.target.is_empty() || route.guards.iter().any(|it| it == "forwardAuth")
    };
    let hosts: BTreeSet<&str> =
        routes.iter().filter(has_check).map(|it| it.host.as_str()).collect();
    let checks =
        futures_util::future::join_all(hosts.iter().map(|it| client.check_guards(it))).await;

    for (host, check) in hosts.into_iter().zip(checks) {
        let check = check?;

        for route in routes.iter().filter(|route| route.host == host) {
            if let Some(cause) = check.refused_paths.get(&route.path) {
                let message = format!("{} serves nobody: {cause}", url(route));
                return Err(smr_wire::ApiError::new(Code::Conflict, message).into());
            }
            if check.open_paths.contains(&route.path) {
                settings.printer.note(format_args!(
                    "warning: the auth server of {} admits a request without credentials to that path; \
                     check its rules if the path is private",
                    url(route)
                ));
            }
        }
    }
    Ok(())
}

/// Returns whether a route lacks its auth server while one of these routes has yet to listen.
fn may_await_auth_server(routes: &[RouteView]) -> bool {
    let is_starting =
        |route: &RouteView| route.ready == 0 && route.replicas > 0 && route.maintenance.is_none();
    routes.iter().any(|route| route.problem.is_some()) && routes.iter().any(is_starting)
}

pub(crate) fn require_auth_servers(routes: &[RouteView]) -> Result<(), Error> {
    let Some(message) = routes.iter().find_map(problem) else { return Ok(()) };
    Err(smr_wire::ApiError::new(Code::Conflict, message)
        .hint("deploy or start the auth server, or correct the `url`")
        .into())
}

fn problem(route: &RouteView) -> Option<String> {
    Some(format!("{} answers 503: {}", url(route), route.problem.as_ref()?))
}

pub(crate) fn is_leaderless(err: &smr_client::Error) -> bool {
    matches!(err.code(), Some(Code::NoLeader | Code::NoQuorum))
}

/// Returns a line for each host whose certificate is still expected.
///
/// # Errors
/// [`Error::CertificatesFailed`] once all hosts without a certificate need the user to act.
fn missing(routes: &[RouteView], now: Timestamp, zone: &TimeZone) -> Result<Vec<String>, Error> {
    let (mut expected, mut failed) = (BTreeSet::new(), BTreeSet::new());
    for route in routes {
        let Some(certificate) = route.certificate.as_ref().filter(|it| it.not_after.is_none())
        else {
            continue;
        };
        let code = certificate.problem.as_ref().map(|problem| problem.code);
        let is_expected = matches!(code, None | Some(CertificateProblemCode::Unavailable));
        let line = format!("{}: {}", route.host, describe(certificate, now, zone).0);
        if is_expected { &mut expected } else { &mut failed }.insert(line);
    }
    if expected.is_empty() && !failed.is_empty() {
        return Err(Error::CertificatesFailed { failed: failed.into_iter().collect() });
    }
    Ok(expected.into_iter().chain(failed).collect())
}

pub(crate) fn url(route: &RouteView) -> String {
    let RouteView { host, path, .. } = route;
    let scheme = if route.certificate.is_some() { "https" } else { "http" };
    if host.contains(':') {
        format!("{scheme}://[{host}]{path}")
    } else {
        format!("{scheme}://{host}{path}")
    }
}

fn table(routes: &[RouteView], now: Timestamp, zone: &TimeZone) -> Table {
    let mut table =
        Table::new(["HOST", "PATH", "OBJECT", "READY", "PORT", "GUARDS", "CERTIFICATE"]);
    let list = |items: Vec<String>| {
        (if items.is_empty() { "-".to_owned() } else { items.join(",") }, CellColour::Plain)
    };
    for route in routes {
        let ready = if route.problem.is_some() {
            ("unavailable".to_owned(), CellColour::Bad)
        } else if route.maintenance.is_some() {
            ("maintenance".to_owned(), CellColour::Busy)
        } else if !route.redirect.is_empty() {
            ("redirect".to_owned(), CellColour::Plain)
        } else if !route.target.is_empty() {
            ("external".to_owned(), CellColour::Plain)
        } else {
            let colour = match route.ready {
                0 => CellColour::Bad,
                ready if ready < route.replicas => CellColour::Busy,
                _ => CellColour::Good,
            };
            (format!("{}/{}", route.ready, route.replicas), colour)
        };
        let path = if route.path.is_empty() { "/" } else { &route.path };
        table.row([
            (route.host.clone(), CellColour::Plain),
            (path.to_owned(), CellColour::Plain),
            (route.object.to_string(), CellColour::Plain),
            ready,
            list(route.ports.iter().map(u16::to_string).collect()),
            list(route.guards.clone()),
            match &route.certificate {
                Some(certificate) => describe(certificate, now, zone),
                None => ("none (plain HTTP)".to_owned(), CellColour::Plain),
            },
        ]);
    }
    table
}

/// Describes a certificate in one line, with times in `zone`.
fn describe(
    certificate: &RouteCertificate,
    now: Timestamp,
    zone: &TimeZone,
) -> (String, CellColour) {
    let format =
        |time: Timestamp, format| time.to_zoned_datetime(zone.clone()).strftime(format).to_string();
    let valid = certificate.not_after.map(|end| {
        let origin = match certificate.source {
            CertificateSource::Acme => "",
            CertificateSource::Internal => " (cluster CA)",
            CertificateSource::Certkey => " (certkey)",
        };
        format!("valid until {}{origin}", format(end, "%-d %B %Y"))
    });
    let problem = certificate.problem.as_ref().map(|problem| {
        let next = match problem.next_try {
            None => String::new(),
            Some(next) if next <= now => "; retrying".to_owned(),
            Some(next) if format(next, "%F") == format(now, "%F") => {
                format(next, "; next try %H:%M")
            }
            Some(next) => format(next, "; next try %-d %B %H:%M"),
        };
        format!("{}{next}", problem.message)
    });
    match (valid, problem) {
        (Some(valid), None) => (valid, CellColour::Good),
        (Some(valid), Some(problem)) => {
            (format!("{valid}; renewal failed: {problem}"), CellColour::Busy)
        }
        (None, Some(problem)) => (problem, CellColour::Bad),
        (None, None) => ("pending".to_owned(), CellColour::Busy),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn now() -> Timestamp {
        "2027-01-10T14:00:00Z".parse().unwrap()
    }

    fn route(host: &str, certificate: Value) -> RouteView {
        let object = ObjectKey::new(Kind::Containers, "shop", "web");
        let route = json!({"host": host, "object": object, "ready": 1, "replicas": 1, "certificate": certificate});
        serde_json::from_value(route).unwrap()
    }

    fn failing(code: &str, next_try: Value) -> Value {
        json!({"source": "acme", "problem": {"code": code, "message": "why", "nextTry": next_try}})
    }

    #[test]
    fn a_certificate_shows_its_expiry_or_its_problem_and_the_next_try() {
        let text = |certificate: Value| {
            describe(&serde_json::from_value(certificate).unwrap(), now(), &TimeZone::UTC).0
        };
        let valid = json!({"source": "acme", "notAfter": "2027-03-03T00:00:00Z"});
        assert_eq!(text(valid.clone()), "valid until 3 March 2027");
        assert_eq!(text(json!({"source": "acme"})), "pending");
        assert_eq!(text(failing("refused", json!("2027-01-10T14:05:00Z"))), "why; next try 14:05");
        assert_eq!(
            text(failing("new_code", json!("2027-01-11T14:05:00Z"))),
            "why; next try 11 January 14:05"
        );
        let mut renewing = failing("refused", json!(now()));
        renewing["notAfter"] = valid["notAfter"].clone();
        assert_eq!(text(renewing), "valid until 3 March 2027; renewal failed: why; retrying");
    }

    #[test]
    fn the_wait_fails_once_only_hosts_that_need_the_user_are_left() {
        let check = |routes: &[&RouteView]| {
            let routes: Vec<RouteView> = routes.iter().copied().cloned().collect();
            missing(&routes, now(), &TimeZone::UTC).map_err(|err| err.to_string())
        };
        let plain = route("plain.test", Value::Null);
        let busy = route("busy.test", failing("unavailable", Value::Null));
        let typo = route("typo.test", failing("no_address", Value::Null));
        assert_eq!(check(&[&plain]).unwrap(), [""; 0]);
        assert_eq!(check(&[&busy, &typo]).unwrap(), ["busy.test: why", "typo.test: why"]);
        assert_eq!(check(&[&plain, &typo, &typo]).unwrap_err(), "no certificate for 1 host");
        assert_eq!([url(&plain), url(&busy)], ["http://plain.test", "https://busy.test"]);
    }
}
