//! DNS during repeated rollouts never returns the address of a container that is stopping.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant, SystemTime},
};

use smr_integration::{Docker, Rig, events::Events, wait};

use super::{
    query::{Answer, ask},
    support::{LIMIT, form, inside, pid, probe, status, web},
};

const NAME: &str = "cluster.shop.web.private";
/// The interval between queries.
const PAUSE: Duration = Duration::from_millis(5);

fn now() -> i64 {
    i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos()).unwrap()
}

/// A query and its result.
struct Asked {
    host: u32,
    sent: i64,
    came: i64,
    answer: Option<Answer>,
}

/// Queries a node's resolver from a container on that host until `stop` is set.
fn asking(
    server: SocketAddr,
    rig: &Rig,
    host: u32,
    stop: &Arc<AtomicBool>,
) -> JoinHandle<Vec<Asked>> {
    let ended = Arc::clone(stop);
    inside(pid(rig, host, "probe"), move || {
        let mut asked = Vec::new();
        for id in (0..=u16::MAX).cycle() {
            if ended.load(Ordering::Relaxed) {
                break;
            }
            let sent = now();
            let answer = ask(server, NAME, id);
            asked.push(Asked { host, sent, came: now(), answer });
            smr_integration::pace(PAUSE);
        }
        asked
    })
}

/// The period in which a container held its address: from its start until it was signaled or
/// exited.
#[derive(Debug)]
struct AddressLifetime {
    container: String,
    id: String,
    address: Ipv4Addr,
    from: i64,
    /// The time and action of the first `kill` or `die` event.
    end: Option<(i64, String)>,
}

/// Records the container lifetimes of one engine until `stop` is set and no more events arrive.
fn following(
    docker: &Docker,
    host: u32,
    stop: &Arc<AtomicBool>,
) -> JoinHandle<Vec<AddressLifetime>> {
    let mut events = Events::subscribe(docker, &["start", "kill", "die"]).unwrap();
    let (docker_of_first, docker, ended) = (docker.clone(), docker.clone(), Arc::clone(stop));
    let address = move |id: &str| -> Option<Ipv4Addr> {
        let inside = docker.inspect(id).ok()?;
        inside["NetworkSettings"]["Networks"]["cluster"]["IPAddress"].as_str()?.parse().ok()
    };
    let container = format!("shop-web-{host}");
    let mut lives = Vec::new();
    let life = move |id: &str, name: &str, from| {
        let (container, id_text) = (name.to_owned(), id.to_owned());
        Some(AddressLifetime { container, id: id_text, address: address(id)?, from, end: None })
    };
    let first = docker_of_first.inspect(&container).unwrap();
    lives.extend(life(first["Id"].as_str().unwrap(), &container, 0));
    thread::spawn(move || {
        loop {
            let last = ended.load(Ordering::Relaxed);
            let deadline = Instant::now() + Duration::from_millis(500);
            let Ok(event) = events.next(deadline, |event| event.container.contains("shop-web-"))
            else {
                if last {
                    break;
                }
                continue;
            };
            if event.action == "start" {
                let begun = life(&event.id, &event.container, event.nanos);
                assert!(begun.is_some(), "{event:?} has no address");
                lives.extend(begun);
                continue;
            }
            let of = |life: &&mut AddressLifetime| life.id == event.id;
            // Keep only the first end event of a container.
            if let Some(life) = lives.iter_mut().rev().find(of).filter(|life| life.end.is_none()) {
                life.end = Some((event.nanos, event.action.clone()));
            }
        }
        lives
    })
}

