//! Tests of the message text.

use std::collections::BTreeMap;

use super::*;

pub(crate) fn alert(index: usize) -> Alert {
    let time = |text: &str| text.parse().unwrap();
    Alert {
        warning: false,
        services: Vec::new(),
        replicas: Vec::new(),
        object: format!("containers/shop/shop-web-{index}").into(),
        node: "node-1".to_owned(),
        state: "backoff".to_owned(),
        reason: "exit code 137,\n six times in a row".to_owned(),
        help: format!("smrctl logs containers/shop/shop-web-{index}"),
        since: time("2026-12-21T21:04:11Z"),
        recovering: false,
        ended: None,
        removed: false,
        changed_at: time("2026-12-21T21:04:21Z"),
        times: 1,
        last_notifications: BTreeMap::new(),
    }
}

#[test]
fn a_message_has_subject_reason_start_time_and_remedy() {
    let news = Notifications { fired: vec![alert(7)], resolved: Vec::new() };
    let message = Message::new(&news, "node-2");
    assert_eq!(message.title, "shop/web-7: crashing");
    let expected = "\
shop/web-7 on node-1: crashing since 2026-12-21 21:04 UTC
  exit code 137, six times in a row
  smrctl logs containers/shop/shop-web-7
-- smr, sent by node-2";
    assert_eq!(message.text, expected);
    assert_eq!(message.data["begun"][0]["help"], "smrctl logs containers/shop/shop-web-7");
    let ended = Some("2026-12-21T21:30:00Z".parse().unwrap());
    let news = Notifications { fired: Vec::new(), resolved: vec![Alert { ended, ..alert(7) }] };
    let message = Message::new(&news, "node-2");
    assert_eq!(message.title, "shop/web-7: resolved");
    assert!(
        message
            .text
            .contains("state was crashing from 2026-12-21 21:04 UTC to 2026-12-21 21:30 UTC")
    );
    assert!(!message.is_firing);
}

#[test]
fn many_alerts_are_one_message_that_stays_readable() {
    let news = Notifications { fired: (0..1000).map(alert).collect(), resolved: Vec::new() };
    let message = Message::new(&news, "node-2");
    assert_eq!(message.title, "1000 alerts");
    assert!(message.text.contains("and 990 more"));
    assert!(message.text.lines().count() < 40);
    assert_eq!(message.data["begun"].as_array().map(Vec::len), Some(100));
    assert_eq!(message.data["count"]["begun"], 1000);
}

#[test]
fn truncation_respects_character_boundaries() {
    assert_eq!(truncate("short", 10), "short");
    assert_eq!(truncate("ääääääää", 10), "äää ...");
}
