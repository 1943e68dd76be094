//! In-process access to the control API, for components that act on behalf of a user.

use std::sync::Arc;

use axum::Router;
use smr_listener::{Admission, Counted, Http, ShutdownSignals};
use smr_pki::Identity;
use tokio::io::DuplexStream;

use crate::connection;

/// Buffer size in each direction.
const BUFFER_BYTES: usize = 64 * 1024;

/// A factory for in-process connections to the control API.
#[derive(Clone)]
pub struct InProcessApi {
    pub(crate) router: Router,
    pub(crate) http: Arc<Http>,
    pub(crate) signals: ShutdownSignals,
    pub(crate) admission: Admission,
}

impl InProcessApi {
    /// Opens a plain HTTP connection authenticated as `identity`. Its requests undergo the same
    /// revocation, expiry and role checks as those on a TLS connection, and share their quotas.
    pub fn connect(&self, identity: Identity) -> DuplexStream {
        let (server, client) = tokio::io::duplex(BUFFER_BYTES);
        let (id, priority) = connection::client(&identity);
        let Some(pass) = self.admission.admit(id, priority) else { return client };
        let service = connection::service(Some(Ok(Arc::new(identity))), self.router.clone());
        let service = Counted::new(service, pass.clone(), connection::explain);
        let (http, signals) = (Arc::clone(&self.http), self.signals.clone());
        tokio::spawn(async move {
            pass.limit_if_refused(http.serve_stream(server, signals, service)).await
        });
        client
    }
}
