//! Polls problems, alerts and routes, which cannot be watched.
//!
//! An empty list of problems means "healthy" only while it is current. So each list has an entry in
//! [`List::Link`], which is absent until the list is loaded and has a `problem` while loading fails.

use std::time::Duration;

use serde_json::{Value, json};
use smr_wire::{Alert, ApiError, Code, Standing};

use crate::{
    relay::{Relay, State},
    table::List,
    upstream::{POLL_INTERVAL, get_or_stale},
};

/// How long a request may take before its list counts as outdated.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Keeps the lists current. Never returns.
pub(crate) async fn follow(relay: &Relay) {
    tokio::join!(poll(relay, List::Alerts), poll(relay, List::Routes), poll(relay, List::Problems));
}

/// Marks the lists as not loaded, so that the next page does not rely on them before they are
/// polled again.
pub(crate) fn expire(state: &mut State) {
    for list in [List::Alerts, List::Routes, List::Problems] {
        state.table.remove(List::Link, list.name());
    }
}

async fn poll(relay: &Relay, list: List) {
    loop {
        let response = tokio::time::timeout(TIMEOUT, get_or_stale(relay, list.name())).await;
        let response = response.unwrap_or_else(|_| {
            let message = format!("the node did not respond within {} s", TIMEOUT.as_secs());
            Err(ApiError::new(Code::Timeout, message))
        });
        relay.update(|state| record(state, list, response));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Stores a response. After an error, the last known items stay.
fn record(state: &mut State, list: List, response: Result<(Value, Option<ApiError>), ApiError>) {
    let status = match response {
        Ok((mut body, problem)) => {
            let mut decoded = Vec::new();
            let items = body.get_mut("items").and_then(Value::as_array_mut);
            let alerts = items.filter(|_| list != List::Routes).into_iter().flatten();
            for alert in alerts.filter_map(Value::as_object_mut) {
                let name = alert.get("object").and_then(Value::as_str).unwrap_or_default();
                let subject = crate::subject::describe(&name.into());
                alert.insert("subject".to_owned(), subject);
                if let Ok(own) = serde_json::from_value::<Alert>(alert.clone().into()) {
                    alert.insert("standing".to_owned(), json!(Standing::of_problem(&own)));
                    decoded.push(own);
                }

                // A problem has the time of its request here, and would count as changed by every poll.
                if list == List::Problems {
                    alert.remove("noted");
                }
            }

            if list == List::Problems {
                state.summarizer.problems = decoded;
            }
            state.replace(list, &body, |item| {
                let text = |field: &str| item[field].as_str();
                match list {
                    List::Routes => Some([text("host")?, text("path").unwrap_or("")].concat()),
                    _ => text("object").map(str::to_owned),
                }
            });
            json!({"problem": problem, "receivers": body["receivers"], "notes": body["notes"], "unnotified": body["unnotified"],
                "unreleasedVariables": body["unreleasedVariables"]})
        }
        Err(error) => json!({"problem": error}),
    };
    state.table.put(List::Link, list.name(), &status.to_string());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the entries of a list that a new page gets.
    fn entries(state: &State, list: List) -> Value {
        let lines = state.table.since(None).lines;
        let lines = lines.iter().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let own = lines.filter(|line| line[0] == list.name());
        own.map(|line| (line[1].as_str().unwrap().to_owned(), line[2].clone())).collect()
    }

    #[test]
    fn alerts_are_current_only_after_a_successful_poll() {
        let mut state = State::default();
        let body = |revision: u64| json!({"revision": revision, "items": [{"object": "node/a"}], "receivers": []});
        record(&mut state, List::Alerts, Ok((body(1), None)));
        assert_eq!(
            entries(&state, List::Link),
            json!({"alerts": {"problem": null, "receivers": [], "notes": null, "unnotified": null, "unreleasedVariables": null}})
        );
        let version = state.table.version();
        record(&mut state, List::Alerts, Ok((body(2), None)));
        assert_eq!(state.table.version(), version, "another revision alone is no change");

        let error = |code| ApiError::new(code, "why");
        for (response, code) in [
            (Err(error(Code::Internal)), "internal"),
            (Err(error(Code::NotFound)), "not_found"),
            (Ok((body(2), Some(error(Code::NoQuorum)))), "no_quorum"),
        ] {
            record(&mut state, List::Alerts, response);
            assert_eq!(entries(&state, List::Link)["alerts"]["problem"]["code"], code);
            assert!(entries(&state, List::Alerts)["node/a"].is_object(), "{code}");
        }
        expire(&mut state);
        assert_eq!(entries(&state, List::Link), json!({}));
    }

    #[test]
    fn each_path_of_a_host_is_a_route() {
        let mut state = State::default();
        let (root, api) = (json!({"host": "a.test"}), json!({"host": "a.test", "path": "/api"}));
        record(&mut state, List::Routes, Ok((json!({"items": [root, api]}), None)));
        assert_eq!(entries(&state, List::Routes), json!({"a.test": root, "a.test/api": api}));
    }
}
