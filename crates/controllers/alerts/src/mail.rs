//! Sends messages by SMTP with TLS.

use std::{
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use jiff::Timestamp;
use lettre::{
    Address, Message as Mail,
    address::Envelope,
    message::{Mailbox, header::ContentType},
    transport::smtp::{
        Error as SmtpError,
        authentication::{Credentials, DEFAULT_MECHANISMS},
        client::{AsyncSmtpConnection, Certificate, CertificateStore, Tls, TlsParameters},
        commands,
        extension::{ClientId, MailBodyParameter, MailParameter},
    },
};
use reqwest::Url;
use smr_config::Receiver;
use smr_https::{Trust, is_loopback};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    deliver::{REQUEST_TIMEOUT, root_cause},
    message::Message,
    outcome::Outcome,
    state::Delivery,
};

/// The submission port, with STARTTLS.
const STARTTLS_PORT: u16 = 587;
/// The submission port with implicit TLS.
const IMPLICIT_TLS_PORT: u16 = 465;
/// The port of a mail server on the local machine.
const LOCAL_SMTP_PORT: u16 = 25;
/// The timeout for the reply to `QUIT`, which does not affect the result.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a message to all recipients of the receiver within `limit`.
pub(crate) async fn send(
    receiver: &Receiver,
    server: &Url,
    password: Option<&str>,
    trust: &Trust,
    message: &Message,
    limit: Duration,
) -> Result<Outcome, Outcome> {
    let mail = mail(receiver, message)?;
    let host = server.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let (tls, port) = tls_and_default_port(receiver, server, host, trust)?;
    let login = receiver.user.clone().zip(password);
    let login = login.map(|(user, password)| Credentials::new(user, password.to_owned()));

    let (deadline, seconds) = (Instant::now() + limit, limit.as_secs());
    let text = mail.formatted();
    let prepared = timeout_at(deadline, async {
        // Some relays close the connection if the greeting has the default name, a loopback
        // address.
        let domain = mail.envelope().from().and_then(qualified_domain);
        let hello = domain.map(ClientId::Domain).unwrap_or_default();
        let connected = connect((host, server.port().unwrap_or(port)), tls, &hello).await;
        // The server has seen no password yet.
        let mut connection = connected.map_err(|error| match error.status() {
            Some(_) => failed(&error, Delivery::Refused),
            None => Outcome::refused(root_cause(&error)),
        })?;

        let refused = |error| failed(&error, Delivery::Refused);
        if let Some(login) = &login {
            connection.auth(DEFAULT_MECHANISMS, login).await.map_err(refused)?;
        }
        send_envelope(&mut connection, mail.envelope(), &text).await.map_err(refused)?;
        Ok::<_, Outcome>(connection)
    });
    let mut connection = prepared
        .await
        .map_err(|_| Outcome::refused(format!("no response within {seconds} s")))??;

    // A server that scans mail before replying delivers it even if the client has gone, so each
    // retry would be a duplicate. The library's transport does not report which step timed out, so
    // the steps are run here.
    let Ok(reply) = timeout_at(deadline, connection.message(&text)).await else {
        return Ok(Outcome::new(
            Delivery::Accepted,
            format!("sent, but not confirmed within {seconds} s"),
        ));
    };
    let _ = timeout(QUIT_TIMEOUT, connection.abort()).await;

    let reply = reply.map_err(|error| failed(&error, Delivery::Unknown))?;
    let reply_text = reply.message().next().unwrap_or_default();
    Ok(Outcome::responded(Delivery::Accepted, reply.code()).with_text(reply_text))
}

