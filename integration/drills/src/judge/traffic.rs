//! The rules about requests, which only real containers can answer.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    sync::mpsc::Receiver,
    time::Duration,
};

use anyhow::{Context as _, Result};
use smr_integration::{enter_network, in_network};

use super::{Judge, Rule, Violation, require, service_key};
use crate::project::{Project, Service};

const INTERVAL: Duration = Duration::from_millis(100);
/// Longer than a node holds a request back while no replica is ready.
const TIMEOUT: Duration = Duration::from_secs(15);
/// `staff:s3cret`.
const PASSWORD: &str = "Authorization: Basic c3RhZmY6czNjcmV0\r\n";

impl Judge<'_> {
    /// Sends requests until the sender of `stop` is dropped or a rule is broken.
    pub(crate) fn watch_traffic(&self, stop: Receiver<()>) {
        let Some(namespace) = self.outside else { return };
        enter_network(namespace);
        self.repeat(&stop, INTERVAL, || {
            let (serving, protected) = {
                let knowledge = self.knowledge();
                (knowledge.serving.clone(), knowledge.protected.clone())
            };
            for project in &serving {
                for service in project.services.iter().filter(|it| it.application.is_served) {
                    self.check_served(project, service)?;
                }
            }
            for host in &protected {
                let is_open = self.get(80, host, "").is_ok_and(|(status, _)| status == 200);
                require(!is_open, Rule::OpenRoute, || format!("{host} answered"))?;
            }
            Ok(())
        });
    }

    fn check_served(&self, project: &Project, service: &Service) -> Result<(), Violation> {
        let (key, entry) =
            (service_key(&project.name, service.application.name), self.operator.entry());
        match self.get(project.port, "port", "") {
            Ok((200, answer)) => {
                self.check_answer(&key, &format!("port {}", project.port), &answer)
            }
            // The promise ended, or the node was no longer to be used, while the request was under way.
            _ if !self.served_names().contains(&key) || entry != self.operator.entry() => Ok(()),
            other => {
                let detail = format!("port {} of n{entry} gave {other:?}", project.port);
                Err(Violation::new(Rule::Downtime, detail))
            }
        }
    }

    /// Checks that a service's port and current route lead to it, and its former routes nowhere.
    pub(super) fn check_routes(
        &self,
        project: &Project,
        service: &Service,
    ) -> Result<(), Violation> {
        let Some(namespace) = self.outside.filter(|_| service.application.is_served) else {
            return Ok(());
        };
        let check = |port, host: &str, headers, status: u16| {
            let response = self.get(port, host, headers);
            let is_right = response.as_ref().is_ok_and(|(found, body)| {
                *found == status && (status != 200 || service.answers().contains_key(body))
            });
            require(is_right, Rule::WrongRoute, || {
                format!("{host}:{port} gave {response:?} instead of {status}")
            })
        };
        in_network(namespace, || {
            let current = service.release.route;
            check(80, &project.host_name(current), PASSWORD, 200)?;
            check(80, &project.host_name(current), "", 401)?;
            // The route of a failed release exists, without a backend.
            let is_gone = |route: &&u32| {
                **route < current || (**route > current && !service.has_failed_release)
            };
            for route in service.former_routes.iter().filter(is_gone) {
                check(80, &project.host_name(*route), PASSWORD, 404)?;
            }
            if project.way.has_rollouts() { check(project.port, "port", "", 200) } else { Ok(()) }
        })
    }

    /// Returns the status and body of a request to the operator's node.
    fn get(&self, port: u32, host: &str, headers: &str) -> Result<(u16, String), String> {
        let request = || -> Result<_> {
            let address =
                format!("{}:{port}", self.rig.address_of(self.operator.entry())).parse()?;
            let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream
                .write_all(format!("GET / HTTP/1.0\r\nHost: {host}\r\n{headers}\r\n").as_bytes())?;
            let mut response = String::new();
            stream.read_to_string(&mut response)?;
            let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
            let status = head.split(' ').nth(1).context("no status")?.parse()?;
            Ok((status, body.trim().chars().take(200).collect()))
        };
        request().map_err(|error| error.to_string())
    }
}
