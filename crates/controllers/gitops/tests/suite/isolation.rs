//! A bad object does not block others, and obsolete reads are cancelled.

use smr_model::Kind;
use smr_wire::GitopsState;

use super::support::{Fixture, configuration};

/// Returns a project in which each file includes the next one twice, so a full read takes
/// exponential time.
fn doubling() -> Vec<(String, String)> {
    let file = |number: u32| format!("bad/part{number}.yaml");
    let include = |next: u32| format!("include: [part{next}.yaml, part{next}.yaml]\n");
    let mut files: Vec<(String, String)> =
        (0..60).map(|number| (file(number), include(number + 1))).collect();
    files.push((file(60), "services: {web: {image: busybox}}\n".to_owned()));
    files.push(("bad/compose.yaml".to_owned(), include(0)));
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_object_disturbs_no_other_one_of_its_repository() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("apps").unwrap();
    let mut files = doubling();
    files.push(("good/a.yaml".to_owned(), configuration("a", "1")));
    let files: Vec<(&str, &str)> =
        files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    repository.commit("First", &files).unwrap();
    let apply = async |name: &str, directory: &str| {
        it.apply(&format!(
            "kind: gitops\nmeta: {{group: g, name: {name}}}\nspec: {{repoURL: 'file://{}', directoryPath: \
             {directory}, automaticSync: true}}\n",
            repository.bare().display()
        ))
        .await;
    };
    // More objects than are reconciled concurrently.
    for number in 0..6 {
        apply(&format!("bad{number}"), "bad").await;
    }
    apply("good", "good").await;
    it.wait("the good one", || it.status("good").state == GitopsState::InSync).await;
    it.wait_values(&[("a", "1")]).await;

    // Changing an object cancels its read, so the fixed version does not have to wait.
    apply("bad0", "good").await;
    let says_why =
        || it.status("bad0").reason.is_some_and(|it| it.message.contains("gitops/g/good"));
    it.wait("the mended one", says_why).await;
    for number in 0..6 {
        it.remove(Kind::Gitops, &format!("bad{number}")).await;
    }
}
