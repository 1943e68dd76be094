//! Property test: a replica converges after any sequence of events.

use proptest::prelude::*;
use smr_model::ReasonCode;

use super::*;

/// An external event that affects a replica.
#[derive(Debug, Clone)]
enum Shock {
    Missing(bool),
    Unrendered(bool),
    Depend(bool),
    Die(i64),
    Vanish,
    Want(Option<u8>),
    Restart(u8),
    EngineDown(bool),
    Pass(u16),
    Fail,
    Good,
    Crash(bool, bool),
    LoseFormer(bool),
}

fn shocks() -> impl Strategy<Value = Vec<Shock>> {
    let shock = prop_oneof![
        1 => (0..3i64).prop_map(Shock::Die),
        1 => Just(Shock::Vanish),
        1 => any::<bool>().prop_map(Shock::Missing),
        1 => any::<bool>().prop_map(Shock::Unrendered),
        1 => any::<bool>().prop_map(Shock::Depend),
        1 => proptest::option::of(0..3u8).prop_map(Shock::Want),
        1 => (0..3u8).prop_map(Shock::Restart),
        1 => any::<bool>().prop_map(Shock::EngineDown),
        1 => (0..400u16).prop_map(Shock::Pass),
        1 => Just(Shock::Fail),
        1 => any::<(bool, bool)>().prop_map(|(effect, stored)| Shock::Crash(effect, stored)),
        1 => any::<bool>().prop_map(Shock::LoseFormer),
        3 => Just(Shock::Good),
    ];
    proptest::collection::vec(shock, 0..40)
}

fn suffer(story: &mut Story, shock: &Shock) {
    match shock {
        Shock::Die(code)
            if story.replica.main.as_ref().is_some_and(ObservedContainer::is_running) =>
        {
            story.die(*code)
        }
        Shock::Die(_) => {}
        Shock::Missing(missing) => {
            if let Some(wanted) = &mut story.replica.wanted {
                wanted.missing =
                    missing.then(|| Reason::new(ReasonCode::MissingObject, "no network"));
            }
        }
        Shock::Unrendered(unrendered) => {
            if let Some(wanted) = &mut story.replica.wanted {
                wanted.target = match unrendered {
                    true => Err(Reason::new(ReasonCode::MissingObject, "no secret")),
                    false => self::wanted(rendered("0")).target,
                };
            }
        }
        Shock::Depend(waits) => {
            if let Some(wanted) = &mut story.replica.wanted {
                let timeout = Duration::from_secs(30);
                wanted.dependencies = match waits {
                    true => DependencyState::Waiting { message: "waits".into(), timeout },
                    false => DependencyState::Solved,
                };
            }
        }
        Shock::Vanish => {
            if story.replica.busy.is_none() {
                story.replica.main = None;
            }
        }
        Shock::Want(image) => {
            story.replica.wanted = image.map(|i| {
                let mut spec = rendered(&i.to_string());
                if i == 2 {
                    spec.init = Some(EngineSpec { image: "i".into(), ..Default::default() });
                    spec.readiness.push(probe());
                }
                // The last definition is stop-first.
                let order = match i {
                    0 | 1 => UpdateOrder::StartFirst,
                    _ => UpdateOrder::StopFirst,
                };
                DesiredReplica { order, ..wanted(spec) }
            });
        }
        Shock::Crash(effect, stored) => story.crash(*effect, *stored),
        Shock::LoseFormer(dies) if story.replica.busy.is_none() => {
            match &mut story.replica.previous {
                Some(previous) if *dies => previous.state = EngineState::Exited,
                previous => *previous = None,
            }
        }
        Shock::LoseFormer(_) => {}
        Shock::Restart(token) => {
            if let Some(wanted) = &mut story.replica.wanted {
                wanted.restart_token = token.to_string();
            }
        }
        Shock::EngineDown(down) => {
            story.replica.engine_down = down.then(|| "away".to_owned());
        }
        Shock::Pass(seconds) => story.advance(Duration::from_secs((*seconds).into())),
        Shock::Fail | Shock::Good => {
            let Some(action) = story.plan().action else { return };
            let problem = ActionError {
                kind: ActionErrorKind::Refused,
                code: ReasonCode::EngineFailed,
                message: "no".into(),
            };
            let outcome = match shock {
                Shock::Fail => Outcome::Failed(problem),
                _ => story.good_outcome(&action),
            };
            story.record_outcome(&action, outcome);
        }
    }
}

proptest! {
    /// Once the events stop, the replica reaches its desired state within a bounded number of
    /// steps, and planning again yields nothing.
    #[test]
    fn every_history_settles(shocks in shocks()) {
        let mut story = Story::new(rendered("0"));
        for shock in &shocks {
            suffer(&mut story, shock);
            if let Some(action) = story.plan().action {
                let outcome = story.good_outcome(&action);
                story.record_outcome(&action, outcome);
            } else {
                let again = story.plan();
                prop_assert!(again.action.is_none() && again.transitions.is_empty(), "{:?}", again.transitions);
            }
        }
        for quiet in [Shock::EngineDown(false), Shock::Missing(false), Shock::Depend(false)] {
            suffer(&mut story, &quiet);
        }
        if let Some(wanted) = story.replica.wanted.as_mut().filter(|w| w.target.is_err()) {
            wanted.target = self::wanted(rendered("0")).target;
        }
        story.replica.busy = None;
        for _ in 0..4 {
            let plan = story.run();
            if let Some(at) = plan.wake_at {
                story.now = at;
            }
        }
        let plan = story.run();
        prop_assert!(plan.transitions.is_empty());
        match &story.replica.wanted {
            None => prop_assert!(plan.is_removed && !story.replica.is_running()),
            Some(wanted) => {
                story.check(ReplicaState::Running);
                let hash = &wanted.target.as_ref().unwrap().main_hash;
                prop_assert_eq!(&story.replica.main.as_ref().unwrap().spec_hash, hash);
                prop_assert!(story.replica.status.ready && story.replica.previous.is_none());
                prop_assert_eq!(&story.replica.status.restart_token, &wanted.restart_token);
            }
        }
    }
}
