//! Tests of the harness: a lab starts, survives a killed engine, and runs its images.

use smr_integration::Lab;

#[test]
fn a_lab_runs_containers_and_survives_a_killed_engine() {
    let Some(lab) = Lab::require() else { return };
    let id = lab
        .docker()
        .run("one", "busybox:latest", &["sh", "-c", "trap exit TERM; sleep 600 & wait"])
        .unwrap();
    let message = lab.docker().exec(&id, &["echo", "hello"]).unwrap();
    assert_eq!((message.code, message.output.trim()), (0, "hello"));
    assert_eq!(lab.docker().exec(&id, &["sh", "-c", "exit 7"]).unwrap().code, 7);

    lab.kill_dockerd().unwrap();
    assert!(!lab.docker().is_responsive());
    lab.start_dockerd().unwrap();
    assert_eq!(lab.docker().inspect("one").unwrap()["Id"], id.as_str());
}
