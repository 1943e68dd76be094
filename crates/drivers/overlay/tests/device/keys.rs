//! Tests of key rotation under traffic.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use smr_overlay::device::{DeviceOptions, PeerConfig, Preshared, PrivateKey};

use crate::lab::{Lab, Node, allowed, peer, transfer};

#[test]
fn a_key_changes_under_traffic() {
    let Some(lab) = Lab::new() else { return };
    let (a, b) = lab.pair();
    let old = b.key();
    let new = PrivateKey::generate();
    let done = Arc::new(AtomicBool::new(false));
    let (from, to, ended) = (lab.a.clone(), lab.b.clone(), Arc::clone(&done));
    let stream = std::thread::spawn(move || {
        let mut rounds = 0;
        while !ended.load(Ordering::Relaxed) {
            transfer(&from, &to, "10.88.2.1", 1 << 20);
            rounds += 1;
        }
        rounds
    });
    b.device.rotate(new.clone());
    assert_eq!(b.device.status().previous_key, Some(old));
    // The other side does not know the new key yet, and its session continues.
    for _ in 0..5 {
        assert!(lab.a.ping("10.88.2.1"));
    }
    a.device.apply(&[peer(2, new.public())]);
    let learned = Instant::now();
    lab.a.until_ping("10.88.2.1", Duration::from_secs(2));
    assert!(learned.elapsed() < Duration::from_secs(1), "{:?}", learned.elapsed());
    done.store(true, Ordering::Relaxed);
    assert!(stream.join().unwrap() > 0);
    assert_eq!(a.device.status().peers.len(), 1);
    assert_eq!(b.device.status().public_key, new.public());
}

#[test]
fn the_previous_key_expires_with_its_grace_period() {
    let Some(lab) = Lab::new() else { return };
    let a = Node::start(&lab.a, 1);
    let options = DeviceOptions {
        uapi: None,
        grace: Duration::from_secs(1),
        ..DeviceOptions::new(&lab.b.interface, PrivateKey::generate())
    };
    let b = Node::start_as(&lab.b, 2, options);
    a.device.apply(&[b.peer()]);
    b.device.apply(&[a.peer()]);
    lab.a.until_ping("10.88.2.1", Duration::from_secs(3));
    let (b_before, new) = (b.key(), PrivateKey::generate());
    b.device.rotate(new.clone());
    let start = Instant::now();
    while b.device.status().previous_key.is_some() {
        assert!(start.elapsed() < allowed(Duration::from_secs(3)));
        // The old key is accepted only during the grace period, for handshakes too.
        a.device.force_handshake(&b_before);
        lab.a.ping("10.88.2.1");
    }
    assert!(!lab.a.ping("10.88.2.1"), "the key is no longer accepted");
    a.device.apply(&[peer(2, new.public())]);
    lab.a.until_ping("10.88.2.1", Duration::from_secs(2));
}

#[test]
fn a_preshared_key_is_needed_on_both_sides() {
    let Some(lab) = Lab::new() else { return };
    let a = Node::start(&lab.a, 1);
    let b = Node::start(&lab.b, 2);
    let with = |peer| PeerConfig { preshared: Some(Preshared::new([7; 32])), ..peer };
    a.device.apply(&[with(b.peer())]);
    b.device.apply(&[a.peer()]);
    assert!(!lab.a.ping("10.88.2.1"));
    b.device.apply(&[with(a.peer())]);
    lab.a.until_ping("10.88.2.1", Duration::from_secs(3));
}
