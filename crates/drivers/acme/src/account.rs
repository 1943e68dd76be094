//! Accounts, and the creation and resumption of orders.

use std::fmt;

use instant_acme::{CertificateIdentifier, ExternalAccountKey, Identifier, NewAccount, NewOrder};
use zeroize::Zeroizing;

use crate::{Error, Order, Server};

/// The credentials that bind a new account to a customer of the CA (RFC 8555, section 7.3.4).
pub struct ExternalAccount {
    /// The key identifier.
    pub key_id: String,
    /// The decoded MAC key.
    pub key: Zeroizing<Vec<u8>>,
}

/// An account at a CA. Clones share their connections.
#[derive(Clone)]
pub struct Account(instant_acme::Account);

impl Account {
    /// Creates an account and agrees to the CA's terms. `email` may be empty. Also returns the
    /// credentials for [`Account::open`], which contain the account's private key.
    pub async fn create(
        server: &Server,
        email: &str,
        external: Option<&ExternalAccount>,
    ) -> Result<(Self, Zeroizing<String>), Error> {
        let contact = contact(email);
        let request = NewAccount {
            contact: &Vec::from_iter(contact.as_deref()),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let external = external.map(|it| ExternalAccountKey::new(it.key_id.clone(), &it.key));
        let directory = server.directory().to_owned();
        let (account, credentials) =
            server.account_builder().create(&request, directory, external.as_ref()).await?;
        let credentials = serde_json::to_string(&credentials).expect("credentials are plain data");
        Ok((Self(account), Zeroizing::new(credentials)))
    }

    /// Opens an existing account.
    pub async fn open(server: &Server, credentials: &str) -> Result<Self, Error> {
        let credentials = serde_json::from_str(credentials)
            .map_err(|_| Error::Settings("the stored ACME account is corrupt"))?;
        Ok(Self(server.account_builder().from_credentials(credentials).await?))
    }

    /// Gives the account a new key, after which the CA rejects the old one. Returns the new
    /// credentials.
    pub async fn replace_key(&mut self) -> Result<Zeroizing<String>, Error> {
        let credentials = self.0.update_key().await?;
        Ok(Zeroizing::new(serde_json::to_string(&credentials).expect("credentials are plain data")))
    }

    /// Closes the account permanently.
    pub async fn deactivate(self) -> Result<(), Error> {
        Ok(self.0.deactivate().await?)
    }

    /// Replaces the account's contact address; an empty one removes it.
    pub async fn set_email(&self, email: &str) -> Result<(), Error> {
        let contact = contact(email);
        Ok(self.0.update_contacts(&Vec::from_iter(contact.as_deref())).await?)
    }

    /// Orders a certificate for one name or address. `profile` may be empty. `replaces` is the
    /// renewal identifier of the previous certificate; pass it only if the CA offers renewal
    /// information.
    pub async fn order(
        &self,
        host: &str,
        profile: &str,
        replaces: Option<&str>,
    ) -> Result<Order, Error> {
        let identifiers =
            [host.parse().map_or_else(|_| Identifier::Dns(host.to_owned()), Identifier::Ip)];
        let mut request = NewOrder::new(&identifiers);
        if !profile.is_empty() {
            request = request.profile(profile);
        }
        if let Some((issuer, serial)) = replaces.and_then(|id| id.split_once('.')) {
            request = request.replaces(CertificateIdentifier {
                authority_key_identifier: issuer.into(),
                serial: serial.into(),
            });
        }
        Ok(Order(self.0.new_order(&request).await?))
    }

    /// Continues the order at `url`, which this account created.
    pub async fn resume(&self, url: &str) -> Result<Order, Error> {
        Ok(Order(self.0.order(url.to_owned()).await?))
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Account").field(&self.0.id()).finish()
    }
}

fn contact(email: &str) -> Option<String> {
    (!email.is_empty()).then(|| format!("mailto:{email}"))
}
