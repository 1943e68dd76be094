//! Links to the dashboard of a node, on a real store.

use crate::support::cluster::{at, founded, identity, now};
use smr_cluster_admin::ControlExt as _;
use smr_control::{Control, Options};
use smr_keyspace::DASHBOARD_LINKS;
use smr_model::NodeStatus;
use smr_pki::{DataKey, Role};
use smr_wire::{ApiError, Code, DashboardLinkCreate};

/// Stores a node status with this dashboard URL.
async fn serve(control: &Control, dashboard: &str) {
    let node = serde_json::json!({
        "id": 1, "name": "node-1", "addresses": [], "version": "1", "engine": "", "engineReady": true,
        "startedAt": now(), "dashboard": dashboard,
    });
    let node: NodeStatus = serde_json::from_value(node).unwrap();
    control.nodes().put_node(&node).await.unwrap();
}

fn wanted(role: &str, ttl_seconds: u64) -> DashboardLinkCreate {
    DashboardLinkCreate { at: "node-1".to_owned(), role: role.to_owned(), ttl_seconds }
}

#[tokio::test]
async fn a_link_is_valid_once_in_the_whole_cluster_and_for_five_minutes() {
    let it = founded().await;
    let kim = identity("kim", Role::Operator);
    let nobody =
        it.admin().create_dashboard_link(&wanted("viewer", 60), &kim, now()).await.unwrap_err();
    assert_eq!(nobody.to_string(), "no node in the cluster serves a dashboard");
    serve(&it, "https://node-1.example.com:8443").await;

    let link =
        it.admin().create_dashboard_link(&wanted("viewer", 3600), &kim, now()).await.unwrap();
    assert_eq!(link.url, "https://node-1.example.com:8443/node-1");
    assert!(!format!("{link:?}").contains(link.code.expose()));
    let stored = it.store().list("/smr/").unwrap();
    let code = link.code.expose().as_bytes();
    let shows = |text: &[u8]| text.windows(code.len()).any(|part| part == code);
    assert!(!stored.kvs.iter().any(|kv| shows(kv.key.as_bytes()) || shows(&kv.value)));

    // Another node, which has the same keyspace and the same data key.
    let options = Options { node_id: 2, node_name: "two".to_owned() };
    let other = Control::new(it.store().clone(), DataKey::from_bytes(&[7; 32]), options);
    let pass = other.admin().use_dashboard_link(link.code.expose(), "one", now()).await.unwrap();
    assert_eq!((pass.user.as_str(), pass.role), ("kim", Role::Viewer));
    assert_eq!((&pass.serial, pass.until), (&kim.serial, at(1)));
    let again = it.admin().use_dashboard_link(link.code.expose(), "one", now()).await.unwrap();
    assert_eq!(again, pass, "its answer was lost");
    let refused =
        it.admin().use_dashboard_link(link.code.expose(), "two", now()).await.unwrap_err();
    let refused = ApiError::from(refused);
    assert_eq!(refused.message, "this link has already been used and is valid only once");
    assert!(refused.hint.unwrap().contains("smrctl dashboard --at"));

    let late =
        it.admin().create_dashboard_link(&wanted("viewer", 3600), &kim, now()).await.unwrap();
    let refused =
        it.admin().use_dashboard_link(late.code.expose(), "one", at(1)).await.unwrap_err();
    assert_eq!(refused.to_string(), "this link has expired: it is older than 5 minutes");
    let unknown = it.admin().use_dashboard_link("", "one", now()).await.unwrap_err();
    assert_eq!(unknown.code(), Code::Unauthenticated);

    // Links are deleted a day after expiry.
    assert_eq!(it.admin().delete_expired(at(24)).await.unwrap(), 0);
    assert_eq!(it.admin().delete_expired(at(25)).await.unwrap(), 2);
}

#[tokio::test]
async fn a_browser_session_has_no_more_rights_than_its_user() {
    let it = founded().await;
    serve(&it, "https://node-1.example.com:8443").await;
    let viewer = identity("ann", Role::Viewer);
    let error =
        it.admin().create_dashboard_link(&wanted("admin", 60), &viewer, now()).await.unwrap_err();
    assert_eq!(error.code(), Code::Forbidden);
    assert_eq!(
        error.to_string(),
        "`ann` has the role `viewer` and cannot grant the role `admin` to a browser"
    );
    let node = identity("node-1", Role::Node);
    assert!(it.admin().create_dashboard_link(&wanted("viewer", 60), &node, now()).await.is_err());
    for bad in [wanted("node", 60), wanted("viewer", 59), wanted("viewer", 31 * 86_400)] {
        let error = it.admin().create_dashboard_link(&bad, &viewer, now()).await.unwrap_err();
        assert_eq!(error.code(), Code::BadRequest, "{error}");
    }
    // A session never outlives the certificate.
    let month = wanted("viewer", 30 * 86_400);
    let link = it.admin().create_dashboard_link(&month, &viewer, at(999)).await.unwrap();
    assert_eq!(link.until, viewer.not_after);
}

#[tokio::test]
async fn a_viewer_has_a_quota_of_links_and_adds_one_event_a_day() {
    let it = founded().await;
    serve(&it, "https://node-1.example.com:8443").await;
    let (ann, request) = (identity("ann", Role::Viewer), wanted("viewer", 60));
    let events = async || {
        let all = it.events().list(&smr_wire::EventQuery::default()).await.unwrap().items;
        all.iter().filter(|event| event.kind == "dashboard_link_created").count()
    };
    for hour in 0..2 {
        for _ in 0..32 {
            it.admin().create_dashboard_link(&request, &ann, at(hour)).await.unwrap();
        }
        let error = it.admin().create_dashboard_link(&request, &ann, at(hour)).await.unwrap_err();
        assert_eq!(error.code(), Code::Conflict, "{error}");
    }
    let stored = it.store().list(DASHBOARD_LINKS.prefix()).unwrap().kvs.len();
    assert_eq!((stored, events().await), (33, 1));
    let bob = smr_pki::Identity { serial: "0b".to_owned(), ..identity("bob", Role::Viewer) };
    it.admin().create_dashboard_link(&request, &bob, at(1)).await.unwrap();
    it.admin().delete_expired(at(25)).await.unwrap();
    it.admin().create_dashboard_link(&request, &ann, at(25)).await.unwrap();
    assert_eq!(events().await, 3);
}
