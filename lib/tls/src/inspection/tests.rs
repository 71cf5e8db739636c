use std::fs;
use std::ops::Range;

use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::x509::X509Name;
use openssl::x509::extension::{BasicConstraints, ExtendedKeyUsage, SubjectAlternativeName};

use super::*;
use crate::Identity;

const HOUR: i64 = 3600;
const DAY: i64 = DAY_SECONDS;
const VALID: Range<i64> = -DAY..365 * DAY;
const BOTH: &[&str] = &["serverAuth", "clientAuth"];
const HOST: &str = "127.0.0.1";

#[derive(Clone)]
struct Issued {
    certificate: X509,
    key: PKey<Private>,
}

fn new_key() -> PKey<Private> {
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    PKey::from_ec_key(EcKey::generate(&curve).unwrap()).unwrap()
}

/// `valid` is in seconds from now.
fn draft(name: &str, key: &PKey<Private>, valid: Range<i64>) -> (openssl::x509::X509Builder, X509Name) {
    let now = (SystemClock.now_micros() / 1_000_000).cast_signed();
    let time = |offset| Asn1Time::from_unix(now + offset).unwrap();
    let mut subject = X509Name::builder().unwrap();
    subject.append_entry_by_nid(Nid::COMMONNAME, name).unwrap();
    let subject = subject.build();
    let mut draft = X509::builder().unwrap();
    draft.set_version(2).unwrap();
    draft.set_subject_name(&subject).unwrap();
    draft.set_pubkey(key).unwrap();
    draft.set_not_before(&time(valid.start)).unwrap();
    draft.set_not_after(&time(valid.end)).unwrap();
    (draft, subject)
}

fn authority(key: PKey<Private>, valid: Range<i64>) -> Issued {
    let (mut draft, name) = draft("authority", &key, valid);
    draft.set_issuer_name(&name).unwrap();
    let constraints = BasicConstraints::new().critical().ca().build();
    draft.append_extension(constraints.unwrap()).unwrap();
    draft.sign(&key, MessageDigest::sha256()).unwrap();
    let certificate = draft.build();
    Issued { certificate, key }
}

fn leaf(issuer: &Issued, usages: &[&str], host: &str, valid: Range<i64>) -> Issued {
    let key = new_key();
    let (mut draft, _) = draft("master", &key, valid);
    draft.set_issuer_name(issuer.certificate.subject_name()).unwrap();
    let mut usage = ExtendedKeyUsage::new();
    for name in usages {
        usage.other(name);
    }
    draft.append_extension(usage.build().unwrap()).unwrap();
    let mut names = SubjectAlternativeName::new();
    match host.parse::<IpAddr>() {
        Ok(_) => names.ip(host),
        Err(_) => names.dns(host),
    };
    let names = names.build(&draft.x509v3_context(None, None));
    draft.append_extension(names.unwrap()).unwrap();
    draft.sign(&issuer.key, MessageDigest::sha256()).unwrap();
    let certificate = draft.build();
    Issued { certificate, key }
}

/// With mutual TLS on the HTTP port, where any certificate can be loaded, unless `change` says otherwise.
fn inspect_with(own: &Issued, trusted: &[&Issued], host: Option<&str>, change: fn(&mut Settings)) -> Inspection {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, pem: Vec<u8>| {
        fs::write(folder.path().join(name), pem).unwrap();
        folder.path().join(name)
    };
    let identity = Identity {
        cert_file: write("cert.pem", own.certificate.to_pem().unwrap()),
        key_file: write("key.pem", own.key.private_key_to_pem_pkcs8().unwrap()),
    };
    let trusted = trusted.iter().flat_map(|it| it.certificate.to_pem().unwrap());
    let mut settings = Settings::api(Some(identity), Some(write("ca.pem", trusted.collect())));
    settings.require_client_cert = true;
    change(&mut settings);
    Inspection::of(&Context::load(&settings).unwrap(), &settings, host)
}

fn inspect(own: &Issued, trusted: &Issued) -> Inspection {
    inspect_with(own, &[trusted], Some(HOST), |_| {})
}

fn kinds(inspection: &Inspection) -> Vec<Defect> {
    inspection.defects.iter().map(|(kind, _)| *kind).collect()
}

