//! The limits per certificate and in total, and the reserve for administrators.

use smr_listener::Quota;
use smr_pki::Role;
use smr_server::ServerConfig;
use smr_wire::{Code, ErrorBody, routes};

use crate::support::{Lab, client, lab_with};

const SMALL: Quota = Quota { per_client: 1, total: 2, reserve: 1 };

/// Opens a stream on a new connection.
async fn follow(lab: &Lab, client: reqwest::Client) -> reqwest::Response {
    client.get(lab.url(&format!("{}?follow=true", routes::EVENTS))).send().await.unwrap()
}

async fn assert_refused(response: reqwest::Response, text: &str) {
    assert_eq!(response.status(), 429);
    let body = response.bytes().await.unwrap();
    let ErrorBody { error } = serde_json::from_slice(&body).unwrap();
    assert!(error.message.contains(text) && error.hint.is_some(), "{error:?}");
    assert_eq!(error.code, Code::Unavailable);
    let for_docker: serde_json::Value = serde_json::from_slice(&body).unwrap();
    assert!(for_docker["message"].as_str().unwrap().contains(text));
}

async fn check(limit: fn(&mut ServerConfig), unit: &str) {
    let lab = lab_with(limit).await;
    let viewer = lab.user(Role::Viewer);
    let first = follow(&lab, client(&viewer)).await;
    let text = format!("this client has reached the limit of 1 {unit}");
    assert_refused(follow(&lab, client(&viewer)).await, &text).await;
    let second = follow(&lab, lab.client(Role::Viewer)).await;
    let text = format!("the clients of this node have reached the limit of 2 {unit}");
    assert_refused(follow(&lab, lab.client(Role::Operator)).await, &text).await;
    let admin = follow(&lab, lab.client(Role::Admin)).await;
    assert_eq!([&first, &second, &admin].map(|it| it.status().as_u16()), [200; 3]);
}

#[tokio::test]
async fn connections_beyond_the_quota_are_refused_except_for_an_administrator() {
    check(|config| config.quotas.connections = SMALL, "connections").await;
}

#[tokio::test]
async fn streams_beyond_the_quota_are_refused_except_for_an_administrator() {
    check(|config| config.quotas.requests = SMALL, "requests").await;
}
