//! What released programs have stored opens whole: `tests/releases/` in the root of the repository says what is there.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use replicated_log::{ReplicaConfig, ReplicatedLog};
use seams::Seams;

use super::*;
use crate::replication::event_log::EVENT_BYTES_MAX;

fn stored(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases");
    root.join(name)
}

/// The registry after the last stored entry. Nobody announces that it leads, so that nothing is added.
async fn registry_of(work_dir: &Path) -> Registry {
    let mut config = ReplicaConfig::new(1, "gold", SocketAddr::from(([127, 0, 0, 1], 0)));
    config.data_dir = Some(work_dir.join("replicated_log"));
    config.initial_members = BTreeMap::from([(1, "127.0.0.1:47150".to_owned())]);
    let published = Arc::new(ArcSwap::from_pointee(Published {
        registry: Registry::default(),
        applied: LogPosition::default(),
    }));
    #[expect(clippy::disallowed_methods, reason = "nobody proposes anything")]
    let (feed, _batches) = mpsc::unbounded_channel();
    let machine = ReplicatedRegistry::new(
        (1, master_core::version::SUPPORTED),
        published.clone(),
        Arc::new(EventLog::new(EVENT_BYTES_MAX)),
        watch::Sender::new(0),
        feed,
        Arc::default(),
        None,
    );
    let log = ReplicatedLog::open(config, Seams::real(), machine).await.unwrap();
    let mut status = log.status();
    // Its own first entry of this term is behind everything that was stored.
    let has_applied_all = status.wait_for(|status| {
        let applied = status.applied.map(|applied| applied.term);
        status.is_leader() && applied == Some(status.term)
    });
    has_applied_all.await.unwrap();
    let registry = published.load().registry.clone();
    log.shutdown(false).await;
    registry
}

/// The first line in which two registries differ, for people.
fn difference(expected: &Registry, found: &Registry) -> String {
    let (expected, found) = (format!("{expected:#?}"), format!("{found:#?}"));
    let mut lines = expected.lines().zip(found.lines());
    let differing = lines.find(|(expected, found)| expected != found);
    format!("the first difference (expected, found): {differing:?}")
}

async fn check(release: &str) -> Registry {
    let folder = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(stored(&format!("{release}.tar.gz")));
    tar.arg("--strip-components=1").arg("-C").arg(folder.path());
    assert!(tar.status().unwrap().success(), "{tar:?}");
    let registry = registry_of(folder.path()).await;
    registry.check_invariants().unwrap();
    let mut found = Vec::new();
    registry.write_to(&mut found).unwrap();
    let expected = std::fs::read(stored(&format!("{release}.registry"))).unwrap_or_default();
    if found != expected {
        let kept = std::env::temp_dir().join(format!("{release}.registry"));
        std::fs::write(&kept, found).unwrap();
        let difference = match Registry::read_from(&mut &expected[..]) {
            Ok(expected) => difference(&expected, &registry),
            Err(error) => format!("what is expected cannot be read: {error}"),
        };
        panic!("{release}: {difference}; what was found is in {}", kept.display());
    }
    registry
}

#[tokio::test]
async fn a_log_of_8f52d2f_gives_every_record_that_it_gave_there() {
    check("stored-by-8f52d2f-log").await;
}

#[tokio::test]
async fn a_snapshot_of_8f52d2f_and_the_log_behind_it_give_every_record_that_they_gave_there() {
    check("stored-by-8f52d2f-snapshot").await;
}

#[tokio::test]
async fn a_history_of_leaderships_of_8df5aec_is_read_from_its_snapshot_and_its_log() {
    check("stored-by-8df5aec-leaderships").await;
}

#[tokio::test]
async fn a_secret_that_5e83e1e_has_encrypted_is_opened_with_its_key() {
    let registry = check("stored-by-5e83e1e-secrets").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "b2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkISE=").unwrap();
    let keys = crate::security::secrets::SecretsKeys::read(file.path()).unwrap();
    let task = registry.tasks().next().unwrap();
    let sent = keys
        .open(&task.framework_id, &task.launch.as_ref().unwrap().task)
        .unwrap();
    let variables = sent.command.unwrap().environment.unwrap().variables;
    assert_eq!(variables[0].value(), "correct horse battery staple");
}

