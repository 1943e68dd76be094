//! Converts keys and events to protobuf messages.

use smr_state::{Event, EventKind, KeyValue};

use crate::proto::mvccpb;

pub(crate) fn kv(kv: KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: kv.key.into_bytes().into(),
        create_revision: kv.create_revision as i64,
        mod_revision: kv.mod_revision as i64,
        version: kv.version as i64,
        value: kv.value.into(),
        lease: kv.lease as i64,
    }
}

pub(crate) fn event(event: Event, prev_kv: bool) -> mvccpb::Event {
    let kind = match event.kind {
        EventKind::Put => mvccpb::event::EventType::Put,
        EventKind::Delete => mvccpb::event::EventType::Delete,
    };
    mvccpb::Event {
        r#type: kind as i32,
        kv: Some(kv(event.kv)),
        prev_kv: event.prev.filter(|_| prev_kv).map(kv),
    }
}
