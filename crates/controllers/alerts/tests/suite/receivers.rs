//! Tests that each type of receiver gets a message and that failures are reported.

use smr_control::Actor;
use smr_pki::Role;

use crate::servers::{Encryption, Node, answer, mail, web};

#[tokio::test]
async fn every_webhook_gets_its_payload_format() {
    let (address, mut received) = web(|_| answer("200 OK", "ok")).await;
    let node = Node::start().await;
    let token = node.file("token", "hunter2\n");
    let url = node.file("url", &format!("http://{address}/services/T0/B0\n"));
    let secret = format!(
        "kind: secret\nmeta: {{group: ops, name: ntfy}}\nspec: {{data: {{url: 'http://{address}/topic'}}}}\n"
    );
    let kim = Actor { name: "kim".to_owned(), role: Role::Admin };
    node.control.objects().apply(&secret, "t.yaml", false, &kim).await.unwrap();
    let alerting = node.alerting(&format!(
        "[alerts.receivers]\n\
         a = {{ type = \"webhook\", url = \"http://{address}/hook?x=1\", token_file = \"{token}\" }}\n\
         b = {{ type = \"slack\", url_file = \"{url}\" }}\n\
         c = {{ type = \"discord\", url = \"http://{address}/api/webhooks/1/x\" }}\n\
         d = {{ type = \"ntfy\", url_secret = \"ops/ntfy/url\" }}\n\
         e = {{ type = \"gotify\", url = \"http://{address}\", token_file = \"{token}\" }}\n"
    ));
    let test = alerting.test().await;
    assert_eq!(test.node, "node-1");
    for it in &test.answers {
        assert!(it.ok && it.message == "responded with 200 OK", "{it:?}");
    }
    let mut requests = Vec::new();
    for _ in 0..5 {
        requests.push(received.next().await);
    }
    let wanted = [
        ("POST /hook?x=1 ", "authorization: Bearer hunter2"),
        ("POST /services/T0/B0 ", "\"text\":\"*smr: test message*"),
        ("POST /api/webhooks/1/x ", "\"content\":\"**smr: test message**"),
        ("POST /topic ", "title: smr: test message"),
        ("POST /message ", "x-gotify-key: hunter2"),
    ];
    for (line, text) in wanted {
        let request = requests.iter().find(|request| request.starts_with(line)).expect(line);
        assert!(request.contains(text), "{request}");
    }
}

#[tokio::test]
async fn a_rejection_is_reported_without_url_or_token() {
    // Like some real servers, this one echoes the unknown path.
    let (address, _received) = web(|request| {
        let path = request.split(' ').nth(1).unwrap_or_default();
        let text = if path.contains("plain") { "no_service" } else { path };
        answer("404 Not Found", text)
    })
    .await;
    let node = Node::start().await;
    let (closed, _) = web(|_| String::new()).await;
    let alerting = node.alerting(&format!(
        "[alerts.receivers]\n\
         a = {{ type = \"slack\", url = \"http://{address}/services/hunter2\" }}\n\
         b = {{ type = \"slack\", url = \"http://{address}/plain\" }}\n\
         c = {{ type = \"slack\", url_file = \"/nowhere/url\" }}\n\
         d = {{ type = \"slack\", url_secret = \"ops/none/url\" }}\n\
         e = {{ type = \"slack\", url = \"http://{closed}/hunter2\" }}\n"
    ));
    let answers = alerting.test().await.answers;
    let output: Vec<&str> = answers.iter().map(|it| it.message.as_str()).collect();
    assert_eq!(output[0], "responded with 404 Not Found");
    assert_eq!(answers[1].full_message(), "responded with 404 Not Found: no_service");
    assert!(output[2].starts_with("cannot read `/nowhere/url`: No such file"), "{}", output[2]);
    assert_eq!(output[3], "`url` of `secret/ops/none` not found");
    assert!(!output[4].contains("hunter2") && !output[4].is_empty(), "{}", output[4]);
    assert!(answers.iter().all(|it| !it.ok));
}

