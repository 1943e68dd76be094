//! The ingress ports and routes of simulated objects.

use smr_model::spec::{ContainersSpec, Port, PortAffinity, PortMode, Route};

use super::Clients;

impl Clients {
    /// Gives most definitions an ingress port and a route, which [`with_own_ports`] completes.
    pub(crate) fn expose_at_random(&mut self, spec: &mut ContainersSpec) {
        if self.random.chance(700) {
            let affinity = self.random.chance(100).then_some(PortAffinity::Client);
            spec.ports.push(Port { mode: Some(PortMode::Ingress), affinity, ..Port::default() });
            spec.routes.push(Route::default());
        }
    }
}

/// Returns the definition with the host port and host name that belong to this object name, and the
/// container port on which its image listens.
pub(crate) fn with_own_ports(name: &str, spec: &ContainersSpec) -> ContainersSpec {
    let mut spec = spec.clone();
    let container = listening_port(&spec.image_reference()).to_string();
    for port in spec.ports.iter_mut().filter(|it| it.is_ingress()) {
        port.host = host_port(name).to_string();
        port.container.clone_from(&container);
    }
    for route in &mut spec.routes {
        route.host = format!("{name}.test");
        route.port.clone_from(&container);
    }
    spec
}

/// Returns an object's ingress port. Names are single letters.
pub(super) fn host_port(name: &str) -> u16 {
    9000 + name.bytes().map(u16::from).sum::<u16>()
}

/// Returns the port on which an image listens. It depends on the tag, so that many rollouts have
/// containers with different ports.
pub(super) fn listening_port(image: &str) -> u16 {
    80 + image.bytes().last().map_or(0, |digit| u16::from(digit % 2))
}
