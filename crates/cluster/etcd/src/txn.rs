//! Translates etcd transactions to keyspace transactions, and their results back.

use smr_state::{
    CmpOp, Compare, Op, OpResponse, Put, RangeQuery, Revision, Target, Txn, TxnOutcome,
};
use tonic::Status;

use crate::{
    area, convert,
    proto::etcdserverpb::{
        self, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
        RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
    range,
    shared::Shared,
    status,
};

/// Translates a request into a keyspace transaction.
pub(crate) fn translate(shared: &Shared, request: &TxnRequest) -> Result<Txn, Status> {
    let ops = |ops: &[RequestOp]| -> Result<Vec<Op>, Status> {
        ops.iter().map(|op| operation(shared, op)).collect()
    };
    Ok(Txn {
        compares: request
            .compare
            .iter()
            .map(|compare| translate_compare(shared, compare))
            .collect::<Result<_, _>>()?,
        then: ops(&request.success)?,
        otherwise: ops(&request.failure)?,
    })
}

/// Returns whether neither branch writes.
pub(crate) fn only_reads(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(Request::RequestRange(_)) | None => true,
        Some(Request::RequestTxn(txn)) => only_reads(txn),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => false,
    })
}

/// Returns whether every operation is a serializable read, which the local copy can serve.
pub(crate) fn serializable(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(Request::RequestRange(range)) => range.serializable,
        Some(Request::RequestTxn(_) | Request::RequestPut(_) | Request::RequestDeleteRange(_))
        | None => false,
    })
}

fn operation(shared: &Shared, op: &RequestOp) -> Result<Op, Status> {
    match &op.request {
        Some(Request::RequestRange(request)) => {
            shared.check_views(&shared.target(&request.key, &request.range_end))?;
            Ok(read(shared, request))
        }
        Some(Request::RequestPut(request)) => put(shared, request),
        Some(Request::RequestDeleteRange(request)) => delete(shared, request),
        Some(Request::RequestTxn(request)) => Ok(Op::txn(translate(shared, request)?)),
        None => Err(status::key_not_found()),
    }
}

fn read(shared: &Shared, request: &RangeRequest) -> Op {
    // Compaction matters only in the branch that runs, so let the keyspace check it. It would
    // accept the newest compacted revision, so map that to an older one.
    let revision = match Revision::try_from(request.revision) {
        Ok(0) => None,
        Ok(revision) if revision + 1 == shared.first_revision() => Some(revision - 1),
        Ok(revision) => Some(revision),
        // A negative revision means the current one outside a transaction; inside, etcd treats it
        // as compacted.
        Err(_) => (shared.first_revision() > 0).then_some(0),
    };
    let target = shared.target(&request.key, &request.range_end);
    match target.views {
        Some(views) => Op::txn(range::areas(target.network, views, revision)),
        None => Op::Range(RangeQuery {
            range: target.network.unwrap_or_else(area::impossible_key),
            revision,
            ..range::options(request)
        }),
    }
}

/// Translates a put request.
pub(crate) fn put(shared: &Shared, request: &PutRequest) -> Result<Op, Status> {
    shared.may_write(&request.key, &[])?;
    let key = String::from_utf8(request.key.to_vec())
        .map_err(|_| Status::invalid_argument("etcdserver: keys must be valid UTF-8"))?;
    Ok(Op::Put(Put {
        key,
        value: request.value.to_vec(),
        lease: request.lease as u64,
        prev_kv: request.prev_kv,
        keep_value: request.ignore_value,
        keep_lease: request.ignore_lease,
    }))
}

/// Translates a delete request.
pub(crate) fn delete(shared: &Shared, request: &DeleteRangeRequest) -> Result<Op, Status> {
    shared.may_write(&request.key, &request.range_end)?;
    let target = shared.target(&request.key, &request.range_end);
    let range = target.network.unwrap_or_else(area::impossible_key);
    Ok(Op::DeleteRange { range, prev_kv: request.prev_kv })
}

fn translate_compare(shared: &Shared, compare: &etcdserverpb::Compare) -> Result<Compare, Status> {
    let invalid = |_| Status::invalid_argument("etcdserver: invalid compare");
    let result = CompareResult::try_from(compare.result).map_err(invalid)?;
    let target = CompareTarget::try_from(compare.target).map_err(invalid)?;
    let keys = shared.target(&compare.key, &compare.range_end);
    shared.check_views(&keys)?;
    if keys.views.is_some() && target == CompareTarget::Value {
        return Err(status::compare_of_view("comparing the value of a `custom` object"));
    }
    let range = keys.exact().ok_or_else(|| {
        status::compare_of_view("comparing keys outside the `custom` objects of a single prefix")
    })?;
    let op = match result {
        CompareResult::Equal => CmpOp::Equal,
        CompareResult::Greater => CmpOp::Greater,
        CompareResult::Less => CmpOp::Less,
        CompareResult::NotEqual => CmpOp::NotEqual,
    };
    let (op, target) = match (target, &compare.target_union) {
        (CompareTarget::Value, union) => {
            let value = match union {
                Some(TargetUnion::Value(value)) => value.to_vec(),
                _ => Vec::new(),
            };
            (op, Target::Value(value))
        }
        (CompareTarget::Version, union) => {
            let wanted = if let Some(TargetUnion::Version(n)) = union { *n } else { 0 };
            compare_number(op, wanted, Target::Version)
        }
        (CompareTarget::Create, union) => {
            let wanted = if let Some(TargetUnion::CreateRevision(n)) = union { *n } else { 0 };
            compare_number(op, wanted, Target::CreateRevision)
        }
        (CompareTarget::Mod, union) => {
            let wanted = if let Some(TargetUnion::ModRevision(n)) = union { *n } else { 0 };
            compare_number(op, wanted, Target::ModRevision)
        }
        (CompareTarget::Lease, union) => {
            let wanted = if let Some(TargetUnion::Lease(n)) = union { *n } else { 0 };
            (op, Target::Lease(wanted as u64))
        }
    };
    Ok(Compare { range, op, target })
}