#[tokio::test]
async fn mail_supports_every_tls_mode_and_never_downgrades() {
    let node = Node::start().await;
    let password = node.file("password", "hunter2\n");
    for (encryption, scheme) in
        [(Encryption::None, "smtp"), (Encryption::StartTls, "smtp"), (Encryption::Tls, "smtps")]
    {
        let (address, mut received, authority) = mail(encryption).await;
        let authority = node.file("ca.pem", &authority);
        let trust = format!("ca_file = \"{authority}\"\n");
        let config = |more: &str| {
            format!(
                "[alerts.receivers.ops]\ntype = \"mail\"\nurl = \"{scheme}://localhost:{}\"\n\
                 from = \"smr <smr@example.com>\"\nto = [\"kim@example.com\", \"ops@example.com\"]\n\
                 user = \"smr\"\npassword_file = \"{password}\"\n{more}",
                address.port()
            )
        };
        let is_plain = encryption == Encryption::None;
        let test = node.alerting(&config(if is_plain { "" } else { &trust })).test().await;
        assert_eq!(test.answers[0].full_message(), "responded with 250: queued");
        let mail = received.next().await;
        let wanted = [
            "RCPT TO:<kim@example.com>",
            "RCPT TO:<ops@example.com>",
            "Subject: smr: test message",
            "This is a test of the alert receiver",
        ];
        for text in wanted {
            assert!(mail.contains(text), "{text}: {mail}");
        }
        // Delivery fails if required encryption is missing or the certificate is untrusted.
        let other = node.alerting(&config(if is_plain { &trust } else { "" })).test().await;
        if is_plain || encryption == Encryption::Tls {
            assert!(!other.answers[0].ok, "{:?}", other.answers);
            assert!(received.is_empty());
        }
    }
}

#[tokio::test]
async fn a_mail_server_rejection_includes_the_reason() {
    let (address, _received, _) = mail(Encryption::None).await;
    let node = Node::start().await;
    let alerting = node.alerting(&format!(
        "[alerts.receivers.ops]\ntype = \"mail\"\nurl = \"smtp://{address}\"\n\
         from = \"smr@example.com\"\nto = \"nobody@example.com\"\n"
    ));
    let output = &alerting.test().await.answers[0];
    assert_eq!((output.ok, output.message.as_str()), (false, "responded with 550"));
    assert_eq!(output.text, "no such user");
}

fn mail_receiver(address: std::net::SocketAddr, user: &str) -> String {
    format!(
        "[alerts.receivers.{user}]\ntype = \"mail\"\nurl = \"smtp://{address}\"\n\
         from = \"smr <smr@shop.example.com>\"\nto = \"{user}@example.com\"\n"
    )
}

#[tokio::test]
async fn mail_has_the_domain_of_its_sender_in_greeting_and_message_id() {
    let (address, mut received, _) = mail(Encryption::None).await;
    let node = Node::start().await;
    node.alerting(&["kim", "ops"].map(|it| mail_receiver(address, it)).concat()).test().await;
    let ids = [received.next().await, received.next().await].map(|mail| {
        assert!(mail.starts_with("EHLO shop.example.com\r\n"), "{mail}");
        mail.lines().find(|line| line.starts_with("Message-ID: <")).expect(&mail).to_owned()
    });
    assert!(ids[0].ends_with("@shop.example.com>") && ids[0] != ids[1], "{ids:?}");
}

#[tokio::test]
async fn a_timeout_counts_as_delivery_only_after_the_text_was_sent() {
    let (address, _received, _) = mail(Encryption::None).await;
    let node = Node::start().await;
    let config = ["stalled", "unconfirmed"].map(|it| mail_receiver(address, it)).concat();
    let answers = node.alerting(&config).test().await.answers;
    let answers: Vec<_> = answers.iter().map(|it| (it.ok, it.message.as_str())).collect();
    let unconfirmed = "sent, but not confirmed within 20 s";
    assert_eq!(answers, [(false, "no response within 20 s"), (true, unconfirmed)]);
}
