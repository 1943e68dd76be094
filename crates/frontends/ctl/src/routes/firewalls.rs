//! Tells `apply --wait` about host firewalls that close a port which its routes need.

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_wire::{ApiError, CertificateSource, ClosedRoutePort, Code, RoutePortCheck, RouteView};

use super::url;

/// Fails if no node admits the visitors of a route, and warns about single nodes that do not.
pub(super) async fn check(
    settings: &Settings,
    client: &Client,
    routes: &[RouteView],
) -> Result<(), Error> {
    if routes.is_empty() {
        return Ok(());
    }
    // The routes may well work, so a node that cannot tell fails nothing.
    let Ok(check) = client.check_route_ports(false).await else { return Ok(()) };

    for warning in judge(&check, routes)? {
        settings.printer.note(format_args!("warning: {warning}"));
    }
    Ok(())
}

fn judge(check: &RoutePortCheck, routes: &[RouteView]) -> Result<Vec<String>, ApiError> {
    let needs = |route: &RouteView, port: &ClosedRoutePort| match &route.certificate {
        Some(certificate) => port.is_tls || certificate.source == CertificateSource::Acme,
        None => !port.is_tls,
    };
    let needed = check.closed.iter().filter(|port| routes.iter().any(|route| needs(route, port)));
    let lines: Vec<String> = needed.map(|it| format!("on {}, {}", it.node, it.message)).collect();

    let is_shut_out = |route: &&RouteView| {
        let is_tls = route.certificate.is_some();
        let is_admitted = if is_tls { check.admits_https } else { check.admits_http };
        !is_admitted && check.closed.iter().any(|port| port.is_tls == is_tls)
    };
    let Some(route) = routes.iter().find(is_shut_out) else { return Ok(lines) };

    let message =
        format!("{} is deployed, but no visitor gets in:\n  {}", url(route), lines.join("\n  "));
    Err(ApiError::new(Code::Conflict, message).hint(
        "if visitors come through a tunnel on the host, give `http.listen` and `http.listen_tls` loopback addresses",
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn verdict(certificate: &Value, is_tls: bool, is_open_elsewhere: bool) -> Result<usize, ()> {
        let object = smr_model::ObjectKey::new(smr_model::Kind::Containers, "shop", "web");
        let route = json!({"host": "a.test", "object": object, "ready": 1, "replicas": 1, "certificate": certificate});
        let check = RoutePortCheck {
            admits_http: is_tls || is_open_elsewhere,
            admits_https: !is_tls || is_open_elsewhere,
            closed: vec![ClosedRoutePort { is_tls, ..ClosedRoutePort::default() }],
        };
        judge(&check, &[serde_json::from_value(route).unwrap()]).map(|it| it.len()).map_err(drop)
    }

    #[test]
    fn only_a_route_that_no_node_admits_fails() {
        let (plain, acme) = (Value::Null, json!({"source": "acme"}));

        assert_eq!(verdict(&plain, false, false), Err(()));
        assert_eq!(verdict(&acme, true, false), Err(()));
        assert_eq!(verdict(&acme, true, true), Ok(1));
        assert_eq!(verdict(&acme, false, false), Ok(1));
        assert_eq!(verdict(&plain, true, false), Ok(0));
        assert_eq!(verdict(&json!({"source": "internal"}), false, false), Ok(0));
    }
}
