//! The `KV` service.

use smr_state::{OpResponse, Txn};
use tonic::{Request, Response, Status};

use crate::{
    check,
    proto::etcdserverpb::{
        CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
        PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse, kv_server::Kv,
    },
    range,
    shared::Shared,
    status, txn,
};

pub(crate) struct KvService(pub(crate) Shared);

impl KvService {
    fn check_size(&self, message: &impl prost::Message) -> Result<(), Status> {
        let fits = message.encoded_len() <= self.0.options.limits.request_bytes;
        if fits { Ok(()) } else { Err(status::too_large()) }
    }
}

#[tonic::async_trait]
impl Kv for KvService {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        self.0.require_leader(&request)?;
        let request = request.into_inner();
        check::range(&request)?;
        if !request.serializable {
            self.0.barrier().await?;
        }
        range::read(&self.0, &request).map(Response::new)
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.0.require_leader(&request)?;
        let request = request.into_inner();
        check::put(&request)?;
        let op = txn::put(&self.0, &request)?;
        self.check_size(&request)?;
        let outcome = match self.0.commit(Txn::new().then(op)).await {
            Ok(outcome) => outcome,
            // etcd reports a missing lease before a missing key.
            Err(error)
                if request.lease != 0 && error.message() == status::key_not_found().message() =>
            {
                let lease =
                    self.0.store().lease(request.lease as u64).map_err(status::from_store_error)?;
                return Err(if lease.is_some() { error } else { status::lease_not_found() });
            }
            Err(error) => return Err(error),
        };
        let prev = match outcome.responses.into_iter().next() {
            Some(OpResponse::Put { prev }) => prev,
            _ => None,
        };
        let header = self.0.header(outcome.revision);
        Ok(Response::new(PutResponse { header, ..txn::put_response(prev) }))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.0.require_leader(&request)?;
        let request = request.into_inner();
        check::delete(&request)?;
        let op = txn::delete(&self.0, &request)?;
        let outcome = self.0.commit(Txn::new().then(op)).await?;
        let (deleted, prev) = match outcome.responses.into_iter().next() {
            Some(OpResponse::DeleteRange { deleted, prev }) => (deleted, prev),
            _ => (0, Vec::new()),
        };
        let header = self.0.header(outcome.revision);
        Ok(Response::new(DeleteRangeResponse { header, ..txn::delete_response(deleted, prev) }))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.0.require_leader(&request)?;
        let request = request.into_inner();
        check::txn(&request, self.0.options.limits.txn_ops)?;
        let translated = txn::translate(&self.0, &request)?;
        let outcome = if txn::only_reads(&request) {
            if !txn::serializable(&request) {
                self.0.barrier().await?;
            }
            self.0.read(&translated)?
        } else {
            self.check_size(&request)?;
            self.0.commit(translated).await?
        };
        Ok(Response::new(txn::response(&self.0, &request, outcome)))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        self.0.require_write_access()?;
        self.0.require_leader(&request)?;
        let wanted = request.into_inner().revision;
        self.0.barrier().await?;
        // etcd's compaction revision stays readable, so the keyspace compacts up to the one before
        // it.
        let first = self.0.first_revision() as i64;
        if wanted <= first && first > 0 || wanted < 0 {
            return Err(status::compacted());
        }
        if wanted > self.0.store().revision() as i64 {
            return Err(status::future_revision());
        }
        if wanted > 1 {
            self.0.store().compact(wanted as u64 - 1).await.map_err(status::from_store_error)?;
        }
        Ok(Response::new(CompactionResponse { header: self.0.header_now() }))
    }
}
