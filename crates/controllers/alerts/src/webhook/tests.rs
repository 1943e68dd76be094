//! Tests of the request sent to each type of receiver.

use serde_json::Value;

use super::*;

fn message(text: &str) -> Message {
    Message {
        title: "web: <b>".to_owned(),
        text: text.to_owned(),
        is_firing: true,
        data: json!({"a": 1}),
    }
}

fn body(post: &Post) -> Value {
    serde_json::from_str(&post.body).unwrap()
}

fn header<'a>(post: &'a Post, name: &str) -> &'a str {
    post.headers.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
}

#[test]
fn text_cannot_escape_its_code_block_or_mention_users() {
    let evil = message("``` @everyone <!channel> & *x*");
    let slack = Post::new(ReceiverType::Slack, "/", None, &evil);
    let text = body(&slack)["text"].as_str().unwrap().to_owned();
    assert_eq!(text, "*web: &lt;b&gt;*\n```\n''' @everyone &lt;!channel&gt; &amp; *x*\n```");
    let discord = Post::new(ReceiverType::Discord, "/", None, &evil);
    assert_eq!(body(&discord)["allowed_mentions"], json!({ "parse": [] }));
    assert_eq!(body(&discord)["content"].as_str().unwrap().matches("```").count(), 2);
}

#[test]
fn long_text_is_truncated_to_the_receivers_limit() {
    let long = message(&"ä".repeat(20_000));
    let discord = Post::new(ReceiverType::Discord, "/", None, &long);
    assert!(body(&discord)["content"].as_str().unwrap().chars().count() <= 2000);
    assert!(Post::new(ReceiverType::Ntfy, "/", None, &long).body.len() <= 4096);
}

#[test]
fn tokens_are_sent_where_each_receiver_expects_them() {
    let it = message("text");
    let post = |kind| Post::new(kind, "/", Some("hunter2"), &it);
    assert_eq!(header(&post(ReceiverType::Webhook), "authorization"), "Bearer hunter2");
    assert_eq!(body(&post(ReceiverType::Webhook)), json!({"a": 1}));
    assert_eq!(header(&post(ReceiverType::Ntfy), "authorization"), "Bearer hunter2");
    assert_eq!(header(&post(ReceiverType::Ntfy), "priority"), "high");
    let gotify = post(ReceiverType::Gotify);
    assert_eq!((gotify.path, header(&gotify, "x-gotify-key")), ("message", "hunter2"));
    assert_eq!(body(&gotify), json!({"title": "web: <b>", "message": "text", "priority": 8}));
}

#[test]
fn mattermost_gets_neither_entities_nor_tags() {
    let post = Post::new(ReceiverType::Slack, "/hooks/abc", None, &message("a && b <!channel>"));
    assert_eq!(body(&post)["text"], "*web: \u{2039}b>*\n```\na && b \u{2039}!channel>\n```");
}
