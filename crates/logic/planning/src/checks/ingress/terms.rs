//! Warns that the first route with a public host name implies accepting a CA's terms of service.

use smr_keyspace::ACME_SETTINGS;
use smr_model::{
    Definition,
    spec::{Route, RouteTls},
};
use smr_wire::{AcmeSettings, Warning};

use crate::{Error, Planner, Replacement, checks::ingress::containers};

fn acme_route(definition: &Definition) -> Option<&Route> {
    let mut routes = containers(definition)?.routes.iter();
    routes.find(|route| route.certificate.is_none() && route.effective_tls() == RouteTls::Acme)
}

impl Planner<'_> {
    /// Returns a warning if the request has a route that needs ACME, and no `stored` object has one.
    pub(crate) fn terms_warning<'a>(
        &self,
        request: &[Replacement<'_>],
        mut stored: impl Iterator<Item = &'a Definition>,
    ) -> Result<Option<Warning>, Error> {
        let route = request.iter().find_map(|it| acme_route(it.wanted));
        let Some(route) = route.filter(|_| stored.all(|it| acme_route(it).is_none())) else {
            return Ok(None);
        };
        let settings = self.row(&ACME_SETTINGS.view::<AcmeSettings>())?;
        // Only administrators may see the ACME directory URL, because it can identify an account.
        let ca = if settings.is_some_and(|it| !it.directory.is_empty()) {
            "the CA that was chosen with `smrctl acme set`"
        } else {
            "Let's Encrypt (https://letsencrypt.org/repository/)"
        };
        let host = &route.host;
        let message =
            format!("ordering the certificate for `{host}` accepts the terms of service of {ca}");
        Ok(Some(Warning { message }))
    }
}
