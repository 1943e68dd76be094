//! Timers: handshakes, keepalives and the expiry of the previous key.

use std::{sync::Arc, time::Instant};

use boringtun::noise::TunnResult;

use super::{
    Event,
    data_plane::{DataPlane, DatagramSink},
    liveness::Due,
    peer::{HANDSHAKE_BUFFER_LEN, Peer},
    status::DropReason,
};

/// Runs the timers of all peers once. Returns whether any peer needs another run soon.
pub(super) fn tick(plane: &DataPlane, now: Instant, out: &mut impl DatagramSink) -> bool {
    for identity in plane.identities().iter() {
        identity.limiter.reset_count();
    }
    plane.expire_previous_key(now);
    let mut is_fast_retry = false;
    for peer in &plane.table().peers {
        is_fast_retry |= tick_peer(plane, peer, now, out);
    }
    is_fast_retry
}

/// Initiates a handshake with a peer immediately, regardless of its session. Returns false if its
/// endpoint is unknown.
pub(super) fn kick(peer: &Arc<Peer>, now: Instant, out: &mut impl DatagramSink) -> bool {
    let mut message = [0; HANDSHAKE_BUFFER_LEN];
    let mut state = peer.state.lock();
    state.liveness.request_handshake();
    if state.endpoint.is_none() && state.config.endpoint.is_none() {
        return false;
    }
    if let Some((to, length)) = state.initiate(now, &mut message) {
        peer.traffic.sent(1, length as u64);
        out.send(to, &message[..length], length);
    }
    true
}

fn tick_peer(
    plane: &DataPlane,
    peer: &Arc<Peer>,
    now: Instant,
    out: &mut impl DatagramSink,
) -> bool {
    let mut message = [0; HANDSHAKE_BUFFER_LEN];
    let mut guard = peer.state.lock();
    let state = &mut *guard;
    let endpoint = state.endpoint;
    for session in [Some(&mut state.current), state.previous.as_mut()].into_iter().flatten() {
        // boringtun's timers expire and renew sessions and acknowledge received data. They also run
        // for peers without a session, because they advance boringtun's clock.
        if let TunnResult::WriteToNetwork(datagram) = session.tunn.update_timers(&mut message)
            && let Some(endpoint) = endpoint
        {
            peer.traffic.sent(1, datagram.len() as u64);
            if is_initiation(datagram) {
                state.liveness.initiated(now);
            } else {
                state.liveness.sent_other(now);
            }
            out.send(endpoint, datagram, datagram.len());
        }
    }
    let ready = state.send_session().is_some();
    match state.liveness.due(now, ready, state.has_queue(), state.config.keepalive) {
        Due::Nothing => {}
        Due::Handshake => {
            if let Some((to, length)) = state.initiate(now, &mut message) {
                peer.traffic.sent(1, length as u64);
                out.send(to, &message[..length], length);
            }
        }
        Due::Keepalive => {
            if let (Some(to), Some(session)) = (endpoint, state.send_session_mut())
                && let TunnResult::WriteToNetwork(datagram) =
                    session.tunn.encapsulate(&[], &mut message)
            {
                peer.traffic.sent(1, datagram.len() as u64);
                out.send(to, datagram, datagram.len());
            }
            state.liveness.sent_other(now);
        }
        Due::GiveUp => {
            let discarded = state.clear_queue();
            plane.drops.add(DropReason::QueueFull, discarded);
            peer.traffic.dropped(discarded);
            state.liveness.give_up();
        }
    }
    if state.liveness.fell_silent() {
        plane.emit(Event::Silent { peer: peer.key });
    }
    state.liveness.is_fast_retry()
}

fn is_initiation(datagram: &[u8]) -> bool {
    datagram.starts_with(&[1, 0, 0, 0])
}
