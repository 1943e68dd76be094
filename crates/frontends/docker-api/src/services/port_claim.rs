//! Gives each published port to one service, whichever nodes the requests arrive at.
//!
//! The stored services are the only record of which ports are taken, so two nodes could both find a
//! port free. A service with new ports is therefore stored only if [`ROUTE_CLAIM`] has not changed
//! since the others were read, in a transaction that rewrites it. The request that loses starts over.

use http::StatusCode;
use smr_control::{Error, RelayBody};
use smr_keyspace::ROUTE_CLAIM;
use smr_model::Definition;
use tokio::sync::Mutex;

use super::changes;
use crate::{
    call::{Call, read_json},
    reply::{Failure, Reply, full},
};

/// The maximum number of attempts. Each one that is lost means that another request has won.
const MAX_ATTEMPTS: usize = 100;
/// The status of an attempt that lost the claim.
const LOST: StatusCode = StatusCode::LOCKED;

/// Lets the requests to this node take turns, so that they compete only with those to other nodes.
static TURN: Mutex<()> = Mutex::const_new(());

pub(super) async fn create(call: Call, body: RelayBody) -> Reply {
    retry(call, body, changes::create).await
}

pub(super) async fn update(call: Call, body: RelayBody) -> Reply {
    retry(call, body, changes::update).await
}

async fn retry<F: Future<Output = Reply>>(
    call: Call,
    body: RelayBody,
    attempt: fn(Call, RelayBody) -> F,
) -> Reply {
    let request = read_json(body).await?.to_string();
    let _turn = TURN.lock().await;
    for _ in 0..MAX_ATTEMPTS {
        match attempt(call.clone(), full(request.clone())).await {
            Err(failure) if failure.status == LOST => {}
            reply => return reply,
        }
    }
    let message = "too many services are publishing ports at the same time; try again";
    Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, message))
}

/// The revision of [`ROUTE_CLAIM`] before the ports of other services were read.
pub(super) struct PortClaim(u64);

impl PortClaim {
    pub(super) async fn begin(call: &Call) -> Result<Self, Failure> {
        call.control().strict_barrier().await?;
        Ok(Self(call.control().revision_of(&ROUTE_CLAIM)?))
    }

    /// Stores a service whose object has this revision; 0 if it is new. The outer error is a lost
    /// claim, which the handler must return.
    pub(super) async fn store(
        self,
        call: &Call,
        service: Definition,
        revision: u64,
    ) -> Result<Result<(), Error>, Failure> {
        let control = call.control();
        let mut request = smr_control::ApplyRequest::at_revision(service, revision);
        request.preconditions.push(smr_control::Precondition::RouteClaim(self.0));
        match control.objects().apply_request(request, &call.actor).await {
            Err(Error::Contended { .. }) if control.revision_of(&ROUTE_CLAIM)? != self.0 => {
                Err(Failure::new(LOST, "another service has published a port"))
            }
            result => Ok(result.map(drop)),
        }
    }
}
