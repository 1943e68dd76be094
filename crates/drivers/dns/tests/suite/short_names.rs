//! Tests of short names, which depend on the querying container, including just after it starts.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use crate::support::{Upstream, answer_to, ask, serve, summarize, until};
use hickory_proto::op::ResponseCode;
use smr_dns::{ClientContainer, Server};

/// Starts an upstream that knows only `intranet.corp.example`.
async fn upstream() -> Upstream {
    let answer = |question: &hickory_proto::op::Message, _| {
        let is_known = question.queries[0].name().to_ascii() == "intranet.corp.example.";
        vec![if is_known {
            answer_to(question, ResponseCode::NoError, &[(60, [192, 0, 2, 7])])
        } else {
            answer_to(question, ResponseCode::NXDomain, &[])
        }]
    };
    Upstream::start(answer).await
}

/// Registers the test process as a container in a group.
fn asks(server: &Server, group: &str) {
    let asker = Arc::new(ClientContainer::new(group, ["cluster"]).unwrap());
    server.set_clients(HashMap::from([(IpAddr::from([127, 0, 0, 1]), asker)]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_from_a_not_yet_known_container_waits() {
    let upstream = upstream().await;
    let (server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    server.allow(&["127.0.0.0/8".parse().unwrap()]);
    let asked = tokio::spawn(async move { summarize(&ask(address, "web.").await) });
    until("the question came", || server.stats().queries > 0).await;
    asks(&server, "shop");
    let (code, addresses) = asked.await.unwrap();
    assert_eq!((code, addresses.len()), (ResponseCode::NoError, 1));
    assert_eq!(upstream.asked(), 0);
    server.set_clients(HashMap::new());
    // An unmanaged container is never reported. Its query is forwarded after the wait, and
    // immediately from then on.
    for asked in 1..=5 {
        assert_eq!(summarize(&ask(address, "web.").await).0, ResponseCode::NXDomain);
        assert_eq!(upstream.asked(), asked);
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_label_is_resolved_under_the_search_domains_of_the_host() {
    let upstream = upstream().await;
    let (server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    asks(&server, "shop");
    assert_eq!(summarize(&ask(address, "intranet.").await).0, ResponseCode::NXDomain);
    server.set_search(&["none.example".to_owned(), "corp.example".to_owned()]);
    let found = summarize(&ask(address, "intranet.").await);
    assert_eq!(found, (ResponseCode::NoError, vec![("192.0.2.7".to_owned(), 60)]));
    assert_eq!(summarize(&ask(address, "nobody.").await).0, ResponseCode::NXDomain);
    assert_eq!(summarize(&ask(address, "web.").await).1.len(), 1, "the cluster comes first");
    server.set_clients(HashMap::new());
    assert_eq!(summarize(&ask(address, "intranet.").await).0, ResponseCode::NXDomain);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_search_domain_of_a_container_has_its_short_names_from_the_start() {
    let upstream = upstream().await;
    let (server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    server.allow(&["127.0.0.0/8".parse().unwrap()]);
    let name = "web.cluster.svc.private.";
    let asked = tokio::spawn(async move { summarize(&ask(address, name).await) });
    until("the question came", || server.stats().queries > 0).await;
    asks(&server, "shop");
    let short = summarize(&ask(address, "web.").await);
    assert_eq!((asked.await.unwrap(), short.1.len()), (short.clone(), 1));
    assert_eq!(summarize(&ask(address, name).await), short);
    server.set_clients(HashMap::new());
    assert_eq!(summarize(&ask(address, name).await).0, ResponseCode::NXDomain);
    assert_eq!(upstream.asked(), 0);
    server.stop().await;
}