/// Translates a compare of an unsigned stored number with an operand that may be negative.
fn compare_number(op: CmpOp, wanted: i64, target: fn(u64) -> Target) -> (CmpOp, Target) {
    match (u64::try_from(wanted), op) {
        (Ok(wanted), op) => (op, target(wanted)),
        (Err(_), CmpOp::Greater | CmpOp::NotEqual) => (CmpOp::NotEqual, target(u64::MAX)),
        (Err(_), CmpOp::Less | CmpOp::Equal) => (CmpOp::Equal, target(u64::MAX)),
    }
}

/// Builds the response to a transaction.
pub(crate) fn response(shared: &Shared, request: &TxnRequest, outcome: TxnOutcome) -> TxnResponse {
    let end = outcome.revision;
    // The keyspace reports only the final revision; etcd reports the revision as of each operation.
    let base_revision = if has_changes(&outcome) { end - 1 } else { end };
    let mut changed = false;
    let responses =
        op_responses(request, outcome.succeeded, outcome.responses, base_revision, &mut changed);
    TxnResponse { header: shared.header(end), succeeded: outcome.succeeded, responses }
}

fn has_changes(outcome: &TxnOutcome) -> bool {
    outcome.responses.iter().any(|response| match response {
        OpResponse::Put { .. } => true,
        OpResponse::DeleteRange { deleted, .. } => *deleted > 0,
        OpResponse::Range(_) => false,
        OpResponse::Txn(nested) => has_changes(nested),
    })
}

fn op_responses(
    request: &TxnRequest,
    succeeded: bool,
    responses: Vec<OpResponse>,
    base: Revision,
    changed: &mut bool,
) -> Vec<ResponseOp> {
    let ops = if succeeded { &request.success } else { &request.failure };
    let convert = |(op, response): (&RequestOp, OpResponse)| {
        let response = match (&op.request, response) {
            (_, OpResponse::Put { prev }) => {
                *changed = true;
                let mut put = put_response(prev);
                put.header = plain_header(base + 1);
                Response::ResponsePut(put)
            }
            (_, OpResponse::DeleteRange { deleted, prev }) => {
                *changed |= deleted > 0;
                let mut delete = delete_response(deleted, prev);
                delete.header = plain_header(base + u64::from(*changed));
                Response::ResponseDeleteRange(delete)
            }
            (Some(Request::RequestRange(request)), OpResponse::Range(outcome)) => {
                let header = plain_header(base + u64::from(*changed));
                Response::ResponseRange(RangeResponse {
                    header,
                    ..range::response(request, outcome)
                })
            }
            (Some(Request::RequestRange(request)), OpResponse::Txn(areas)) => {
                let outcome = range::gather(request, areas.responses, base);
                let header = plain_header(base + u64::from(*changed));
                Response::ResponseRange(RangeResponse {
                    header,
                    ..range::response(request, outcome)
                })
            }
            (Some(Request::RequestTxn(request)), OpResponse::Txn(nested)) => {
                let succeeded = nested.succeeded;
                let responses = op_responses(request, succeeded, nested.responses, base, changed);
                let header = plain_header(0);
                Response::ResponseTxn(TxnResponse { header, succeeded, responses })
            }
            // Unreachable: the keyspace returns the matching response type for each operation.
            (_, OpResponse::Range(_) | OpResponse::Txn(_)) => return ResponseOp::default(),
        };
        ResponseOp { response: Some(response) }
    };
    ops.iter().zip(responses).map(convert).collect()
}

/// Returns the header of an operation's response, which has only a revision.
fn plain_header(revision: Revision) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision: revision as i64, ..ResponseHeader::default() })
}

/// Builds a put response, without a header.
pub(crate) fn put_response(prev: Option<smr_state::KeyValue>) -> PutResponse {
    PutResponse { header: None, prev_kv: prev.map(convert::kv) }
}

/// Builds a delete response, without a header.
pub(crate) fn delete_response(deleted: u64, prev: Vec<smr_state::KeyValue>) -> DeleteRangeResponse {
    let prev_kvs = prev.into_iter().map(convert::kv).collect();
    DeleteRangeResponse { header: None, deleted: deleted as i64, prev_kvs }
}