fn judge(lives: &[AddressLifetime], asked: &[Asked], rollouts: usize) {
    let ended = lives.iter().filter(|life| life.end.is_some()).count();
    eprintln!("{} questions, {} containers, {ended} ended", asked.len(), lives.len());
    assert!(ended >= 3 * rollouts, "every replica was changed {rollouts} times: {lives:?}");
    let mut by_address: BTreeMap<Ipv4Addr, Vec<&AddressLifetime>> = BTreeMap::new();
    for life in lives {
        by_address.entry(life.address).or_default().push(life);
    }
    let (mut failures, mut unanswered) = (Vec::new(), 0);
    let mut sizes: BTreeMap<usize, usize> = BTreeMap::new();
    let mut slowest = 0;
    for it in asked {
        slowest = slowest.max(it.came - it.sent);
        let Some(answer) = &it.answer else {
            unanswered += 1;
            continue;
        };
        *sizes.entry(answer.addresses.len()).or_default() += 1;
        if answer.code != 0 || answer.addresses.is_empty() {
            failures.push(format!("host {} at {}: empty, code {}", it.host, it.sent, answer.code));
        }
        for address in answer.addresses.iter().collect::<BTreeSet<_>>() {
            let all = by_address.get(address).map(Vec::as_slice).unwrap_or_default();
            // Find the address's latest owner at response time, and check whether it had ended
            // before the query was sent.
            let owner = all.iter().filter(|life| life.from <= it.came).max_by_key(|life| life.from);
            match owner {
                None => failures.push(format!("host {}: {address} is nobody's", it.host)),
                Some(life) => {
                    if let Some((at, how)) = life.end.as_ref().filter(|(at, _)| *at < it.sent) {
                        failures.push(format!(
                            "host {}: {address} of {} {:.1} ms after its `{how}`",
                            it.host,
                            life.container,
                            (it.sent - at) as f64 / 1e6
                        ));
                    }
                }
            }
        }
    }
    eprintln!(
        "answers by number of addresses: {sizes:?}; slowest {:.1} ms; without an answer: {unanswered}",
        slowest as f64 / 1e6
    );
    let shown = failures.iter().take(20).cloned().collect::<Vec<_>>().join("\n");
    assert!(failures.is_empty(), "{} of {} answers:\n{shown}", failures.len(), asked.len());
    assert_eq!(unanswered, 0, "questions without an answer");
}

#[test]
fn no_answer_is_stale_or_empty_while_a_group_is_changed() {
    let Some(rig) = Rig::require(3) else { return };
    let cluster = form(&rig);
    let rollouts = smr_testkit::size(2_usize, 10);
    let stop = Arc::new(AtomicBool::new(false));
    let followers: Vec<_> =
        rig.hosts().iter().map(|host| following(host.docker(), host.number(), &stop)).collect();
    let mut askers = Vec::new();
    for host in 1..=3 {
        probe(&rig, host);
        let status = status(&cluster, host);
        let bridge = status["gateway"].as_str().unwrap();
        let server: SocketAddr = format!("{bridge}:53").parse().unwrap();
        // Before the first change, all three addresses resolve from containers and from the host.
        let all_told = move || {
            wait("three addresses", LIMIT, || {
                let answer = ask(server, NAME, 1);
                let count = answer.as_ref().map_or(0, |answer| answer.addresses.len());
                if count == 3 { Ok(()) } else { Err(format!("{answer:?}")) }
            })
        };
        inside(pid(&rig, host, "probe"), all_told).join().unwrap().unwrap();
        let client = (*cluster[host]).clone();
        let to_host = thread::spawn(move || client.enter().and_then(|()| all_told()));
        to_host.join().unwrap().unwrap();
        askers.push(asking(server, &rig, host, &stop));
    }
    let begun = Instant::now();
    for round in 0..rollouts {
        cluster[1].apply(&web("1, 2, 3", &format!("round-{round}"))).unwrap();
    }
    eprintln!("{rollouts} rollouts took {:.1} s", begun.elapsed().as_secs_f64());
    // Replaced containers stop after their successors are ready, so the last ones outlive the
    // command.
    let one_each = |found: &[(String, u32)]| found.len() == 3;
    cluster.wait_running("one web server on each host", "shop-web-", LIMIT, one_each).unwrap();
    stop.store(true, Ordering::Relaxed);
    let lives: Vec<AddressLifetime> =
        followers.into_iter().flat_map(|it| it.join().unwrap()).collect();
    let asked: Vec<Asked> = askers.into_iter().flat_map(|it| it.join().unwrap()).collect();
    judge(&lives, &asked, rollouts);
}
