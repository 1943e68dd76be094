//! Tests of alert histories with leader crashes and unresponsive receivers.

use proptest::prelude::*;

use super::*;

const TIMING: Timing = Timing {
    after: Duration::from_secs(10),
    waiting: Duration::from_secs(60),
    quiet: Duration::from_secs(60),
};

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + second).unwrap()
}

fn wrong(waits: bool) -> Condition {
    let urgency = if waits { Urgency::Waiting } else { Urgency::Failed };
    Condition { urgency, ..Condition::new("backoff", "exit code 1", "smrctl logs x", at(0)) }
}

fn evaluation(objects: &[&str]) -> Evaluation {
    let conditions =
        objects.iter().map(|object| (ProblemSubject::from(*object), wrong(false))).collect();
    Evaluation { conditions, ..Evaluation::default() }
}

struct Story {
    alert_state: AlertState,
    receivers: Vec<String>,
}

impl Story {
    fn new() -> Self {
        Self { alert_state: AlertState::default(), receivers: vec!["ops".to_owned()] }
    }

    fn look(&mut self, second: i64, objects: &[&str]) -> Option<i64> {
        let wake =
            self.alert_state.evaluate(&evaluation(objects), &self.receivers, &TIMING, at(second));
        wake.map(|wake| wake.as_second() - at(0).as_second())
    }

    /// Sends the pending notifications to `ops`. Returns the numbers of fired and resolved alerts.
    fn send(&mut self, second: i64) -> (usize, usize) {
        let news = self.alert_state.pending_for("ops");
        self.alert_state.mark_sending("ops", &news, at(second));
        self.alert_state.record_delivery("ops", &news, Delivery::Accepted, at(second));
        (news.fired.len(), news.resolved.len())
    }
}

#[test]
fn an_alert_is_sent_once_when_it_fires_and_once_when_it_resolves() {
    let mut it = Story::new();
    assert_eq!(it.look(0, &["a"]), Some(10));
    assert_eq!(it.send(0), (0, 0), "it may pass");
    it.look(10, &["a"]);
    assert_eq!(it.send(15), (1, 0));
    it.look(100, &["a"]);
    assert_eq!(it.send(100), (0, 0));
    assert_eq!(it.look(200, &[]), Some(260));
    assert_eq!(it.send(200), (0, 0), "it may come again");
    it.look(260, &[]);
    assert_eq!(it.send(265), (0, 1));
    assert_eq!(it.send(300), (0, 0));
    it.look(260 + 3600, &[]);
    assert_eq!(
        it.alert_state.unsaved_changes(),
        [(&ProblemSubject::from("a"), None)],
        "and forgotten"
    );
}

#[test]
fn an_alert_is_marked_as_recovering_while_its_cause_is_gone() {
    let mut it = Story::new();
    it.look(0, &["a"]);
    let mut stored_after = |second, objects: &[&str]| {
        it.alert_state.mark_saved();
        it.look(second, objects);
        it.alert_state.unsaved_changes()[0].1.map(|it| (it.recovering, it.ended.is_some()))
    };

    assert_eq!(stored_after(10, &["a"]), Some((false, false)));
    assert_eq!(stored_after(20, &[]), Some((true, false)));
    assert_eq!(stored_after(30, &["a"]), Some((false, false)));
    assert_eq!(stored_after(40, &[]), Some((true, false)));
    assert_eq!(stored_after(100, &[]), Some((false, true)));
}

#[test]
fn brief_conditions_never_fire_and_waiting_ones_get_more_time() {
    let mut it = Story::new();
    it.look(0, &["a"]);
    it.look(9, &[]);
    it.look(20, &["a"]);
    it.look(29, &[]);
    assert!(it.alert_state.unsaved_changes().is_empty());
    let waits = Evaluation {
        conditions: [(ProblemSubject::from("w"), wrong(true))].into(),
        ..Evaluation::default()
    };
    let mut follow = |second| it.alert_state.evaluate(&waits, &[], &TIMING, at(second));
    follow(40);
    assert_eq!(follow(99), Some(at(100)));
    follow(100);
    assert_eq!(it.alert_state.pending_for("ops").fired.len(), 1);
}

#[test]
fn a_flapping_alert_is_sent_less_and_less_often() {
    let mut it = Story::new();
    let mut messages = 0;
    // Alternate two minutes of failure and two minutes of health, for a day.
    for second in (0..24 * 3600).step_by(10) {
        let objects: &[&str] = if second % 240 < 120 { &["a"] } else { &[] };
        it.look(second, objects);
        let (begun, ended) = it.send(second);
        messages += begun + ended;
    }
    assert!((1..=5).contains(&messages), "{messages} messages");
}

