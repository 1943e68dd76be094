//! Consensus and pings have threads of their own.

use std::{convert::Infallible, sync::mpsc, thread, time::Duration};

use http::{Request, Response};
use http_body_util::BodyExt as _;
use smr_peer::{Api, OnBehalfOf, full};
use smr_pki::Role;
use smr_store::RpcKind;
use tokio::runtime::Builder;

use crate::fixture::{Cluster, Plan, call, ping};

fn thread_name() -> String {
    thread::current().name().unwrap().to_owned()
}

#[test]
fn pings_are_answered_while_the_threads_of_users_are_blocked() {
    let consensus = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("consensus")
        .enable_all()
        .build()
        .unwrap();
    // Both nodes serve users on the test's thread.
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let cluster = Cluster::new();
        let [first, second] = [1, 2].map(|id| {
            let api = tower::service_fn(|_| async {
                Ok::<_, Infallible>(Response::new(full(thread_name())))
            });
            let consensus = Some(consensus.handle().clone());
            let plan = Plan { api: Some(Api::new(api)), consensus, ..Plan::new(id) };
            cluster.node_with(plan, |_, _| Box::pin(async { Ok(thread_name().into_bytes()) }))
        });
        let peers = first.peers.clone();
        let served_by = call(&peers, 2, second.address(), RpcKind::AppendEntries, "").await;
        assert_eq!(served_by.unwrap(), b"consensus");
        let user = OnBehalfOf { user: "kim".to_owned(), role: Role::Viewer };
        let response = peers.proxy(2, &user, Request::get("/api").body(full("")).unwrap()).await;
        let served_by = response.unwrap().into_body().collect().await.unwrap().to_bytes();
        assert_eq!(served_by, thread_name());

        let (sender, answered) = mpsc::channel();
        consensus.spawn(async move { sender.send(peers.ping(2, &ping()).await.is_ok()).unwrap() });
        assert_eq!(answered.recv_timeout(Duration::from_secs(20)), Ok(true));
    });
}