fn tls_and_default_port(
    receiver: &Receiver,
    server: &Url,
    host: &str,
    trust: &Trust,
) -> Result<(Tls, u16), Outcome> {
    let tls = || -> Result<TlsParameters, SmtpError> {
        let mut tls =
            TlsParameters::builder(host.to_owned()).certificate_store(CertificateStore::None);
        for der in trust.certificates() {
            tls = tls.add_root_certificate(Certificate::from_der(der.to_vec())?);
        }
        tls.build()
    };
    let tls = || tls().map_err(|error| Outcome::refused(format!("TLS: {}", root_cause(&error))));

    match server.scheme() {
        "smtps" => Ok((Tls::Wrapper(tls()?), IMPLICIT_TLS_PORT)),
        // A local mail server rarely has a certificate, and the traffic stays on the machine.
        "smtp"
            if is_loopback(server) && receiver.ca_file.is_none() && receiver.ca_pem.is_none() =>
        {
            Ok((Tls::None, LOCAL_SMTP_PORT))
        }
        "smtp" => Ok((Tls::Required(tls()?), STARTTLS_PORT)),
        _ => Err(Outcome::refused("invalid URL; expected `smtp://...`")),
    }
}

async fn connect(
    server: (&str, u16),
    tls: Tls,
    hello: &ClientId,
) -> Result<AsyncSmtpConnection, SmtpError> {
    let (implicit, starttls) = match tls {
        Tls::None => (None, None),
        Tls::Wrapper(tls) => (Some(tls), None),
        Tls::Required(tls) | Tls::Opportunistic(tls) => (None, Some(tls)),
    };
    let mut connection =
        AsyncSmtpConnection::connect_tokio1(server, Some(REQUEST_TIMEOUT), hello, implicit, None)
            .await?;
    if let Some(tls) = starttls {
        connection.starttls(tls, hello).await?;
    }
    Ok(connection)
}

/// Sends the sender, the recipients and `DATA`; the server then expects `text`.
async fn send_envelope(
    connection: &mut AsyncSmtpConnection,
    envelope: &Envelope,
    text: &[u8],
) -> Result<(), SmtpError> {
    let mut addresses = envelope.to().iter().chain(envelope.from());
    let needs_utf8 = addresses.any(|it| !(it.user().is_ascii() && it.domain().is_ascii()));
    let parameters = [
        needs_utf8.then_some(MailParameter::SmtpUtfEight),
        (!text.is_ascii()).then_some(MailParameter::Body(MailBodyParameter::EightBitMime)),
    ];
    let parameters = parameters.into_iter().flatten().collect();
    connection.command(commands::Mail::new(envelope.from().cloned(), parameters)).await?;
    for recipient in envelope.to() {
        connection.command(commands::Rcpt::new(recipient.clone(), Vec::new())).await?;
    }
    connection.command(commands::Data).await.map(drop)
}

/// Describes an error of the session. `unanswered` is the delivery if the server gave no status.
fn failed(error: &SmtpError, unanswered: Delivery) -> Outcome {
    match error.status() {
        Some(code) => Outcome::responded(Delivery::Refused, code).with_text(&root_cause(error)),
        None => Outcome::broken(unanswered, &root_cause(error)),
    }
}

/// Returns the ASCII domain of an address if it is fully qualified. Strict servers reject a
/// greeting with any other.
fn qualified_domain(address: &Address) -> Option<String> {
    let url = Url::parse(&format!("https://{}", address.domain())).ok()?;
    url.domain().filter(|domain| domain.contains('.')).map(str::to_owned)
}

/// Generates a unique `Message-ID`. Gmail rejects mail without one, and not every relay adds it.
fn message_id(from: &Address) -> String {
    let time = Timestamp::now().as_second();
    let random = RandomState::new().hash_one(time);
    let domain = qualified_domain(from);
    format!("<{time:x}.{random:016x}@{}>", domain.as_deref().unwrap_or("localhost"))
}

fn mail(receiver: &Receiver, message: &Message) -> Result<Mail, Outcome> {
    let mailbox = |text: &String| -> Result<Mailbox, Outcome> {
        text.parse().map_err(|_| Outcome::refused(format!("invalid email address `{text}`")))
    };
    let from = mailbox(&receiver.from)?;
    let mut mail = Mail::builder()
        .message_id(Some(message_id(&from.email)))
        .from(from)
        .subject(&message.title)
        .date_now()
        .header(ContentType::TEXT_PLAIN);
    for to in &receiver.to {
        mail = mail.to(mailbox(to)?);
    }
    mail.body(message.text.clone()).map_err(|error| Outcome::refused(error.to_string()))
}
