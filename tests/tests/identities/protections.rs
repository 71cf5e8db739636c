//! What an installed cluster keeps from those who have no identity. `impostors` and `limits` have the details.

use anyhow::Result;

use super::run;

#[test]
pub(crate) fn strangers_and_impostors_get_nothing() -> Result<()> {
    run(&[include_str!("strangers.sh")])
}

#[test]
pub(crate) fn secrets_stay_out_of_backups_and_the_process_list() -> Result<()> {
    run(&[
        r#"on 1 init --agent=false; on 2 join $(token agent); token operator alice --dir=alice; age
        mesoraft quota set word-of-quota --limit=cpus:1
        mesoraft snapshot save saved
        mesoraft snapshot inspect saved | grep 'checksums verified'
        key=1/etc/mesoraft/secrets.key
        mesoraft snapshot inspect saved --secrets_key=$key | grep 'decrypted and verified'
        fails_with 'encrypted with the key .* /etc/mesoraft/secrets.key' mesoraft master --work_dir=other --ip=$NET.9 \
            --initial_cluster=1=$NET.9:5150 --initial_state=saved

        newest() { ls -t 1/var/backups/mesoraft/*.snapshot | head -n 1; }
        index() { mesoraft snapshot inspect $1 | grep -oP 'index \K\d+'; }
        mesoraft identities revoke alice
        mesoraft snapshot save revoked
        eventually 'test $(index $(newest)) -gt $(index saved)'
        cp $(newest) scheduled

        # It waits for masters that do not respond.
        secret=$(token agent); stop 1 master
        mesoraft join $secret --dir=waiting --ip=$NET.3 --master=$NET.1:5050 & joining=$!
        eventually "grep -aF 'mesoraft1-****' /proc/$joining/cmdline"
        kill $joining

        mesoraft snapshot save stopped --work_dir=1/var/lib/mesoraft
        cp -a 1/var/lib/mesoraft disk
        fails_with 'pass that file as --secrets_key' mesoraft snapshot save unprotected --work_dir=disk
        grep -rq word-of-quota disk; absent word-of-quota saved scheduled stopped

        cp $key key; rm -r 1
        on 1 init --agent=false --restore=scheduled --secrets_key=key
        mesoraft quota list | grep word-of-quota
        fails_with 'was revoked' as alice tokens list"#,
    ])
}

#[test]
fn the_root_for_browsers_vouches_only_for_the_masters_subnets_and_names() -> Result<()> {
    run(&[
        r#"on 1 init --agent=false --hosts=masters.test; token viewer bob --dir=bob
        browse() { curl -fsS --noproxy '*' --cacert bob/browser.pem -u $(login bob) "$@"; }
        browse https://$NET.1:5050/ > page
        browse https://masters.test:5050/ --resolve masters.test:5050:$NET.1 > page

        token framework shop --addresses=192.0.2.1 --dir=elsewhere
        openssl verify -CAfile bob/ca.pem elsewhere/cert.pem
        fails_with 'permitted subtree violation' openssl verify -CAfile bob/browser.pem elsewhere/cert.pem
        mesoraft identities revoke shop

        on 2 join --agent=false --hosts=second.test $(token master)
        mesoraft identities renew --tls_dir=bob
        mesoraft identities rotate
        browse https://second.test:5050/ --resolve second.test:5050:$NET.2 > page"#,
    ])
}