#[tokio::test]
async fn large_entries_of_b5081f9_are_read_from_their_file_and_from_the_journal() {
    let registry = check("stored-by-b5081f9-large").await;
    assert_eq!(registry.weights().count(), 400);
}

#[tokio::test]
async fn a_log_of_0_2_0_gives_the_state_hash_that_the_release_wrote_into_its_backup() {
    let registry = check("stored-by-ce03902-log").await;
    assert_eq!(registry.state_hash(), 0x3eb0_370a_a654_f23b_c490_f601_9290_320b);
}

#[tokio::test]
async fn a_snapshot_of_0_2_0_and_the_log_behind_it_give_every_record() {
    check("stored-by-ce03902-snapshot").await;
}

#[tokio::test]
async fn a_log_of_0_3_0_gives_the_state_hash_that_the_release_wrote_into_its_backup() {
    let registry = check("stored-by-1ae2161-log").await;
    assert_eq!(registry.state_hash(), 0x28ec_5f4e_969a_9636_270b_030c_c829_d1ec);
}

#[tokio::test]
async fn a_snapshot_of_0_3_0_and_the_log_behind_it_give_every_record() {
    let registry = check("stored-by-1ae2161-snapshot").await;
    assert_eq!(registry.state_hash(), 0xc723_dbd3_0aa2_8dd5_e7b8_2216_18fb_86d3);
}

#[tokio::test]
async fn a_log_of_0_4_0_gives_the_state_hash_that_the_release_wrote_into_its_backup() {
    let registry = check("stored-by-1feb3f0-log").await;
    assert_eq!(registry.state_hash(), 0x3eb1_b19b_beda_34be_c15c_0768_c322_beed);
}

#[tokio::test]
async fn a_snapshot_of_0_4_0_and_the_log_behind_it_give_every_record() {
    let registry = check("stored-by-1feb3f0-snapshot").await;
    assert_eq!(registry.state_hash(), 0x08c3_78ae_0d8d_3be5_dbb5_1aff_1947_2201);
}

#[tokio::test]
async fn a_log_of_0_5_0_gives_the_state_hash_that_the_release_wrote_into_its_backup() {
    let registry = check("stored-by-13fa515-log").await;
    assert_eq!(registry.state_hash(), 0x1a05_be83_c3b4_3227_6a4f_46a6_1a86_3616);
}

#[tokio::test]
async fn a_snapshot_of_0_5_0_and_the_log_behind_it_give_every_record() {
    let registry = check("stored-by-13fa515-snapshot").await;
    assert_eq!(registry.state_hash(), 0xf32d_6184_092c_88e9_04fa_fedd_5dfb_0edd);
}

#[tokio::test]
async fn a_log_of_0_6_0_gives_the_state_hash_that_the_release_wrote_into_its_backup() {
    let registry = check("stored-by-e640d85-log").await;
    assert_eq!(registry.state_hash(), 0xabcc_df0a_9b33_4a54_eb41_3fdf_a009_d13b);
}

#[tokio::test]
async fn a_snapshot_of_0_6_0_and_the_log_behind_it_give_every_record() {
    let registry = check("stored-by-e640d85-snapshot").await;
    assert_eq!(registry.state_hash(), 0x9a79_6178_662e_60a3_a8a3_38b8_4f81_cbb6);
}

#[tokio::test]
async fn a_log_of_0_7_0_gives_the_state_hash_that_the_release_wrote_into_its_backup() {
    let registry = check("stored-by-0e515520-log").await;
    assert_eq!(registry.state_hash(), 0x0b29_7d56_3d34_b3b2_9268_3349_6b01_3b37);
}

#[tokio::test]
async fn a_snapshot_of_0_7_0_and_the_log_behind_it_give_every_record() {
    let registry = check("stored-by-0e515520-snapshot").await;
    assert_eq!(registry.state_hash(), 0x714c_7f49_f7cc_d515_4121_4250_b5f6_8f88);
}
