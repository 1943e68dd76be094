//! Random sequences of valid commits, invalid commits and manual changes. The cluster must converge
//! to the last valid commit.

use smr_integration::Random;
use smr_model::Kind;
use smr_wire::GitopsState;

use super::support::{Fixture, configuration};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const HISTORIES: u64 = 6;
const STEPS: u64 = 12;

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_equals_the_last_good_commit() {
    let Some(it) = Fixture::new().await else { return };
    let mut seen = 0;
    for seed in 1..=HISTORIES {
        seen += history(&it, seed).await;
    }
    assert!(seen > 0, "no history had a mistake in it when it ended");
}

/// Runs one history. Returns 1 if it ended with an invalid commit, otherwise 0.
async fn history(it: &Fixture, seed: u64) -> u32 {
    let random = &mut Random::new(seed);
    let repository = it.server.repository(&format!("app{seed}")).unwrap();
    let top = ("top.yaml", configuration("top", &seed.to_string()));
    repository.commit("First", &[(top.0, &top.1)]).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec:\n  repoURL: file://{}\n  automaticSync: true\n",
        repository.bare().display()
    ))
    .await;
    // Wait for the first sync: if an invalid commit came first, nothing would ever be synced.
    it.wait_values(&[("top", &seed.to_string())]).await;
    for step in 0..STEPS {
        let name = *random.pick(&NAMES);
        let file = format!("{name}.yaml");
        match random.below(10) {
            0..4 => {
                let text = configuration(name, &step.to_string());
                repository.commit("Change", &[(&file, &text)]).unwrap();
            }
            4 if repository.work().join(&file).exists() => {
                repository.commit("Remove", &[(&file, "")]).unwrap();
            }
            5 => drop(repository.commit("Mistake", &[(&file, "kind: [\n")]).unwrap()),
            6 => it.remove(Kind::Configuration, name).await,
            7 => it.remove(Kind::Configuration, "top").await,
            8 => {
                // A user changes an existing object.
                let is_there = it.values().await.iter().any(|(found, _)| found == name);
                if is_there {
                    it.apply(&configuration(name, "by hand")).await;
                }
            }
            _ => drop(it.refresh("app").await),
        }
    }
    let last = it.refresh("app").await;
    let is_wrong = last.state == GitopsState::DefinitionsInvalid;
    let synced = last.synced.clone().unwrap().commit.id;
    if !is_wrong {
        assert_eq!(synced, repository.git(&["rev-parse", "HEAD"]).unwrap().trim(), "seed {seed}");
    }
    let mut expected = Vec::new();
    for file in repository.git(&["ls-tree", "--name-only", &synced]).unwrap().lines() {
        let text = repository.git(&["show", &format!("{synced}:{file}")]).unwrap();
        let value = text.split('\'').nth(1).unwrap_or_default().to_owned();
        expected.push((file.trim_end_matches(".yaml").to_owned(), value));
    }
    expected.sort();
    let mut found = it.values().await;
    found.sort();
    assert_eq!(found, expected, "seed {seed}");
    it.remove(Kind::Gitops, "app").await;
    it.wait("everything to be gone", || {
        it.control.projects().gitops_status("g", "app").unwrap().is_none()
    })
    .await;
    assert!(it.values().await.is_empty(), "seed {seed}");
    u32::from(is_wrong)
}

/// Simulates an older version that translated the same commit differently and wrote `old` instead
/// of `new`.
#[tokio::test(flavor = "multi_thread")]
async fn an_applied_commit_is_not_reapplied_when_its_translation_changes() {
    let Some(it) = Fixture::new().await else { return };
    let repository = it.server.repository("reread").unwrap();
    repository.commit("First", &[("a.yaml", &configuration("a", "new"))]).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec:\n  repoURL: file://{}\n  automaticSync: true\n",
        repository.bare().display()
    ))
    .await;
    it.wait_values(&[("a", "new")]).await;
    let owner = smr_model::Owner { kind: Kind::Gitops, group: "g".into(), name: "app".into() };
    let itself = smr_control::Actor::node("gitops/g/app");
    let (old, _) = smr_control::read_definitions(&configuration("a", "old"), "a.yaml").unwrap();
    let request =
        smr_control::ApplyRequest { owner: Some(owner), ..smr_control::ApplyRequest::new(old) };
    it.control.objects().apply_request(request, &itself).await.unwrap();

    let status = it.refresh("app").await;
    assert_eq!(it.values().await, [("a".to_owned(), "old".to_owned())]);
    assert_eq!(status.state, GitopsState::InSync, "{status:?}");
    assert!(status.objects[0].message.contains("interprets the commit differently"), "{status:?}");

    // Manual changes are reverted, and a requested sync applies the new translation.
    it.apply(&configuration("a", "by hand")).await;
    it.wait_values(&[("a", "new")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_schedule_that_an_earlier_release_has_synced_stays_in_sync() {
    let Some(it) = Fixture::new().await else { return };
    let job = |tag: &str, cron: &str| {
        format!(
            "kind: containers\nmeta: {{group: g, name: job}}\nspec: {{image: i, tag: '{tag}', schedule: '{cron}'}}\n"
        )
    };
    let repository = it.server.repository("cron").unwrap();
    repository.commit("First", &[("a.yaml", &job("1", "0 0 5 * *"))]).unwrap();
    it.apply(&format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec:\n  repoURL: file://{}\n  automaticSync: true\n",
        repository.bare().display()
    ))
    .await;
    it.refresh("app").await;

    repository.commit("Second", &[("a.yaml", &job("1", "0 0 5, * *"))]).unwrap();
    let status = it.refresh("app").await;
    assert!(format!("{status:?}").contains("is malformed"), "{status:?}");

    // As an earlier release has stored it.
    let key = smr_model::ObjectKey::new(Kind::Containers, "g", "job");
    let row = it.control.raw_row(&smr_keyspace::OBJECTS.key(&key)).unwrap().unwrap();
    let record = String::from_utf8(row.value).unwrap().replace("0 0 5 * *", "0 0 5, * *");
    it.control.store().put(row.key, record.into_bytes()).await.unwrap();

    for (tag, generation) in [("1", 1), ("2", 2)] {
        repository.commit(tag, &[("a.yaml", &job(tag, "0 0 5, * *")), ("README", tag)]).unwrap();
        let status = it.refresh("app").await;
        assert_eq!(status.state, GitopsState::InSync, "{status:?}");
        assert_eq!(it.control.object(&key).await.unwrap().unwrap().generation, generation);
    }
}
