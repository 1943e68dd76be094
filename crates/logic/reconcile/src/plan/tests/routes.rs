//! Routes as readiness checks.

use smr_model::ReasonCode;

use super::*;

const EXPOSED: u16 = 8000;
const ON_LOOPBACK: u16 = 5173;

/// Returns a release with a route that has no port.
fn site(image: &str) -> Rendered {
    let route = smr_model::spec::Route { host: "a.test".to_owned(), ..Default::default() };
    let route_ports = [(route.key(), 80)].into();
    let exposure = Some(smr_model::Exposure { routes: vec![route], ports: Vec::new() });
    Rendered { route_ports, exposure, ..rendered(image) }
}

impl Story {
    fn release_first(&mut self, rendered: Rendered) {
        self.replica.wanted =
            Some(DesiredReplica { order: UpdateOrder::StartFirst, ..wanted(rendered) });
    }

    /// Runs for a minute with these ports open. Returns the container and the port that get the clients.
    fn listen_on(&mut self, open: &[u16]) -> (&str, u16) {
        for _ in 0..60 {
            self.advance(Duration::from_secs(1));
            while let Some(action) = self.plan().action {
                let mut outcome = self.good_outcome(&action);
                match &mut outcome {
                    Outcome::Connected(answers, on_loopback) => {
                        on_loopback.extend(answers.keys().filter(|port| **port == ON_LOOPBACK));
                        *answers =
                            answers.keys().map(|port| (*port, open.contains(port))).collect();
                    }
                    Outcome::Created(container) => {
                        container.details.ports.push(smr_model::PublishedPort {
                            container: EXPOSED,
                            protocol: "tcp".to_owned(),
                            ..Default::default()
                        })
                    }
                    _ => {}
                }
                self.record_outcome(&action, outcome);
            }
        }
        (self.replica.serving().unwrap(), self.replica.status.route_ports["a.test"])
    }
}

#[test]
fn a_successor_gets_no_clients_until_it_listens_and_fails_only_if_its_checks_have_passed() {
    for (readiness, state) in
        [(Vec::new(), ReplicaState::ReadinessCheck), (vec![probe()], ReplicaState::ReadinessFailed)]
    {
        let mut story = Story::new(site("a"));
        story.listen_on(&[80]);
        story.release_first(Rendered { readiness, ..site("b") });
        assert_eq!(story.listen_on(&[EXPOSED]), ("id1", 80));
        story.check(state);
        assert_eq!(story.listen_on(&[80]), ("id2", 80));
    }
}

#[test]
fn a_service_that_never_listened_is_ready_with_a_warning() {
    let mut story = Story::new(site("a"));
    story.listen_on(&[]);
    story.release_first(site("b"));
    assert_eq!(story.listen_on(&[]), ("id2", 80));
    assert!(
        story.replica.status.reason.as_ref().unwrap().message.starts_with("port 80 or 8000 of")
    );
    story.listen_on(&[80]);
    assert_eq!(story.replica.status.reason, None);
}

#[test]
fn the_exposed_port_is_used_only_while_the_default_refuses() {
    let mut story = Story::new(site("a"));
    assert_eq!(story.listen_on(&[EXPOSED]), ("id1", EXPOSED));
    story.replica.memory = PlannerState::default();
    let check = story.plan().action.unwrap();
    assert_eq!(story.replica.status.route_ports["a.test"], EXPOSED, "after a restart of smr");
    story.record_outcome(&check, Outcome::Connected([(EXPOSED, true)].into(), [].into()));
    story.release_first(site("b"));
    assert_eq!(story.listen_on(&[EXPOSED]), ("id2", EXPOSED));
    assert_eq!(story.listen_on(&[80, EXPOSED]), ("id2", 80));
}

#[test]
fn the_previous_container_serves_while_a_failed_release_leaves_its_node() {
    let mut story = Story::new(site("a"));
    story.listen_on(&[80]);
    story.release_first(site("b"));
    story.listen_on(&[]);
    story.replica.wanted = Some(story.replica.unchanged(Reason::new(ReasonCode::Transfering, "")));
    assert_eq!(story.listen_on(&[]), ("id1", 80));
}

#[test]
fn a_published_port_that_has_closed_is_reported_and_one_that_never_opened_is_not() {
    let published = |port: u16| smr_model::PortMapping {
        container: port.to_string(),
        host: port.to_string(),
        mode: None,
    };
    let mut story =
        Story::new(Rendered { ports: vec![published(3306), published(9)], ..site("a") });

    story.listen_on(&[80, 3306]);
    assert_eq!(story.replica.status.reason, None);

    story.listen_on(&[80]);
    let reason = story.replica.status.reason.clone().unwrap();
    assert!(reason.message.starts_with("the published port 3306 no longer"), "{reason:?}");

    story.listen_on(&[80, 3306]);
    assert_eq!(story.replica.status.reason, None);
}

#[test]
fn a_published_port_that_is_open_only_on_loopback_is_reported() {
    let number = ON_LOOPBACK.to_string();
    let port = smr_model::PortMapping { container: number.clone(), host: number, mode: None };
    let mut story = Story::new(Rendered { ports: vec![port], ..site("a") });

    story.listen_on(&[80]);
    let reason = story.replica.status.reason.clone().unwrap();
    assert!(reason.message.ends_with("instead of 127.0.0.1"), "{reason:?}");
}
