//! Tests of outcomes and of the targets of rollbacks.

use super::*;

/// Parses a history such as `c f+ s`: one word per generation, with the first letter of its outcome
/// (`?` if there is none), and `+` if it scales its predecessor.
fn history(text: &str) -> Vec<Generation> {
    let mut replicas = 1;
    let generation = |(word, number): (&str, u64)| {
        let continues = word.ends_with('+');
        replicas += u32::from(continues);
        let outcome = match &word[..1] {
            "c" => Some(ReleaseOutcome::Completed),
            "f" => Some(ReleaseOutcome::Failed),
            "s" => Some(ReleaseOutcome::Superseded),
            "r" => Some(ReleaseOutcome::RolledBack),
            _ => None,
        };
        Generation { number, outcome, never_started: false, continues, replicas }
    };
    text.split(' ').zip(1..).map(generation).collect()
}

#[test]
fn a_rollback_returns_to_a_release_and_an_undo_to_a_generation() {
    for (text, undo, good, scaled) in [
        ("c", None, None, false),
        ("c c", Some(1), Some(1), false),
        ("c f c", Some(1), Some(1), false),
        ("c c c+", Some(2), Some(1), true),
        ("c c+ c", Some(2), Some(2), false),
        ("c s f+", Some(1), Some(1), true),
        ("c s f+ c", Some(1), Some(1), false),
        ("c c f+ c", Some(2), Some(2), false),
        ("c s s", Some(2), Some(1), false),
        ("s s s", Some(2), Some(2), false),
        ("c c r+ c", Some(3), Some(1), false),
        ("? ? c", Some(2), Some(2), false),
        ("f f", None, None, false),
    ] {
        let history = history(text);
        let found = (previous(&history), last_good(&history, |_| false), is_scaled(&history));
        assert_eq!(found, (undo, good, scaled), "{text}");
    }
}

#[test]
fn a_second_rollback_goes_further_back() {
    // Generation 4 is a copy of 2.
    assert_eq!(last_good(&history("c c r c"), |generation| generation == 2), Some(1));
}

#[test]
fn a_generation_that_has_been_ready_stays_completed() {
    for (state, last_ready, expected) in [
        (ReleaseState::Failed, 2, ReleaseOutcome::Completed),
        (ReleaseState::Failed, 1, ReleaseOutcome::Failed),
        (ReleaseState::Monitoring, 1, ReleaseOutcome::Completed),
        (ReleaseState::Paused, 1, ReleaseOutcome::Superseded),
    ] {
        let status = state.into();
        let verdict =
            GenerationStatus { generation: 2, status, last_ready, ..GenerationStatus::default() };
        assert_eq!(outcome(&verdict), expected, "{state:?}");
    }
}