#[test]
fn a_rejected_message_is_retried_and_only_fired_alerts_resolve() {
    let mut it = Story::new();
    it.look(0, &["a"]);
    it.look(10, &["a"]);
    let news = it.alert_state.pending_for("ops");
    it.alert_state.mark_sending("ops", &news, at(10));
    it.alert_state.record_delivery("ops", &news, Delivery::Refused, at(11));
    assert_eq!(it.alert_state.pending_for("ops").fired.len(), 1);
    it.look(20, &[]);
    it.look(80, &[]);
    assert_eq!(it.alert_state.pending_for("ops"), Notifications::default(), "nobody knows of it");
}

#[test]
fn a_problem_that_is_over_before_its_message_is_not_sent_unless_it_returns() {
    let mut it = Story::new();
    it.look(0, &["a", "b"]);
    it.look(10, &["a", "b"]);
    it.look(14, &[]);
    assert_eq!(it.send(15), (0, 0));
    it.look(20, &["b"]);
    assert_eq!(it.send(20), (1, 0));
    it.look(80, &["b"]);
    assert_eq!(it.send(85), (0, 0), "no end without a begin");
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// An object starts or stops failing.
    Turn(usize),
    Pass(i64),
    /// A message is sent: its reported outcome, and whether it arrived.
    Send(Delivery, bool),
    /// The leader crashes while sending; the flag is whether the message arrived.
    Die(bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0_usize..3).prop_map(Step::Turn),
        (1_i64..200).prop_map(Step::Pass),
        Just(Step::Send(Delivery::Accepted, true)),
        Just(Step::Send(Delivery::Refused, false)),
        any::<bool>().prop_map(|arrived| Step::Send(Delivery::Unknown, arrived)),
        any::<bool>().prop_map(Step::Die),
    ]
}

proptest! {
    /// In any history, the receiver ends up with the true state and gets no unjustified duplicates.
    #[test]
    fn no_notification_is_lost_or_repeated(steps in proptest::collection::vec(step(), 0..60)) {
        const OBJECTS: [&str; 3] = ["a", "b", "c"];
        let mut it = Story::new();
        let mut stored: BTreeMap<ProblemSubject, Alert> = BTreeMap::new();
        let mut is_wrong = [false; 3];
        // The receiver's view of each alert, and the number of duplicates it got.
        let mut believed: BTreeMap<ProblemSubject, bool> = BTreeMap::new();
        let (mut repeated, mut excused) = (0, 0);
        let mut now = 0;
        let last = [
            Step::Pass(200),
            Step::Send(Delivery::Accepted, true),
            Step::Pass(7200),
            Step::Send(Delivery::Accepted, true),
        ];
        for step in steps.into_iter().chain(last) {
            let mut arrives = None;
            match step {
                Step::Turn(index) => is_wrong[index] = !is_wrong[index],
                Step::Pass(seconds) => {
                    // Like the driver, evaluate at the requested wakeup time.
                    let end = now + seconds;
                    while now < end {
                        let objects: Vec<&str> =
                            (0..3).filter(|index| is_wrong[*index]).map(|index| OBJECTS[index]).collect();
                        now = it.look(now, &objects).unwrap_or(end).clamp(now + 1, end);
                        it.look(now, &objects);
                    }
                }
                Step::Send(became, arrived) => arrives = Some((Some(became), arrived)),
                Step::Die(arrived) => arrives = Some((None, arrived)),
            }
            let mut save = |alert_state: &mut AlertState| {
                for (object, alert) in alert_state.unsaved_changes() {
                    match alert {
                        Some(alert) => drop(stored.insert(object.clone(), alert.clone())),
                        None => drop(stored.remove(object)),
                    }
                }
                alert_state.mark_saved();
            };
            save(&mut it.alert_state);
            if let Some((became, arrived)) = arrives {
                let news = it.alert_state.pending_for("ops");
                it.alert_state.mark_sending("ops", &news, at(now));
                save(&mut it.alert_state);
                if arrived {
                    let begun = news.fired.iter().map(|alert| (&alert.object, true));
                    for (object, on) in begun.chain(news.resolved.iter().map(|it| (&it.object, false))) {
                        if believed.insert(object.clone(), on) == Some(on) {
                            repeated += 1;
                        }
                    }
                }
                match became {
                    Some(became) => {
                        it.alert_state.record_delivery("ops", &news, became, at(now));
                        save(&mut it.alert_state);
                    }
                    None => it.alert_state = AlertState::open(stored.values().cloned().collect()),
                }
                if became.is_none_or(|became| became == Delivery::Unknown) {
                    excused += news.fired.len() + news.resolved.len();
                }
            }
        }
        for (index, object) in OBJECTS.iter().enumerate() {
            let believes = believed.get(&ProblemSubject::from(*object)).copied().unwrap_or(false);
            prop_assert_eq!(believes, is_wrong[index], "{}", object);
        }
        prop_assert!(repeated <= excused, "{} repeated, {} excused", repeated, excused);
    }
}
