//! Opens the TLS connections that this crate speaks HTTP on itself.

use std::{sync::Arc, time::Duration};

use hyper_util::client::legacy::connect::HttpConnector;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tower::ServiceExt as _;

use crate::error::Cause;

/// The idle time before TCP probes, and between them. A laptop that has changed its network gets no reset.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
const KEEP_ALIVE_PROBES: u32 = 3;

/// Connects to the host of `url`. TCP and TLS each get `limit`, because the kernel of a frozen node still accepts.
pub(crate) async fn dial(
    url: &str,
    tls: Arc<ClientConfig>,
    limit: Duration,
) -> Result<TlsStream<TcpStream>, Cause> {
    let uri: http::Uri = url.parse()?;
    let name =
        ServerName::try_from(uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned())?;

    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEP_ALIVE));
    connector.set_keepalive_interval(Some(KEEP_ALIVE));
    connector.set_keepalive_retries(Some(KEEP_ALIVE_PROBES));

    let timed_out = |_| "operation timed out";
    let tcp = timeout(limit, connector.oneshot(uri)).await.map_err(timed_out)??.into_inner();
    Ok(timeout(limit, TlsConnector::from(tls).connect(name, tcp)).await.map_err(timed_out)??)
}
