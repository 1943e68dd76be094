//! Backups and restores of a project. `smr-sim` crashes them after each command.

use serde_json::json;
use smr_keyspace::{ASSIGNMENTS, HEALTH, LOCATIONS, NODES, PROJECT_RESTORES};
use smr_model::{DataJob, PartStage, ProjectPart, ReplicaKey, Task};

use super::{Keyspace, db};
use crate::{Duty, ProjectRestoreRequest, RunResult, data_job_key, rows::StoredRun};

const BACKUP: &str = "backup: {to: ops/offsite}";

fn app() -> ReplicaKey {
    ReplicaKey::new("g", "app", 1)
}

/// Returns `app`, which has the volume `source`, and the replicas of `db`. All are on node 1.
fn project(members: u32, source: &str) -> Keyspace {
    let mut keyspace = Keyspace::new(members, &format!("replicas: {members}, {BACKUP}"));
    keyspace.define("app", BACKUP);
    let now = keyspace.now();
    keyspace.put(
        &ASSIGNMENTS.key(app()),
        &json!({"node": 1, "uid": "u", "generation": 1, "since": now}),
    );
    let volume =
        json!({"type": "image", "source": source, "mountPoint": "/data", "node": 1, "since": now});
    keyspace.put(&LOCATIONS.key(app()), &json!({"volumes": [volume]}));
    lead(&mut keyspace);
    keyspace
}

fn lead(keyspace: &mut Keyspace) {
    let jobs = [app(), db(1)].map(|it| Duty::Schedule(data_job_key(&it, DataJob::Backup)));
    for duty in [Duty::Coordinate("g".to_owned())].into_iter().chain(jobs) {
        keyspace.plan(|plan| plan.perform(&duty).unwrap());
    }
}

/// Returns a project whose nightly backups have just become due.
fn at_night(mut keyspace: Keyspace) -> Keyspace {
    let minute = i64::from(b'g') % 60;
    keyspace.second = 3 * 3600 + minute * 60;
    lead(&mut keyspace);
    keyspace
}

fn parts(keyspace: &mut Keyspace) -> Vec<ProjectPart> {
    keyspace.runs().into_iter().filter_map(|it| it.run.part).map(|part| *part).collect()
}

fn passed(keyspace: &mut Keyspace) -> Vec<PartStage> {
    parts(keyspace).iter().map(|part| part.passed).collect()
}

/// Lets the run at this position reach a stage.
fn reach(keyspace: &mut Keyspace, position: usize, stage: PartStage) {
    let StoredRun { key, .. } = keyspace.runs().remove(position);
    keyspace.plan(|plan| plan.claim_run(&key).unwrap());
    keyspace.plan(|plan| plan.meet(&key, stage).is_ok());
    lead(keyspace);
}

fn restore(keyspace: &mut Keyspace) {
    let snapshots = [app(), db(1)].map(|it| (it, "5eed".to_owned())).into();
    let name = "19700101T034300Z".to_owned();
    let request = ProjectRestoreRequest { name, snapshots, ..Default::default() };
    keyspace.plan(|plan| plan.request_project_restore("g", &request).unwrap());
}

#[test]
fn the_nightly_backups_of_a_project_are_due_together_and_get_one_name() {
    let all = parts(&mut at_night(project(1, "files")));
    let found: Vec<_> = all.iter().map(|it| (it.name.as_str(), it.with.as_str())).collect();
    assert_eq!(found, [("19700101T034300Z", "app+db"); 2]);
}

#[test]
fn backups_do_not_wait_for_each_other_while_a_node_is_older() {
    let mut keyspace = project(1, "files");
    keyspace.put(&NODES.key(2), &json!({"definitions": smr_model::PREVIOUS_LEVEL}));
    let mut keyspace = at_night(keyspace);
    assert_eq!(keyspace.runs().iter().filter(|it| it.task == Task::Backup).count(), 2);
    assert!(parts(&mut keyspace).is_empty());
}

#[test]
fn members_are_saved_in_turn_before_the_other_services_pause() {
    let mut keyspace = at_night(project(2, "files"));
    let held = |keyspace: &mut Keyspace| keyspace.runs().iter().filter(|it| it.run.held).count();
    reach(&mut keyspace, 0, PartStage::Prepared);
    assert_eq!(held(&mut keyspace), 1);

    reach(&mut keyspace, 1, PartStage::Done);
    assert_eq!((held(&mut keyspace), passed(&mut keyspace)[0]), (0, PartStage::Begun));
    reach(&mut keyspace, 2, PartStage::Done);
    assert_eq!(passed(&mut keyspace), [PartStage::Prepared; 3]);
}

