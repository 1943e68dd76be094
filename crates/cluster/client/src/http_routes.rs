//! Methods for HTTP routes, their certificates and the ACME settings.

use smr_wire::{AcmeSettings, AcmeSettingsPatch, RouteList, RouteRenewal, WebRoot, endpoints};

use crate::{Client, Error};

impl Client {
    /// Lists HTTP routes with their ready replicas and certificates.
    pub async fn routes(&self) -> Result<RouteList, Error> {
        self.list_of_group(
            |it| async move { self.call(&endpoints::LIST_ROUTES, [], &it, ()).await },
        )
        .await
    }

    /// Requests a new certificate for the host of a route.
    pub async fn renew_route(&self, host: &str) -> Result<RouteRenewal, Error> {
        self.call(&endpoints::RENEW_ROUTE, [host], &(), ()).await
    }

    /// Asks the auth servers of a host's routes whether they admit a visitor without credentials.
    pub async fn check_guards(&self, host: &str) -> Result<smr_wire::GuardCheck, Error> {
        self.call(&endpoints::CHECK_GUARDS, [host], &(), ()).await
    }

    /// Checks whether firewalls close the ports of routes, in the cluster or only on this node.
    pub async fn check_route_ports(&self, local: bool) -> Result<smr_wire::RoutePortCheck, Error> {
        self.call(&endpoints::CHECK_ROUTE_PORTS, [], &smr_wire::RoutePortQuery { local }, ()).await
    }

    /// Returns the root certificate of the CA for private host names.
    pub async fn web_root(&self) -> Result<WebRoot, Error> {
        self.call(&endpoints::GET_WEB_ROOT, [], &(), ()).await
    }

    /// Returns the ACME settings.
    pub async fn acme_settings(&self) -> Result<AcmeSettings, Error> {
        self.call(&endpoints::GET_ACME, [], &(), ()).await
    }

    /// Changes the ACME settings.
    pub async fn change_acme_settings(
        &self,
        patch: &AcmeSettingsPatch,
    ) -> Result<AcmeSettings, Error> {
        self.call(&endpoints::PATCH_ACME, [], &(), patch).await
    }
}
