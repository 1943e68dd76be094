//! The steps of an order for one name: challenge, validation, finalization and download.

use std::{fmt, net::IpAddr, time::Duration};

use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, OrderStatus, RetryPolicy};
use serde::{Deserialize, Serialize};

use crate::{Error, Problem};

/// How an order is polled while the CA validates or signs.
const POLLING: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(250))
    .backoff(1.5)
    .timeout(Duration::from_secs(120));
/// The maximum length of a challenge token. Known CAs use 43 characters.
const MAX_TOKEN_LEN: usize = 256;

/// A way to prove control of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengeKind {
    /// A response on port 80.
    #[serde(rename = "http-01")]
    Http,
    /// A certificate on port 443.
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn,
    /// A TXT record.
    #[serde(rename = "dns-01")]
    Dns,
}

impl ChallengeKind {
    /// Returns the types that can validate `host`, in the order in which they are tried.
    pub fn usable(host: &str, has_dns_hook: bool) -> &'static [Self] {
        if host.starts_with("*.") {
            &[Self::Dns]
        } else if has_dns_hook && host.parse::<IpAddr>().is_err() {
            &[Self::Http, Self::TlsAlpn, Self::Dns]
        } else {
            &[Self::Http, Self::TlsAlpn]
        }
    }

    fn protocol_type(self) -> ChallengeType {
        match self {
            Self::Http => ChallengeType::Http01,
            Self::TlsAlpn => ChallengeType::TlsAlpn01,
            Self::Dns => ChallengeType::Dns01,
        }
    }
}

/// A challenge to answer. None of its values is secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// How the CA checks the response.
    pub kind: ChallengeKind,
    /// The last path segment of an HTTP-01 request.
    pub token: String,
    /// The key authorization, or for DNS-01 the value of the TXT record.
    pub response: String,
}

/// An order for one name.
pub struct Order(pub(crate) instant_acme::Order);

impl Order {
    /// Returns the URL for [`crate::Account::resume`].
    pub fn url(&self) -> &str {
        self.0.url()
    }

    /// Returns the challenge for the first type in `kinds` that the CA offers, or `None` if the
    /// name needs no validation.
    pub async fn challenge(&mut self, kinds: &[ChallengeKind]) -> Result<Option<Challenge>, Error> {
        match self.0.state().status {
            OrderStatus::Pending => {}
            OrderStatus::Invalid => return Err(self.failure().await),
            _ => return Ok(None),
        }
        let mut authorizations = self.0.authorizations();
        let Some(mut authorization) = authorizations.next().await.transpose()? else {
            return Ok(None);
        };
        if authorization.status == AuthorizationStatus::Valid {
            return Ok(None);
        }
        let is_offered = |kind: &ChallengeKind| {
            authorization.challenges.iter().any(|it| it.r#type == kind.protocol_type())
        };
        let kind = kinds.iter().copied().find(is_offered).ok_or(Error::NoChallenge)?;
        let challenge = authorization.challenge(kind.protocol_type()).ok_or(Error::NoChallenge)?;
        let token = challenge.token.clone();
        let is_base64url =
            token.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        if token.is_empty() || token.len() > MAX_TOKEN_LEN || !is_base64url {
            return Err(Error::protocol("the challenge token is not base64url"));
        }
        let response = match kind {
            ChallengeKind::Dns => challenge.key_authorization().dns_value(),
            _ => challenge.key_authorization().as_str().to_owned(),
        };
        Ok(Some(Challenge { kind, token, response }))
    }

    /// Asks the CA to check the challenge of this kind, unless it is doing so already, and waits
    /// for the result. The response must be in place.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the CA's reason if validation fails.
    pub async fn validate(&mut self, kind: ChallengeKind) -> Result<(), Error> {
        let mut authorizations = self.0.authorizations();
        if let Some(mut authorization) = authorizations.next().await.transpose()?
            && authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(kind.protocol_type())
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
        self.wait_until_validated().await
    }

    /// Submits the signing request (DER), unless the CA has it already, and returns the PEM chain.
    /// A resumed order needs a request for the same key as before.
    pub async fn finalize(&mut self, request: &[u8]) -> Result<String, Error> {
        self.wait_until_validated().await?;
        if self.0.state().status == OrderStatus::Ready {
            self.0.finalize_csr(request).await?;
        }
        match self.0.poll_certificate(&POLLING).await {
            Ok(chain) => Ok(chain),
            Err(_) if self.0.state().status == OrderStatus::Invalid => Err(self.failure().await),
            Err(error) => Err(error.into()),
        }
    }

    async fn wait_until_validated(&mut self) -> Result<(), Error> {
        let polled = match self.0.state().status {
            OrderStatus::Pending => self.0.poll_ready(&POLLING).await.map(drop),
            _ => Ok(()),
        };
        if self.0.state().status == OrderStatus::Invalid {
            return Err(self.failure().await);
        }
        Ok(polled?)
    }

    /// Returns why the order is invalid. Prefers the challenge's error, which is usually more
    /// specific.
    async fn failure(&mut self) -> Error {
        let general = self.0.state().error.as_ref().map(Problem::from);
        let mut authorizations = self.0.authorizations();
        let specific = match authorizations.next().await {
            Some(Ok(it)) => {
                it.challenges.iter().find_map(|it| it.error.as_ref().map(Problem::from))
            }
            _ => None,
        };
        let unexplained = || Problem::untyped("the order expired or was cancelled");
        Error::Invalid(specific.or(general).unwrap_or_else(unexplained))
    }
}

impl fmt::Debug for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Order").field(&self.url()).finish()
    }
}
