//! Delivers a message to a receiver.

use std::{error::Error as StdError, time::Duration};

use reqwest::{Url, redirect::Policy};
use smr_config::{Receiver, ReceiverType, Source};
use smr_control::Control;
use smr_https::{Protocols, Trust, is_loopback};
use smr_model::{Kind, ObjectKey, Spec};

use crate::{mail, message::Message, outcome::Outcome, state::Delivery, webhook::Post};

/// The timeout for a webhook request and for connecting to a mail server.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a message. `mail_timeout` is the timeout for mail.
pub(crate) async fn deliver(
    control: &Control,
    receiver: &Receiver,
    message: &Message,
    mail_timeout: Duration,
) -> Outcome {
    send(control, receiver, message, mail_timeout).await.unwrap_or_else(|failure| failure)
}

async fn send(
    control: &Control,
    receiver: &Receiver,
    message: &Message,
    mail_timeout: Duration,
) -> Result<Outcome, Outcome> {
    let address = read_source(control, &receiver.url).await?;
    let url = Url::parse(&address).ok().filter(Url::has_host);
    let url = url.ok_or_else(|| Outcome::refused("invalid URL; expected `https://...`"))?;
    let password = match &receiver.password {
        Some(source) => Some(read_source(control, source).await?),
        None => None,
    };
    let mut trust = Trust::load();
    if let Some(path) = &receiver.ca_file {
        let unreadable =
            |why: String| Outcome::refused(format!("cannot read `{}`: {why}", path.display()));
        let pem = tokio::fs::read(path).await.map_err(|error| unreadable(error.to_string()))?;
        if trust.add_pem(&pem).invalid > 0 {
            return Err(unreadable("a certificate is damaged".to_owned()));
        }
    }
    if receiver.ca_pem.as_ref().is_some_and(|pem| trust.add_pem(pem.as_bytes()).invalid > 0) {
        return Err(Outcome::refused("one of its CA certificates is damaged"));
    }
    let password = password.as_deref();
    if receiver.kind == ReceiverType::Mail {
        return mail::send(receiver, &url, password, &trust, message, mail_timeout).await;
    }
    let request = Post::new(receiver.kind, url.path(), password, message);
    post(url, trust, request).await
}

/// Reads the value of a source. It is read for every message, so that changes take effect
/// immediately.
async fn read_source(control: &Control, source: &Source) -> Result<String, Outcome> {
    let (origin, text) = match source {
        Source::Text(text) => return Ok(text.clone()),
        Source::File(path) => {
            let origin = format!("`{}`", path.display());
            let text = tokio::fs::read_to_string(path).await;
            (origin.clone(), text.map_err(|error| format!("cannot read {origin}: {error}")))
        }
        Source::Secret { group, name, key } => {
            let object = ObjectKey::new(Kind::Secret, group, name);
            let origin = format!("`{key}` of `{object}`");
            let found = control.object(&object).await;
            let text = match found.map(|found| found.map(|found| found.definition.spec)) {
                Ok(Some(Spec::Secret(spec))) => spec.data.get(key).cloned(),
                Ok(_) => None,
                Err(error) => return Err(Outcome::refused(format!("{origin}: {error}"))),
            };
            (origin.clone(), text.ok_or_else(|| format!("{origin} not found")))
        }
    };
    let text = text.map_err(Outcome::refused)?;
    let text = text.trim();
    if text.is_empty() || text.contains(char::is_control) {
        return Err(Outcome::refused(format!("{origin} must be a single line of text")));
    }
    Ok(text.to_owned())
}

async fn post(mut url: Url, trust: Trust, post: Post) -> Result<Outcome, Outcome> {
    let client = client(&url, trust).map_err(|error| {
        Outcome::refused(format!("cannot load trusted certificates: {}", root_cause(&error)))
    })?;
    if !post.path.is_empty() && !url.path().ends_with(&format!("/{}", post.path)) {
        url.set_path(&format!("{}/{}", url.path().trim_end_matches('/'), post.path));
    }
    let mut request = client.request(post.method, url);
    for (name, value) in post.headers {
        request = request.header(name, value);
    }
    let mut response = request.body(post.body).send().await.map_err(|error| {
        let error = error.without_url();
        let maybe_sent = !(error.is_connect() || error.is_builder());
        let delivery = if maybe_sent { Delivery::Unknown } else { Delivery::Refused };
        if error.is_timeout() {
            Outcome::new(delivery, format!("no response within {} s", REQUEST_TIMEOUT.as_secs()))
        } else if maybe_sent {
            Outcome::broken(delivery, &root_cause(&error))
        } else {
            Outcome::refused(root_cause(&error))
        }
    })?;

    let status = response.status();
    if status.is_success() {
        return Ok(Outcome::responded(Delivery::Accepted, status));
    }
    let start = response.chunk().await.ok().flatten().unwrap_or_default();
    Err(Outcome::responded(Delivery::Refused, status).with_text(&String::from_utf8_lossy(&start)))
}

fn client(url: &Url, trust: Trust) -> Result<reqwest::Client, reqwest::Error> {
    let options = smr_https::Options {
        // Never follow redirects: the message must go only to the configured URL.
        redirects: Policy::none(),
        is_https_only: false,
        uses_proxy: !is_loopback(url),
        protocols: Protocols::Http1And2,
        connect_timeout: None,
        timeout: Some(REQUEST_TIMEOUT),
        user_agent: concat!("smr/", env!("CARGO_PKG_VERSION")),
    };
    smr_https::client(trust, options)
}

/// Returns the message of the root cause.
pub(crate) fn root_cause(error: &(dyn StdError + 'static)) -> String {
    let mut last = error;
    while let Some(cause) = last.source() {
        last = cause;
    }
    last.to_string()
}
