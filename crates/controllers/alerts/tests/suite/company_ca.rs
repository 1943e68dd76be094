//! Receivers whose certificates are from a company's CA.

use std::env;

use tokio::process::Command;

use crate::servers::{Encryption, Node, answer, behind_tls, mail, web};

/// The environment belongs to the process, so the test runs itself again with the CA bundle.
#[tokio::test]
async fn webhooks_and_mail_trust_the_cas_of_the_system_and_no_others() {
    let node = Node::start().await;
    if let Ok(config) = env::var("COMPANY_RECEIVERS") {
        let answers = node.alerting(&config).test().await.answers;
        assert!(answers.len() == 2 && answers.iter().all(|it| it.ok), "{answers:?}");
        return;
    }
    let (plain, mut posts) = web(|_| answer("200 OK", "ok")).await;
    let (hook, hook_authority) = behind_tls(plain).await;
    let (smtp, mut mails, smtp_authority) = mail(Encryption::Tls).await;
    let config = format!(
        "[alerts.receivers.hook]\ntype = \"webhook\"\nurl = \"https://localhost:{}\"\n\
         [alerts.receivers.mail]\ntype = \"mail\"\nurl = \"smtps://localhost:{}\"\n\
         from = \"smr@example.com\"\nto = \"kim@example.com\"\n",
        hook.port(),
        smtp.port()
    );
    let answers = node.alerting(&config).test().await.answers;
    let refused = answers.iter().filter(|it| !it.ok && it.message.contains("certificate"));
    assert_eq!(refused.count(), 2, "{answers:?}");
    assert!(posts.is_empty() && mails.is_empty());

    let bundle = node.file("bundle.pem", &format!("{hook_authority}{smtp_authority}"));
    let name = "company_ca::webhooks_and_mail_trust_the_cas_of_the_system_and_no_others";
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", name])
        .envs([("SSL_CERT_FILE", bundle), ("COMPANY_RECEIVERS", config)])
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    assert!(posts.next().await.contains("test message"));
    assert!(mails.next().await.contains("test message"));
}
