//! Short names that cannot be answered immediately: queries from a container that has just started,
//! and single labels that are tried under the host's search domains.
//!
//! The engine reports a container only after its process is running, so a query can arrive before
//! its source address is known. Answering that `db` does not exist would crash such a program,
//! again on every restart. The server therefore waits briefly for the container to be reported.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hickory_proto::{op::Message, rr::RData};
use tokio::time::timeout;

use super::handler::{QueryHandler, ServerState, Transport};
use crate::{
    answer::{answer, answer_short},
    name::MAX_NAME_LEN,
    wire::{self, OPT_LENGTH, Query, flag, kind, rcode},
    zone::{ClientContainer, NameLookup, record},
};

/// The maximum wait for a querying container to be reported. Clients retry after 5 s.
const CLIENT_WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to skip the wait for an address after it timed out. The entry expires because a managed
/// container may get the address later.
const UNMANAGED_CLIENT_TTL: Duration = Duration::from_secs(60);

/// The addresses of containers that smr did not start, each with its expiry.
#[derive(Debug, Default)]
pub(super) struct UnmanagedClients(Mutex<HashMap<IpAddr, u64>>);

impl UnmanagedClients {
    fn contains(&self, address: IpAddr, now: u64) -> bool {
        self.lock().get(&address.to_canonical()).is_some_and(|until| now < *until)
    }

    fn add(&self, address: IpAddr, now: u64) {
        let mut all = self.lock();
        all.retain(|_, until| now < *until);
        all.insert(address.to_canonical(), now + UNMANAGED_CLIENT_TTL.as_millis() as u64);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<IpAddr, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ServerState {
    /// Returns the container that sent the query.
    pub(super) fn client(&self, source: SocketAddr) -> Option<&Arc<ClientContainer>> {
        self.clients.get(&source.ip().to_canonical())
    }

    /// Returns whether the query must wait for its container or needs the search domains.
    pub(super) fn needs_slow_path(
        &self,
        query: &Query,
        source: SocketAddr,
        (unmanaged, now): (&UnmanagedClients, u64),
    ) -> bool {
        if !query.has_flag(flag::RD) {
            return false;
        }
        let is_searched =
            !self.search.is_empty() && is_single_label(query) && !self.is_cluster_only(source);
        match self.client(source) {
            Some(_) => is_searched,
            None => {
                let (zone, name) = (&self.zone, query.name());
                (is_searched || zone.may_be_object(name) || zone.missed_search(name).is_some())
                    && self.access.may_be_container(source.ip())
                    && !unmanaged.contains(source.ip(), now)
            }
        }
    }
}

impl QueryHandler {
    /// Answers a short name. Returns `None` if the query should be forwarded unchanged.
    pub(super) async fn resolve_short_name(
        &self,
        packet: &[u8],
        query: &Query,
        (source, transport): (SocketAddr, Transport),
    ) -> Option<Vec<u8>> {
        let limit = transport.limit(query);
        if !matches!(self.view().zone.find(query.name()), NameLookup::OutsideZone) {
            // A missed search. It is never forwarded, whether or not the container is reported.
            self.wait_for_client(source).await;
            let (view, rotation, mut out) = (self.view(), self.next_rotation(), Vec::new());
            let client =
                view.client(source).filter(|_| view.zone.missed_search(query.name()).is_some());
            let is_answered = client.is_some_and(|it| {
                answer_short(&mut out, packet, query, (&view.zone, it), rotation, limit)
            }) || answer(&mut out, packet, query, &view.zone, rotation, limit);
            return is_answered.then_some(out);
        }
        {
            let (view, unmanaged) = (self.view(), (&self.unmanaged, self.forwarder.now()));
            // The container may have been reported since the fast path deferred the query.
            let is_known = query.has_flag(flag::RD) && view.client(source).is_some();
            let is_ours = is_known || view.needs_slow_path(query, source, unmanaged);
            if !view.zone.may_be_short(query.name()) || !is_ours {
                return None;
            }
        }
        self.wait_for_client(source).await;
        let search = {
            let view = self.view();
            let client = view.client(source)?;
            let mut out = Vec::new();
            let rotation = self.next_rotation();
            if answer_short(&mut out, packet, query, (&view.zone, client), rotation, limit) {
                return Some(out);
            }
            if !is_single_label(query) || view.is_cluster_only(source) {
                return None;
            }
            view.search.clone()
        };
        for domain in search.iter() {
            if let Some(answer) = self.resolve_under(domain, packet, query, limit).await {
                return Some(answer);
            }
        }
        None
    }

    /// Waits until the container at `source` is reported, or else marks it as unmanaged.
    async fn wait_for_client(&self, source: SocketAddr) {
        let mut changes = self.clients_changed.subscribe();
        let known = async {
            while self.view().client(source).is_none() && changes.changed().await.is_ok() {}
        };
        if timeout(CLIENT_WAIT_TIMEOUT, known).await.is_err() {
            self.unmanaged.add(source.ip(), self.forwarder.now());
        }
    }

    /// Resolves a single label under `domain` and returns a response with its addresses, or `None`
    /// if the name does not exist.
    async fn resolve_under(
        &self,
        domain: &[u8],
        packet: &[u8],
        query: &Query,
        limit: usize,
    ) -> Option<Vec<u8>> {
        let name = [query.name().strip_suffix(&[0])?, domain].concat();
        if name.len() > MAX_NAME_LEN {
            return None;
        }
        let question = Query::new(query.id, &name, query.kind);
        let entry = self.forwarder.resolve(&question).await?;
        let request =
            [&[0; wire::HEADER_LEN], name.as_slice(), &query.kind.to_be_bytes(), &[0, 1]].concat();
        let mut response = Vec::new();
        entry.write(&mut response, &request, &question, self.forwarder.now(), wire::TCP_SIZE);
        if wire::u16_at(&response, 2)? & 15 != rcode::OK {
            return None;
        }
        let mut out = Vec::new();
        wire::begin_response(&mut out, query, packet, 0, rcode::OK);
        let budget = limit.saturating_sub(if query.edns.is_some() { OPT_LENGTH } else { 0 });
        let mut count = 0;
        for answer in Message::from_vec(&response).ok()?.answers {
            let data = match (&answer.data, query.kind) {
                (RData::A(address), kind::A) => address.octets().to_vec(),
                (RData::AAAA(address), kind::AAAA) => address.octets().to_vec(),
                _ => continue,
            };
            let record = record(query.kind, answer.ttl, &data);
            if out.len() + 2 + record.len() > budget {
                out[2] |= (flag::TC >> 8) as u8;
                break;
            }
            out.extend_from_slice(&[0xc0, wire::HEADER_LEN as u8]);
            out.extend_from_slice(&record);
            count += 1;
        }
        let opt = wire::push_opt(&mut out, query.edns, 0);
        wire::set_counts(&mut out, [count, 0, opt]);
        Some(out)
    }
}

/// Returns whether this is an A or AAAA query for a single label.
fn is_single_label(query: &Query) -> bool {
    let first = query.name().first().map_or(0, |length| usize::from(*length));
    first > 0 && query.name().len() == first + 2 && matches!(query.kind, kind::A | kind::AAAA)
}
