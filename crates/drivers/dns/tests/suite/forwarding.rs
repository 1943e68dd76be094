//! Tests of forwarding with healthy, dead, slow, broken and spoofing upstreams.

use std::{
    collections::{BTreeSet, HashSet},
    net::IpAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use crate::support::{
    Upstream, answer_to, ask, ask_tcp, message_to, over_tcp, serve, summarize, until, with_soa,
};
use futures_util::future::join_all;
use hickory_proto::op::ResponseCode;
use tokio::net::UdpSocket;

const HERE: [u8; 4] = [192, 0, 2, 1];

fn here() -> Vec<(String, u32)> {
    vec![("192.0.2.1".to_owned(), 60)]
}

async fn good() -> Upstream {
    Upstream::start(|question, _| vec![answer_to(question, ResponseCode::NoError, &[(60, HERE)])])
        .await
}

#[tokio::test]
async fn an_answer_is_cached_for_its_ttl() {
    let upstream = good().await;
    let (server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    for _ in 0..3 {
        let (code, answers) = summarize(&ask(address, "A.Example.").await);
        assert_eq!((code, answers[0].0.as_str()), (ResponseCode::NoError, "192.0.2.1"));
        assert!((58..=60).contains(&answers[0].1));
    }
    assert_eq!(upstream.asked(), 1);
    let stats = server.stats();
    assert_eq!((stats.cached, stats.forwarded, stats.cache_entries), (2, 1, 1));
    server.flush();
    ask(address, "a.example.").await;
    assert_eq!(upstream.asked(), 2);
    server.stop().await;
}

#[tokio::test]
async fn negative_answers_are_cached_if_they_have_a_ttl() {
    let upstream = Upstream::start(|question, _| {
        let name = question.queries[0].name().to_ascii();
        let code =
            if name.starts_with("no") { ResponseCode::NXDomain } else { ResponseCode::NoError };
        let message = message_to(question, code, &[]);
        vec![if name.contains("soa") { with_soa(message, 30) } else { message.to_vec().unwrap() }]
    })
    .await;
    let (_server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    for (name, code, asked) in [
        ("no-soa.example.", ResponseCode::NXDomain, 1),
        ("soa.example.", ResponseCode::NoError, 1),
        ("no.example.", ResponseCode::NXDomain, 2),
        ("empty.example.", ResponseCode::NoError, 2),
    ] {
        let before = upstream.asked();
        for _ in 0..2 {
            let answer = ask(address, name).await;
            assert_eq!(summarize(&answer), (code, vec![]), "{name}");
            assert_eq!(answer.authorities.len(), usize::from(name.contains("soa")));
        }
        assert_eq!(upstream.asked() - before, asked, "{name}");
    }
}

#[tokio::test]
async fn identical_queries_are_forwarded_once() {
    let held = Arc::new(Mutex::new(None));
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let upstream = socket.local_addr().unwrap();
    let (server, address) = serve(|it| it.upstreams = vec![upstream]);
    let (hold, hear) = (Arc::clone(&held), Arc::clone(&socket));
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        loop {
            let (length, from) = hear.recv_from(&mut buffer).await.unwrap();
            let message = hickory_proto::op::Message::from_vec(&buffer[..length]).unwrap();
            if message.queries[0].name().to_ascii() == "a.example." {
                *hold.lock().unwrap() = Some((message, from));
            }
        }
    });
    let askers = (0..50).map(|_| ask(address, "a.example."));
    let askers = tokio::spawn(join_all(askers.collect::<Vec<_>>()));
    until("all wait", || server.stats().coalesced == 49 && held.lock().unwrap().is_some()).await;
    // The shared query may have been resent in the meantime; answer the latest one.
    let (message, from) = held.lock().unwrap().take().unwrap();
    let answer = answer_to(&message, ResponseCode::NoError, &[(60, HERE)]);
    socket.send_to(&answer, from).await.unwrap();
    for answer in askers.await.unwrap() {
        assert_eq!(summarize(&answer), (ResponseCode::NoError, here()));
    }
    assert_eq!(server.stats().forwarded, 1);
}

#[tokio::test]
async fn a_dead_upstream_costs_little_and_is_left_out_until_it_answers() {
    let alive = Arc::new(AtomicBool::new(false));
    let state = Arc::clone(&alive);
    let dead = Upstream::start(move |question, _| {
        let answer = answer_to(question, ResponseCode::NoError, &[(60, HERE)]);
        if state.load(SeqCst) { vec![answer] } else { vec![] }
    })
    .await;
    let well = good().await;
    let (server, address) = serve(|it| {
        it.upstreams = vec![dead.address, well.address];
        it.forward.hedge_delay = Duration::from_millis(100);
        it.forward.probe_timeout = Duration::from_secs(1);
        it.forward.probe_interval = Duration::from_millis(50);
    });
    let began = Instant::now();
    assert_eq!(summarize(&ask(address, "a0.example.").await).1, here());
    assert!(began.elapsed() < Duration::from_millis(900), "{:?}", began.elapsed());
    for number in 1..5 {
        assert_eq!(summarize(&ask(address, &format!("a{number}.example.")).await).1, here());
    }
    until("it is left out", || !server.stats().upstreams[0].healthy).await;
    let before = dead.asked();
    for number in 5..10 {
        ask(address, &format!("a{number}.example.")).await;
    }
    assert_eq!(dead.asked(), before);
    alive.store(true, SeqCst);
    until("it is asked again", || server.stats().upstreams[0].healthy).await;
    ask(address, "a10.example.").await;
    assert_eq!(dead.asked(), before + 1);
}

#[tokio::test]
async fn a_refusing_upstream_falls_through_to_the_next() {
    let refuses =
        Upstream::start(|question, _| vec![answer_to(question, ResponseCode::Refused, &[])]).await;
    let fails =
        Upstream::start(|question, _| vec![answer_to(question, ResponseCode::ServFail, &[])]).await;
    let well = good().await;
    let (server, address) =
        serve(|it| it.upstreams = vec![refuses.address, fails.address, well.address]);
    assert_eq!(summarize(&ask(address, "a.example.").await), (ResponseCode::NoError, here()));
    server.set_upstreams(&[refuses.address]);
    assert_eq!(summarize(&ask(address, "b.example.").await).0, ResponseCode::Refused);
    server.set_upstreams(&[]);
    assert_eq!(summarize(&ask(address, "c.example.").await).0, ResponseCode::ServFail);
}

#[tokio::test]
async fn answers_with_another_id_or_question_are_ignored() {
    let upstream = Upstream::start(|question, _| {
        let mut wrong_id = message_to(question, ResponseCode::NoError, &[(60, [6, 6, 6, 6])]);
        wrong_id.metadata.id ^= 1;
        let mut other = crate::support::question("evil.example.");
        other.metadata.id = question.metadata.id;
        vec![
            wrong_id.to_vec().unwrap(),
            answer_to(&other, ResponseCode::NoError, &[(60, [6, 6, 6, 6])]),
            question.to_vec().unwrap(),
            answer_to(question, ResponseCode::NoError, &[(60, HERE)]),
        ]
    })
    .await;
    let (server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    assert_eq!(summarize(&ask(address, "a.example.").await), (ResponseCode::NoError, here()));
    assert_eq!(server.stats().upstreams[0].mismatched, 3);
}

#[tokio::test]
async fn a_truncated_answer_is_fetched_over_tcp() {
    let upstream = Upstream::start(|question, _| {
        let mut message = message_to(question, ResponseCode::NoError, &[]);
        message.metadata.truncation = true;
        vec![message.to_vec().unwrap()]
    })
    .await;
    over_tcp(upstream.address, |question| {
        let records: Vec<_> = (0..200).map(|number| (60, [192, 0, 2, number])).collect();
        answer_to(question, ResponseCode::NoError, &records)
    })
    .await;
    let (_server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    let answer = ask(address, "big.example.").await;
    assert!(answer.metadata.truncation && answer.answers.is_empty());
    let answer = ask_tcp(address, "big.example.").await;
    assert!(!answer.metadata.truncation);
    assert_eq!((answer.answers.len(), upstream.asked()), (200, 1));
}

#[tokio::test]
async fn an_upstream_without_edns_is_queried_without_it() {
    let upstream = Upstream::start(|question, _| {
        let code =
            if question.edns.is_some() { ResponseCode::FormErr } else { ResponseCode::NoError };
        vec![answer_to(question, code, if question.edns.is_some() { &[] } else { &[(60, HERE)] })]
    })
    .await;
    let (_server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    assert_eq!(summarize(&ask(address, "a.example.").await), (ResponseCode::NoError, here()));
}

#[tokio::test]
async fn a_stale_answer_is_served_when_upstreams_fail() {
    let alive = Arc::new(AtomicBool::new(true));
    let state = Arc::clone(&alive);
    let upstream = Upstream::start(move |question, _| {
        let answer = answer_to(question, ResponseCode::NoError, &[(1, HERE)]);
        if state.load(SeqCst) { vec![answer] } else { vec![] }
    })
    .await;
    let (server, address) = serve(|it| {
        it.upstreams = vec![upstream.address];
        it.forward.stale_after = Duration::from_millis(100);
        it.forward.deadline = Duration::from_millis(300);
    });
    assert_eq!(summarize(&ask(address, "a.example.").await).1, [("192.0.2.1".to_owned(), 1)]);
    alive.store(false, SeqCst);
    let began = Instant::now();
    until("its time is over", || began.elapsed() > Duration::from_millis(1100)).await;
    assert_eq!(summarize(&ask(address, "a.example.").await).1, [("192.0.2.1".to_owned(), 30)]);
    until("nobody answered", || server.stats().failed == 1).await;
    let began = Instant::now();
    assert_eq!(summarize(&ask(address, "a.example.").await).1[0].1, 30);
    assert!(began.elapsed() < Duration::from_millis(90), "upstreams are left alone for a while");
    assert_eq!(summarize(&ask(address, "new.example.").await).0, ResponseCode::ServFail);
    assert_eq!(server.stats().stale, 2);
}

#[tokio::test]
async fn a_forwarding_loop_is_broken() {
    let (first, a) = serve(|it| it.forward.deadline = Duration::from_secs(1));
    let (second, b) = serve(|it| it.upstreams = vec![a]);
    first.set_upstreams(&[b]);
    until("it is noticed", || {
        first.stats().upstreams[0].looping || second.stats().upstreams[0].looping
    })
    .await;
    assert_eq!(summarize(&ask(a, "a.example.").await).0, ResponseCode::ServFail);
    let well = good().await;
    let loops = if first.stats().upstreams[0].looping { (&first, a, b) } else { (&second, b, a) };
    loops.0.set_upstreams(&[loops.2, well.address]);
    assert_eq!(summarize(&ask(loops.1, "b.example.").await).1, here());
    // A server never uses itself as an upstream, even before a probe.
    first.set_upstreams(&[a]);
    assert_eq!(summarize(&ask(a, "c.example.").await).0, ResponseCode::ServFail);
    until("it is summarize", || first.stats().upstreams[0].looping).await;
}

#[tokio::test]
async fn excess_queries_are_refused_and_use_no_memory() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (server, address) = serve(|it| {
        it.upstreams = vec![silent.local_addr().unwrap()];
        it.forward.max_in_flight = 4;
        it.forward.deadline = Duration::from_millis(500);
    });
    let names: Vec<String> = (0..20).map(|number| format!("a{number}.example.")).collect();
    let answers = join_all(names.iter().map(|name| ask(address, name))).await;
    assert!(answers.iter().all(|it| summarize(it).0 == ResponseCode::ServFail));
    assert_eq!((server.stats().overloaded, server.stats().forwarded), (16, 4));
    assert!(server.listen(&BTreeSet::new()).is_empty());
}

#[tokio::test]
async fn clients_with_custom_resolvers_are_forwarded_to_them() {
    let upstream = good().await;
    let (server, address) = serve(|it| it.upstreams = vec![upstream.address]);
    ask(address, "a.example.").await;
    server.set_cluster_only_clients([IpAddr::from([127, 0, 0, 1])].into());
    for name in ["a.example.", "b.example."] {
        assert_eq!(summarize(&ask(address, name).await).0, ResponseCode::Refused, "{name}");
        assert_eq!(summarize(&ask_tcp(address, name).await).0, ResponseCode::Refused, "{name}");
    }
    assert_eq!(summarize(&ask(address, "nobody.private.").await).0, ResponseCode::NXDomain);
    assert_eq!(upstream.asked(), 1);
    server.set_cluster_only_clients(HashSet::new());
    assert_eq!(summarize(&ask(address, "b.example.").await).0, ResponseCode::NoError);
    server.stop().await;
}
