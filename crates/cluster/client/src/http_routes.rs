//! Methods for HTTP routes, their certificates and the ACME settings.

use http::Method;
use smr_wire::{AcmeSettings, AcmeSettingsPatch, RouteList, RouteRenewal, WebRoot, routes};

use crate::{Client, Error, api::escape};

impl Client {
    /// Lists HTTP routes with their ready replicas and certificates.
    pub async fn routes(&self) -> Result<RouteList, Error> {
        self.read(routes::ROUTES, &()).await
    }

    /// Requests a new certificate for the host of a route.
    pub async fn renew_route(&self, host: &str) -> Result<RouteRenewal, Error> {
        let path = routes::ROUTE_RENEW.replace("{host}", &escape(host));
        self.json(self.request(Method::POST, &path)).await
    }

    /// Returns the root certificate of the CA for private host names.
    pub async fn web_root(&self) -> Result<WebRoot, Error> {
        self.read(routes::WEB_ROOT, &()).await
    }

    /// Returns the ACME settings.
    pub async fn acme_settings(&self) -> Result<AcmeSettings, Error> {
        self.read(routes::ACME_SETTINGS, &()).await
    }

    /// Changes the ACME settings.
    pub async fn change_acme_settings(
        &self,
        patch: &AcmeSettingsPatch,
    ) -> Result<AcmeSettings, Error> {
        self.json(self.request(Method::PATCH, routes::ACME_SETTINGS).json(patch)).await
    }
}
