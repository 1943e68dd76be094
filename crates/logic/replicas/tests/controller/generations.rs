//! Which earlier generations a node keeps in memory.

use std::rc::Rc;

use super::*;

/// Records with a history. Each object that is read from it holds a reference to the counter.
#[derive(Default)]
struct Counted(Rc<()>);

impl Records for Counted {
    type Object = (Object, Option<Rc<()>>);

    fn view(object: &Self::Object) -> ObjectView<'_> {
        Plain::view(&object.0)
    }

    fn decode(&self, kv: &KeyValue) -> Option<Self::Object> {
        Some((Plain.decode(kv)?, None))
    }

    fn at_generation(&self, _: &ObjectKey, generation: u64) -> Option<Self::Object> {
        Some((Plain.decode(&release(generation)[0])?, Some(Rc::clone(&self.0))))
    }

    fn lookups_at(
        &self,
        object: &Self::Object,
    ) -> Result<BTreeMap<ObjectKey, Option<Definition>>, Reason> {
        Plain.lookups_at(&object.0)
    }

    fn fingerprint(&self, spec: &EngineSpec) -> String {
        Plain.fingerprint(spec)
    }
}

fn release(generation: u64) -> Vec<KeyValue> {
    stored(&definition(&generation.to_string()), generation)
}

#[test]
fn releases_do_not_accumulate() {
    let records = Counted::default();
    let mut controller = Controller::new(1, "one", 10, &release(1), &records);
    controller.apply_container_list(Timestamp::UNIX_EPOCH, 0, &[]);
    controller.begin();
    // The object changes before its assignment, so each release loads the generation before it.
    for (revision, kv) in (11..).zip((2..20).flat_map(release)) {
        let event = Event { kind: EventKind::Put, kv, prev: None };
        controller.apply_events(revision, &[event], &records);
        controller.reconcile(Timestamp::UNIX_EPOCH, &records);
        assert_eq!(Rc::strong_count(&records.0) - 1, 1, "at revision {revision}");
    }
}
