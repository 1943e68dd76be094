//! The HTTP proxy for routes, and the TCP and UDP relay for published ports.
//!
//! Start reading at [`Proxy`]. `server` accepts connections, `connection` runs HTTP on them,
//! `handler` decides about each request, and `forward` sends it through a pooled connection of
//! `upstream`. [`Relay`] is independent of these: it forwards the clients of a published port whose
//! packets the kernel cannot translate.
//!
//! The crate knows no keyspace and orders no certificates. Its caller supplies complete tables of
//! routes, certificates and challenges whenever they change.
//!
//! Invariants:
//! - Bodies are streamed, never buffered, and a response is read only as fast as it is sent.
//! - A request that may have reached a backend is repeated only if its method is safe and it has no
//!   body.
//! - No spelling of a path gets past the route that owns the path.
//! - Pages tell visitors nothing about the cluster. Causes go to [`Proxy::problems`].
//! - A TLS handshake uses the certificate for the requested name, or fails. Only load balancers and
//!   clients that send no name get the fallback certificate.
//! - Clients cannot cause unbounded memory use, sockets or metric labels.
//!
//! ```no_run
//! use smr_proxy::{Backend, Options, Proxy, Route, Target};
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! # let shutdown = tokio_util::sync::CancellationToken::new();
//! let replica = Backend { address: "172.17.0.2:80".parse()?, id: "shop-web-1".into() };
//! let route = Route::new("shop.test", "containers/shop/web", Target::Replicas(vec![replica]));
//!
//! let proxy = Proxy::new(Options::default());
//! proxy.set_routes(vec![Route { tls: false, ..route }]);
//! let http = tokio::net::TcpListener::bind("0.0.0.0:80").await?;
//! proxy.serve(vec![http], Vec::new(), shutdown).await;
//! # Ok(())
//! # }
//! ```

mod activity;
mod admission;
mod atomic_instant;
mod auth;
mod backend_tls;
mod backlog;
mod balance;
mod body;
mod challenge;
mod checks;
mod compress;
mod connection;
mod distance;
mod exchange;
mod external;
mod finish;
mod forward;
mod forward_auth;
mod handler;
mod headers;
mod health;
mod host;
mod options;
mod outcomes;
mod pacing;
mod page;
mod path;
mod probe;
mod problems;
mod proxy;
mod proxy_header;
mod relay;
mod route;
mod server;
mod socket;
mod table;
mod target_trust;
mod telemetry;
mod tls;
mod tunnel;
mod upstream;

pub use challenge::Challenges;
pub use checks::{Finding, RouteCheck};
pub use health::{HEALTH_PATH, Health};
pub use options::{AccessLog, Limits, Options};
pub use outcomes::RouteOutcomes;
pub use problems::Problem;
pub use proxy::Proxy;
pub use relay::{ProxyProtocol, Relay, RelayConfig, Transport};
pub use route::{Backend, BackendProtocol, BasicAuth, ForwardAuth, Route, Target, TargetCas};
pub use rustls::sign::CertifiedKey;
pub use telemetry::{ACCESS_LOG_TARGET, DURATION_BUCKETS, DURATION_METRIC};
pub use tls::{Certificate, CertificateError, certified_key, challenge_key};
pub use upstream::Outage;
