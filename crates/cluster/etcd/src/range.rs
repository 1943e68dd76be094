//! Range requests.

use smr_state::{
    KeyRange, KeyValue, Op, OpResponse, RangeOutcome, RangeQuery, Revision, Sort, SortOrder,
    SortTarget, Txn,
};
use tonic::Status;

use crate::{
    area, convert,
    proto::etcdserverpb::{RangeRequest, RangeResponse, range_request},
    shared::Shared,
    status,
};

/// Serves a range request from the local copy.
pub(crate) fn read(shared: &Shared, request: &RangeRequest) -> Result<RangeResponse, Status> {
    let target = shared.target(&request.key, &request.range_end);
    shared.check_views(&target)?;
    let query = query(shared, request, area::impossible_key())?;
    let outcome = match (target.network, target.views) {
        (None, None) => shared.range(&query)?,
        (Some(range), None) => shared.range(&RangeQuery { range, ..query })?,
        (network, Some(views)) => {
            let outcome = shared.read(&areas(network, views, query.revision))?;
            gather(request, outcome.responses, outcome.revision)
        }
    };
    let revision = outcome.revision;
    Ok(RangeResponse { header: shared.header(revision), ..response(request, outcome) })
}

/// Builds a transaction that reads all keys in a request's areas. [`gather`] turns its responses
/// into the result.
pub(crate) fn areas(network: Option<KeyRange>, views: KeyRange, revision: Option<Revision>) -> Txn {
    network.into_iter().chain([views]).fold(Txn::new(), |txn, range| {
        txn.then(Op::range(RangeQuery { revision, ..RangeQuery::new(range) }))
    })
}

/// Merges the keys read from several areas into the result of a request.
pub(crate) fn gather(
    request: &RangeRequest,
    responses: Vec<OpResponse>,
    revision: Revision,
) -> RangeOutcome {
    let found = responses.into_iter().flat_map(|response| match response {
        OpResponse::Range(outcome) => outcome.kvs,
        _ => Vec::new(),
    });
    select(request, &options(request), found.filter_map(area::to_visible).collect(), revision)
}

/// Builds the response, without a header.
pub(crate) fn response(request: &RangeRequest, mut outcome: RangeOutcome) -> RangeResponse {
    if sorts_after_limit(request) {
        sort(request, &mut outcome.kvs);
        outcome.more = outcome.kvs.len() as i64 > request.limit;
        outcome.kvs.truncate(usize::try_from(request.limit).unwrap_or(0));
        if request.keys_only {
            outcome.kvs.iter_mut().for_each(|kv| kv.value = Vec::new());
        }
    }
    RangeResponse {
        header: None,
        kvs: outcome.kvs.into_iter().map(convert::kv).collect(),
        more: outcome.more,
        count: outcome.count as i64,
    }
}

/// Returns whether the request has a limit and a sort target but no sort order. etcd then takes
/// `limit + 1` keys in key order and sorts only those.
fn sorts_after_limit(request: &RangeRequest) -> bool {
    request.limit > 0
        && request.sort_order() == range_request::SortOrder::None
        && request.sort_target() != range_request::SortTarget::Key
        && request.min_mod_revision == 0
        && request.max_mod_revision == 0
        && request.min_create_revision == 0
        && request.max_create_revision == 0
}

fn sort(request: &RangeRequest, kvs: &mut [KeyValue]) {
    match request.sort_target() {
        range_request::SortTarget::Key => kvs.sort_by(|a, b| a.key.cmp(&b.key)),
        range_request::SortTarget::Version => kvs.sort_by_key(|kv| kv.version),
        range_request::SortTarget::Create => kvs.sort_by_key(|kv| kv.create_revision),
        range_request::SortTarget::Mod => kvs.sort_by_key(|kv| kv.mod_revision),
        range_request::SortTarget::Value => kvs.sort_by(|a, b| a.value.cmp(&b.value)),
    }
}

/// Converts a request into a query of stored keys.
pub(crate) fn query(
    shared: &Shared,
    request: &RangeRequest,
    range: KeyRange,
) -> Result<RangeQuery, Status> {
    let revision = Revision::try_from(request.revision).ok().filter(|revision| *revision > 0);
    if let Some(revision) = revision
        && revision < shared.first_revision()
    {
        return Err(status::compacted());
    }
    Ok(RangeQuery { range, revision, ..options(request) })
}

/// Converts a request's options, without keys and revision. Preserves etcd's meaning of filter
/// values that match everything or nothing.
pub(crate) fn options(request: &RangeRequest) -> RangeQuery {
    let mut query = RangeQuery::new(area::impossible_key());
    query.limit = usize::try_from(request.limit).unwrap_or(0);
    query.keys_only = request.keys_only;
    query.count_only = request.count_only;
    query.sort.target = match request.sort_target() {
        range_request::SortTarget::Key => SortTarget::Key,
        range_request::SortTarget::Version => SortTarget::Version,
        range_request::SortTarget::Create => SortTarget::CreateRevision,
        range_request::SortTarget::Mod => SortTarget::ModRevision,
        range_request::SortTarget::Value => SortTarget::Value,
    };
    query.sort.order = match request.sort_order() {
        range_request::SortOrder::None | range_request::SortOrder::Ascend => SortOrder::Ascending,
        range_request::SortOrder::Descend => SortOrder::Descending,
    };
    let at_least = |bound: i64| Revision::try_from(bound).unwrap_or(0);
    // A negative maximum matches nothing, and so does 1, because no key is that old.
    let at_most = |bound: i64| Revision::try_from(bound).unwrap_or(1);
    query.min_mod_revision = at_least(request.min_mod_revision);
    query.max_mod_revision = at_most(request.max_mod_revision);
    query.min_create_revision = at_least(request.min_create_revision);
    query.max_create_revision = at_most(request.max_create_revision);
    if sorts_after_limit(request) {
        query.sort = Sort::default();
        query.limit = query.limit.saturating_add(1);
        query.keys_only = false;
    }
    query
}

/// Filters, sorts and limits keys from several areas, as the keyspace does for a single range.
fn select(
    request: &RangeRequest,
    query: &RangeQuery,
    mut kvs: Vec<KeyValue>,
    revision: Revision,
) -> RangeOutcome {
    let count = kvs.len();
    if query.count_only {
        return RangeOutcome { revision, count, ..RangeOutcome::default() };
    }
    let within =
        |value: Revision, min: Revision, max: Revision| value >= min && (max == 0 || value <= max);
    kvs.retain(|kv| {
        within(kv.mod_revision, query.min_mod_revision, query.max_mod_revision)
            && within(kv.create_revision, query.min_create_revision, query.max_create_revision)
    });
    kvs.sort_by(|a, b| a.key.cmp(&b.key));
    if query.sort != Sort::default() {
        sort(request, &mut kvs);
    }
    if query.sort.order == SortOrder::Descending {
        kvs.reverse();
    }
    let more = query.limit > 0 && kvs.len() > query.limit;
    if more {
        kvs.truncate(query.limit);
    }
    if query.keys_only {
        for kv in &mut kvs {
            kv.value = Vec::new();
        }
    }
    RangeOutcome { revision, kvs, more, count }
}
