//! The tests of the threat model again, on a cluster that the previous release has installed and on one from a backup.

macro_rules! with_history {
    ($module:ident, $history:ident, $reason:literal, $($file:ident::$name:ident),*) => {
        mod $module {
            $(
                #[test]
                #[ignore = $reason]
                fn $name() -> anyhow::Result<()> {
                    cluster_tests::site::History::$history.of(crate::identities::$file::$name)
                }
            )*
        }
    };
}

macro_rules! with_each_history {
    ($($file:ident::$name:ident,)*) => {
        with_history!(upgraded, Upgraded, "needs the previous release", $($file::$name),*);
        with_history!(restored, Restored, "repeats a test, which takes a while", $($file::$name),*);
    };
}

with_each_history! {
    addresses::a_clone_takes_nothing_from_its_original_and_gets_its_own_identity,
    addresses::a_restore_returns_a_reused_address_to_its_last_holder_and_revives_no_used_token,
    addresses::an_agent_at_a_removed_masters_address_cannot_pose_as_a_master,
    addresses::the_address_of_a_vanished_agent_is_reused_and_that_agent_returns_at_another,
    clock::after_months_a_revoked_machine_stays_out_and_a_vanished_one_has_expired,
    frameworks::only_an_exempt_frameworks_executors_need_no_token_and_a_monitor_reads_their_figures,
    joining::a_join_that_cannot_work_says_why,
    lifetime::a_backup_and_the_key_restore_the_cluster_and_the_agents_return,
    lifetime::a_rotation_survives_a_failover_and_no_task_notices,
    lifetime::certificates_renew_themselves_also_after_everything_was_off_beyond_their_lifetime,
    protections::secrets_stay_out_of_backups_and_the_process_list,
    protections::strangers_and_impostors_get_nothing,
    relay::a_lent_identity_serves_only_local_schedulers_and_ends_with_the_relay,
    relay::a_relay_serves_plain_text_and_the_store_only_to_its_host,
    separation::a_gone_agent_kills_its_tasks_and_does_not_return,
    separation::a_revoked_machine_or_principal_is_cut_off_and_stays_out_after_a_failover,
    separation::a_tls_key_yields_no_secret_whatever_the_token,
    separation::an_agent_is_sent_grants_and_never_a_password,
    separation::an_agents_token_yields_no_other_role_or_address,
    separation::what_an_agent_holds_opens_nothing_else,
    tenants::a_running_task_stays_and_status_names_what_its_framework_lacks,
    tenants::a_znode_belongs_to_the_identity_that_has_created_it,
}