#[test]
fn a_part_that_fails_releases_the_others() {
    let mut keyspace = at_night(project(1, "files"));
    reach(&mut keyspace, 0, PartStage::Prepared);
    let keys: Vec<_> = keyspace.runs().into_iter().map(|it| it.key).collect();
    keyspace.plan(|plan| plan.claim_run(&keys[1]).unwrap());
    keyspace.plan(|plan| plan.finish_run(&keys[1], &RunResult::default()).unwrap());
    lead(&mut keyspace);

    assert!(keyspace.plan(|plan| plan.meet(&keys[0], PartStage::Prepared).is_err()));
    assert!(keyspace.plan(|plan| plan.reason_to_stop(&keys[0]).unwrap()).is_none());
}

#[test]
fn the_parts_of_a_lost_node_are_restored_together_on_another() {
    let mut keyspace = project(1, "files");
    keyspace.put(&HEALTH.key(1), &json!({"state": "down", "since": keyspace.now()}));
    restore(&mut keyspace);

    for StoredRun { key, run, .. } in keyspace.runs() {
        let volume = keyspace.plan(|plan| plan.written_volumes(&key.replica).unwrap()).remove(0);
        assert_eq!((run.task.unwrap().node, volume.node, volume.facts.is_incoming), (2, 2, true));
    }
    assert_eq!(keyspace.plan(|plan| plan.copies().unwrap()).len(), 2, "the lost data is kept");
}

#[test]
fn parts_that_share_a_volume_switch_in_turn_and_a_failure_names_both_ways_out() {
    let mut keyspace = project(1, "data-1");
    restore(&mut keyspace);
    for stage in [PartStage::Prepared, PartStage::Ready, PartStage::Saved] {
        reach(&mut keyspace, 0, stage);
        reach(&mut keyspace, 1, stage);
    }
    assert_eq!(passed(&mut keyspace), [PartStage::Saved, PartStage::Ready]);
    reach(&mut keyspace, 0, PartStage::Done);
    assert_eq!(passed(&mut keyspace), [PartStage::Saved; 2]);

    for StoredRun { key, .. } in keyspace.runs() {
        keyspace.plan(|plan| plan.finish_run(&key, &RunResult::default()).unwrap());
    }
    lead(&mut keyspace);
    lead(&mut keyspace);
    assert!(keyspace.plan(|plan| plan.row_exists(&PROJECT_RESTORES.key("g")).unwrap()));
    let ways = keyspace.plan(|plan| plan.ways_to_data(&app()).unwrap()).unwrap();
    assert!(ways.contains("restore g --snapshot 19700101T034300Z"), "{ways}");
    assert!(ways.contains("restore g --snapshot 19700101T000000Z"), "{ways}");
}

#[test]
fn a_service_with_only_a_writable_file_is_a_part_unless_it_has_no_node() {
    let mut keyspace = project(1, "files");
    let file = "resources: [{group: g, name: f, key: a, mountPoint: /a, keepChanges: true}]";
    keyspace.define("web", &format!("replicas: 3, {file}, {BACKUP}"));
    let web = |index| ReplicaKey::new("g", "web", index);
    for index in 1..=3 {
        let assignment = json!({"node": 2, "uid": "u", "generation": 1, "since": keyspace.now()});
        keyspace.put(&ASSIGNMENTS.key(web(index)), &assignment);
    }
    keyspace.put(&smr_keyspace::REPLICA_FILES.key(web(3)), &json!({"hasWrites": true}));
    let names = |runs: Vec<(smr_model::JobKey, smr_model::JobRun)>| {
        runs.iter().map(|(job, run)| format!("{}-{}", job.name, run.index)).collect::<Vec<_>>()
    };

    let parts = keyspace.plan(|plan| plan.request_project_backup("g").unwrap());
    assert_eq!(names(parts), ["app-1", "db-1", "web-1", "web-3"]);

    keyspace.put(&HEALTH.key(2), &json!({"state": "down", "since": keyspace.now()}));
    let snapshots = [db(1), web(1)].map(|it| (it, "abcd".to_owned())).into();
    let request = ProjectRestoreRequest { snapshots, ..ProjectRestoreRequest::default() };
    let parts = keyspace.plan(|plan| plan.request_project_restore("g", &request).unwrap());
    assert_eq!(names(parts), ["db-1"]);
}
