//! Superseded directories, diverged histories and damaged states.

use std::time::Duration;

use crate::support::supervised::Supervised;
use crate::support::{UNREADABLE, command, free_address};

/// Three voters, of which node 1 began alone. Returns its image from that time.
async fn grown() -> (Supervised, replicated_log::MemoryStore) {
    let mut cluster = Supervised::new(1, |_| ()).await;
    let image = cluster.image(1);
    cluster.join(2, |_| ()).await;
    cluster.join(3, |_| ()).await;
    cluster.write("grown").await;
    cluster.all_have(&["before", "grown"]).await;
    cluster.kill(&[1]).await;
    cluster.write("without").await;
    (cluster, image)
}

/// Node 1 starts, and takes a write before the others reach it.
async fn start_unnoticed(cluster: &mut Supervised) {
    [2, 3]
        .into_iter()
        .for_each(|other| cluster.network.block(other, 1, true));
    cluster.start(1);
    cluster.until("it leads alone", || cluster.status(1).is_leader()).await;
    cluster.run(1).log.unwrap().propose(command("alone")).await.unwrap();
    [2, 3]
        .into_iter()
        .for_each(|other| cluster.network.block(other, 1, false));
}

#[tokio::test(start_paused = true)]
async fn a_superseded_directory_forms_no_quorum_after_all_members_have_restarted() {
    let mut cluster = Supervised::new(3, |_| ()).await;
    cluster.kill(&[2]).await;
    let volume = cluster.image(2);
    cluster.disk(2).wipe();
    cluster.start(2);
    cluster.all_have(&["before"]).await;
    cluster.kill(&[1]).await;
    cluster.write("acknowledged").await;
    cluster.kill(&[2, 3]).await;

    cluster.disk(2).copy_from(&volume);
    cluster.start(2);
    cluster.start(1);
    cluster.reports(2, &["has superseded it", "waiting for a leader"]).await;
    assert_eq!(cluster.leader(), None);
    cluster.start(3);
    cluster.all_have(&["before", "acknowledged"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_reverts_only_by_joining_again_or_by_a_repair() {
    let mut cluster = Supervised::new(1, |_| ()).await;
    cluster.join(2, |config| config.is_learner = true).await;
    let (first, mut written) = (cluster.image(2), vec!["before"]);
    for (text, reason) in [
        ("empty", None),
        ("copy", Some("it had reached")),
        ("first", Some("has superseded it")),
    ] {
        let copy = cluster.image(2);
        cluster.write(text).await;
        written.push(text);
        cluster
            .until("it is acknowledged", || {
                cluster.status(1).matched[&2] == cluster.status(1).last_log
            })
            .await;
        cluster.kill(&[2]).await;
        match text {
            "empty" => cluster.disk(2).wipe(),
            "copy" => cluster.disk(2).copy_from(&copy),
            _ => cluster.disk(2).copy_from(&first),
        }
        cluster.start(2);
        cluster.all_have(&written).await;
        let repairs = cluster.run(2).log.unwrap().health().integrity.repairs;
        assert!(
            reason.map_or(repairs.is_empty(), |it| repairs[0].contains(it)),
            "{repairs:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_term_that_is_used_twice_overwrites_nothing_by_entries_a_snapshot_or_a_repair() {
    for way in ["entries", "snapshot", "repair"] {
        let mut cluster = Supervised::new(3, |config| config.entries_kept = 0).await;
        let image = cluster.image(2);
        cluster.kill(&[1]).await;
        cluster.write("lost").await;
        cluster.all_have(&["before", "lost"]).await;
        cluster.run(3).log.unwrap().snapshot().await.unwrap();
        cluster
            .until("it has a snapshot", || cluster.status(3).snapshot.is_some())
            .await;
        let lost = cluster.status(3).applied;
        cluster.kill(&[2, 3]).await;

        cluster.disk(2).copy_from(&image);
        cluster.start(1);
        cluster.start(2);
        cluster.write("instead").await;
        cluster
            .until("the position is used again", || cluster.status(1).applied == lost)
            .await;
        cluster.write("more").await;
        let leader = cluster.leader().unwrap();
        if way == "snapshot" {
            cluster.run(leader).log.unwrap().snapshot().await.unwrap();
            cluster
                .until("it has a snapshot", || cluster.status(leader).snapshot > lost)
                .await;
            cluster.run(leader).log.unwrap().purge(u64::MAX - 1).await.unwrap();
            cluster
                .until("it has purged", || cluster.status(leader).purged > lost)
                .await;
        } else if way == "repair" {
            cluster.disk(3).remove_file("log/db".as_ref());
        }
        cluster.start(3);
        cluster
            .reports(
                3,
                &[
                    "node 3 has its own writes in entries 4 to 4 (term 2)",
                    "its files are kept",
                ],
            )
            .await;
        assert!(!cluster.was_repaired(3), "{way}");
        cluster.write("still").await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_member_is_repaired_if_the_others_call_it_in_time() {
    let (mut cluster, image) = grown().await;
    for disk in [image, Default::default()] {
        cluster.disk(1).copy_from(&disk);
        cluster.start(1);
        cluster.all_have(&["before", "grown", "without"]).await;
        cluster.kill(&[1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_image_is_recognized_by_the_only_other_voter() {
    let mut cluster = Supervised::new(1, |_| ()).await;
    let image = cluster.image(1);
    cluster.join(2, |_| ()).await;
    cluster.write("grown").await;
    cluster.all_have(&["before", "grown"]).await;
    cluster.kill(&[1]).await;
    cluster.disk(1).copy_from(&image);
    cluster.start(1);
    cluster.reports(1, &["is an older copy"]).await;
    assert_eq!(cluster.leader(), None);
}

#[tokio::test(start_paused = true)]
async fn an_image_that_has_led_alone_stops_and_keeps_its_writes() {
    let (mut cluster, image) = grown().await;
    cluster.disk(1).copy_from(&image);
    start_unnoticed(&mut cluster).await;
    cluster
        .reports(1, &["node 1 has its own writes", "its files are kept"])
        .await;
    cluster.write("still").await;
    assert!((1..=3).all(|node_id| !cluster.was_repaired(node_id)));
}

#[tokio::test(start_paused = true)]
async fn a_second_cluster_ends_when_the_first_one_calls() {
    let (mut cluster, _) = grown().await;
    cluster.disk(1).wipe();
    start_unnoticed(&mut cluster).await;
    let has_ended = || {
        cluster
            .run(1)
            .failure
            .is_some_and(|it| it.contains("belongs to cluster id"))
    };
    cluster.until("it exits", has_ended).await;
    assert!(!cluster.was_repaired(1));
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_member_stops_serving_before_its_marker_is_written() {
    let mut cluster = Supervised::new(3, |_| ()).await;
    let volume = cluster.image(2);
    for disk in [Default::default(), volume] {
        cluster.all_have(&["before"]).await;
        cluster.kill(&[2]).await;
        cluster.disk(2).copy_from(&disk);
        cluster
            .disk(2)
            .set_latency(Duration::from_millis(200)..=Duration::from_millis(200));
        cluster.start(2);
    }
    cluster
        .until("it stops", || {
            cluster.run(2).log.is_some() && !cluster.status(2).running
        })
        .await;
    assert!(cluster.run(2).repair.progress().is_some());
    assert!(!cluster.disk(2).files().iter().any(|path| path.ends_with("quarantine")));
    cluster.all_have(&["before"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_state_replaces_no_snapshot_and_restarts_its_member_even_after_three_repairs() {
    let cluster = Supervised::new(1, |config| (config.snapshot_every, config.entries_kept) = (1_000, 0)).await;
    for round in 1..=5 {
        cluster.run(1).machine.journal.lock().unwrap()[0].1 = UNREADABLE.to_vec();
        match round {
            1 => drop(cluster.admin().scrub(&cluster.configs[&1].advertise).await.unwrap_err()),
            _ => cluster.run(1).log.unwrap().snapshot().await.unwrap(),
        }
        cluster.all_have(&["before"]).await;
    }
    cluster.write("still").await;
    assert_eq!(cluster.run(1).log.unwrap().health().integrity.repairs.len(), 3);
    assert_eq!((cluster.status(1).snapshot, cluster.status(1).purged), (None, None));
}

#[tokio::test(start_paused = true)]
async fn an_emptied_spare_or_learner_returns_although_its_flags_name_no_member() {
    for (is_spare, has_leader) in [(true, true), (false, true), (true, false), (false, false)] {
        let mut cluster = Supervised::new(2, |_| ()).await;
        cluster
            .join(3, |config| (config.is_spare, config.is_learner) = (is_spare, !is_spare))
            .await;
        cluster.all_have(&["before"]).await;
        cluster.kill(&[3]).await;
        cluster.disk(3).wipe();
        cluster.configs.get_mut(&3).unwrap().join = vec![free_address().to_string()];
        if has_leader {
            cluster.start(3);
        } else {
            cluster.kill(&[1]).await;
            cluster.until("none leads", || cluster.status(2).leader.is_none()).await;
            cluster.start(3);
            cluster.reports(3, &["waiting for a leader"]).await;
            cluster.start(1);
        }
        cluster.write("after").await;
        cluster.all_have(&["before", "after"]).await;
        assert!(cluster.status(3).learners.contains_key(&3));
    }
}