#[test]
fn each_defect_is_named_and_no_other() {
    let (ca, other) = (authority(new_key(), VALID), authority(new_key(), VALID));
    for (own, expected) in [
        (leaf(&ca, BOTH, HOST, VALID), vec![]),
        (leaf(&ca, BOTH, HOST, -DAY..-1), vec![Defect::Expired]),
        (leaf(&ca, BOTH, HOST, HOUR..DAY), vec![Defect::NotYetValid]),
        (leaf(&ca, &["serverAuth"], HOST, VALID), vec![Defect::NoClientAuth]),
        (leaf(&ca, &["clientAuth"], HOST, VALID), vec![Defect::NoServerAuth]),
        (leaf(&ca, BOTH, "other.example", VALID), vec![Defect::WrongAddress]),
        (leaf(&other, BOTH, HOST, VALID), vec![Defect::Untrusted]),
        (
            leaf(&ca, &["serverAuth"], "10.0.0.1", -DAY..-1),
            vec![Defect::Expired, Defect::NoClientAuth, Defect::WrongAddress],
        ),
    ] {
        assert_eq!(kinds(&inspect(&own, &ca)), expected);
    }
    let wildcard = leaf(&ca, BOTH, "*.example.org", VALID);
    let named = |host| kinds(&inspect_with(&wildcard, &[&ca], Some(host), |_| {}));
    assert_eq!(named("m1.example.org"), []);
    assert_eq!(named("m1.example.com"), [Defect::WrongAddress]);
    let restricted = inspect_with(&leaf(&ca, BOTH, HOST, VALID), &[&ca], Some(HOST), |settings| {
        settings.purpose = Purpose::Raft {
            allowed_names: vec!["operator".to_owned()],
            api_files: Vec::new(),
        };
    });
    assert_eq!(kinds(&restricted), [Defect::NameNotAllowed]);
}

#[test]
fn an_expired_authority_is_a_defect_unless_its_renewal_is_trusted_too() {
    let expired = authority(new_key(), -DAY..-1);
    let own = leaf(&expired, BOTH, HOST, VALID);
    let defects = inspect(&own, &expired).status(None).defects;
    assert!(
        matches!(&defects[..], [only] if only.contains("ca.pem expired on")),
        "{defects:?}"
    );
    let renewed = authority(expired.key.clone(), VALID);
    assert_eq!(
        kinds(&inspect_with(&own, &[&expired, &renewed], Some(HOST), |_| {})),
        []
    );
}

#[test]
fn what_no_peer_checks_is_no_defect() {
    let (ca, other) = (authority(new_key(), VALID), authority(new_key(), VALID));
    let public = leaf(&other, &["serverAuth"], "other.example", VALID);
    let unverified = |own| {
        kinds(&inspect_with(own, &[&ca], Some(HOST), |settings| {
            (settings.verify_server_cert, settings.require_client_cert) = (false, false);
        }))
    };
    assert_eq!(unverified(&public), []);
    let client = leaf(&other, &["clientAuth"], "other.example", VALID);
    assert_eq!(kinds(&inspect_with(&client, &[&ca], None, |_| {})), []);
    // Clients may verify what the master does not.
    assert_eq!(unverified(&client), [Defect::NoServerAuth]);
}

#[test]
fn the_notice_fits_the_lifetime() {
    let ca = authority(new_key(), -DAY..7300 * DAY);
    for (lifetime, quiet, reported) in [
        (HOUR, 13 * 60, 11 * 60),
        (DAY, 5 * HOUR, 4 * HOUR),
        (90 * DAY, 19 * DAY, 17 * DAY),
        (730 * DAY, 31 * DAY, 29 * DAY),
        (3650 * DAY, 92 * DAY, 90 * DAY),
    ] {
        let expiring = |left| {
            inspect(&leaf(&ca, BOTH, HOST, left - lifetime..left), &ca)
                .expiring
                .len()
        };
        assert_eq!((expiring(quiet), expiring(reported)), (0, 1), "{lifetime} s");
    }
}

#[test]
fn a_renewal_is_held_back_only_for_a_new_defect() {
    let ca = authority(new_key(), VALID);
    let good = inspect(&leaf(&ca, BOTH, HOST, VALID), &ca);
    let misnamed = inspect(&leaf(&ca, BOTH, "other.example", VALID), &ca);
    let expired = inspect(&leaf(&ca, BOTH, HOST, -DAY..-1), &ca);
    assert!(misnamed.regression_from(&good).unwrap().contains(HOST));
    assert!(expired.regression_from(&misnamed).is_some());
    assert_eq!(good.regression_from(&misnamed), None);
    assert_eq!(misnamed.regression_from(&misnamed), None);
    assert_eq!(misnamed.regression_from(&expired), None);
}
