//! What `build` becomes.

use smr_compose::{BuildPlan, MemoryFiles, Options, builds, load};

fn plans(services: &str, wanted: bool) -> (Vec<BuildPlan>, String) {
    let text = format!(
        "name: shop\nservices: {{{services}}}\nsecrets: {{token: {{environment: TOKEN}}, none: {{file: none}}}}"
    );
    let files = [("/p/compose.yaml", &*text), ("/p/Dockerfile", ""), ("/p/.env", "TOKEN=s3cret")];
    let files = MemoryFiles(files.map(|(name, text)| (name.into(), text.into())).into());
    let (project, mut report) = load(&["/p/compose.yaml".into()], &Options::default(), &files);
    (
        builds(&project, wanted, &files, &mut report),
        report.issues.iter().map(ToString::to_string).collect(),
    )
}

#[test]
fn values_stay_off_the_command_line() {
    let (found, issues) = plans(
        "web: {build: {args: [TOKEN, UNSET, HOME=/app], secrets: [token], target: run}}",
        true,
    );
    assert_eq!(issues, "");
    assert_eq!(
        found[0].arguments.join(" "),
        "--build-arg=TOKEN --build-arg=HOME=/app --target=run --secret=\"id=token\",\"env=SMR_BUILD_SECRET_0\" --file=/p/Dockerfile -- /p"
    );
    assert_eq!(found[0].environment.values().collect::<Vec<_>>(), ["s3cret"; 2]);
    assert_eq!(
        plans("a: {build: ., image: app}, b: {build: ., image: 'app:latest'}", true).0.len(),
        1
    );
}

#[test]
fn what_cannot_be_built_is_an_error_only_in_a_build() {
    for (services, expected) in [
        ("a: {build: {privileged: true}}", "`privileged` is not supported"),
        ("a: {build: {platforms: [linux/amd64, linux/arm64]}}", "needs a registry"),
        ("a: {build: {additional_contexts: {base: 'service:b'}}}, b: {build: .}", "`service:b`"),
        ("a: {build: {dockerfile: Other}}", "Other` does not exist"),
        ("a: {build: {secrets: [none]}}", "`none` has no value"),
        ("a: {build: ., image: app}, b: {build: {target: b}, image: app}", "differently"),
    ] {
        let issues = plans(services, true).1;
        assert!(issues.contains(expected), "{issues}");
        assert_eq!(plans(services, false), (Vec::new(), String::new()));
    }
}
