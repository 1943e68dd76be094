//! Tests of the report shown before a recovery, and of when recovery is refused.

use super::*;
use crate::hooks::StoredMember;

fn survey(voters: &[u64], last: u64) -> StoredNodeState {
    let member = |id: &u64| StoredMember { id: *id, address: format!("10.0.0.{id}:9212") };
    StoredNodeState {
        id: 1,
        name: "n1".into(),
        cluster: "c".into(),
        epoch: 3,
        term: 5,
        last_log_term: 4,
        last_log_index: last,
        committed_index: last - 2,
        voters: voters.to_vec(),
        members: voters.iter().map(member).collect(),
    }
}

fn silent(id: u64) -> MemberQuery {
    let address = format!("https://10.0.0.{id}:1443");
    MemberQuery {
        id: Some(id),
        address,
        answer: MemberResponse::Unreachable("connection refused".into()),
    }
}

fn runs(id: u64, cluster: &str, applied: u64) -> MemberQuery {
    let answer = MemberResponse::Status {
        cluster: cluster.into(),
        name: format!("n{id}"),
        leader: None,
        term: 5,
        applied,
        revision: 40,
    };
    MemberQuery { answer, ..silent(id) }
}

#[test]
fn recovery_is_refused_while_the_cluster_can_still_reach_quorum() {
    let refusal =
        |voters: &[u64], asked: &[MemberQuery]| verdict(&survey(voters, 90), asked).refusal;
    assert!(refusal(&[1, 2, 3], &[silent(2), silent(3)]).is_none());
    let majority = refusal(&[1, 2, 3], &[runs(2, "c", 80), runs(3, "c", 80)]).unwrap();
    assert!(
        majority.starts_with("2 of 3 voters are responding, so quorum is not lost"),
        "{majority}"
    );
    let with_me = refusal(&[1, 2, 3], &[runs(2, "c", 80), silent(3)]).unwrap();
    assert!(
        with_me.starts_with("this node has a quorum together with 1 voter that responds"),
        "{with_me}"
    );
    let only = refusal(&[1], &[]).unwrap();
    assert!(only.starts_with("this node is the only voter"), "{only}");
    // The cluster was recovered on another node, so this node's voter list is stale.
    let mut led = runs(2, "c", 80);
    let MemberResponse::Status { leader, .. } = &mut led.answer else { panic!("it answers") };
    *leader = Some(2);
    let recovered = refusal(&[1, 2, 3], &[led, silent(3)]).unwrap();
    assert!(recovered.starts_with("n2 is responding and has a leader"), "{recovered}");
    // A node of another cluster now has the lost member's address.
    assert!(refusal(&[1, 2, 3], &[runs(2, "other", 80), silent(3)]).is_none());
    // A responding worker does not count, because it has no vote.
    assert!(refusal(&[1, 2, 3], &[silent(2), silent(3), runs(4, "c", 80)]).is_none());
}

#[test]
fn the_verdict_reports_possible_data_loss_and_better_candidates() {
    let five = survey(&[1, 2, 3, 4, 5], 90);
    let asked = [runs(2, "c", 95), silent(3), silent(4), silent(5)];
    let reported = verdict(&five, &asked);
    let text = reported.lines.join("\n");
    assert!(text.contains("5 voters, quorum 3; 1 responding besides this node."), "{text}");
    assert!(
        text.contains("known candidate: n2, which has entry 95; this node's log ends at 90."),
        "{text}"
    );
    assert!(text.contains("if 3, 4, 5 had them"), "{text}");
    assert!(text.contains("2 entries after entry 88"), "{text}");
    assert!(reported.refusal.unwrap().starts_with("n2 is more up to date than this node"));
}

#[test]
fn the_table_names_unreachable_nodes() {
    let text = table(&survey(&[1, 2, 3], 90), &[runs(2, "c", 95), silent(3)]).render(false);
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines.iter().any(|line| line.contains("stopped, this node, started 3 times")));
    assert!(lines.iter().any(|line| line.contains("n2") && line.contains("95 or more")));
    assert!(lines.iter().any(|line| line.contains("cannot be queried: connection refused")));
}
