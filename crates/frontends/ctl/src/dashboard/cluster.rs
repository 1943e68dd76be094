//! An adapter that gives the dashboard access to the user's contexts.

use std::{sync::Arc, time::Duration};

use smr_cli_runtime::settings::Settings;
use smr_client::Client;
use smr_dashboard::{ApiCluster, ClusterSession, Contexts, to_api_error};
use smr_pki::ContextStore;
use smr_wire::{ApiError, Code};

/// How long pages may call themselves live while their node is gone.
const SILENCE_LIMIT: Duration = Duration::from_secs(10);

/// All of the user's contexts, with the selected one first.
pub(super) struct UserContexts {
    store: ContextStore,
    first: String,
}

impl UserContexts {
    pub(super) fn new(settings: &Settings, first: &str) -> Self {
        Self { store: settings.contexts.clone(), first: first.to_owned() }
    }
}

impl Contexts for UserContexts {
    fn names(&self) -> Result<Vec<String>, ApiError> {
        let mut names = self.store.list().map_err(|err| context_error(&err))?;
        names.retain(|name| *name != self.first);
        names.insert(0, self.first.clone());
        Ok(names)
    }

    fn open(&self, name: &str) -> Result<ClusterSession, ApiError> {
        let context = self.store.get(name).map_err(|err| context_error(&err))?;
        let credentials = context.credentials().map_err(|err| context_error(&err))?;
        let client = Client::with_failover(&context, self.store.other_nodes(&context), |_, _| {})
            .map_err(to_api_error)?;
        let user = credentials.identity();
        Ok(ClusterSession {
            cluster: Arc::new(ApiCluster(client.with_silence_limit(SILENCE_LIMIT))),
            api: context.api_url().to_owned(),
            user: user.name.clone(),
            role: user.role.as_str().to_owned(),
            expires: user.not_after,
        })
    }
}

fn context_error(error: &smr_pki::ContextError) -> ApiError {
    let hint = "`smrctl context` lists the available contexts";
    ApiError::new(Code::NotFound, error.to_string()).hint(hint)
}
