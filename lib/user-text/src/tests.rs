use super::*;

const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
const KEY: &str = "-----BEGIN EC PRIVATE KEY-----\nhunter2\n-----END EC PRIVATE KEY-----\n";

fn read_as(kind: Kind, bytes: impl AsRef<[u8]>) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    read(&file, kind).map_err(|error| error.to_string())
}

#[test]
fn every_way_to_save_a_text_gives_the_same_text() {
    let text = "zoë pw\nops pw\n";
    let windows = "\u{feff}zoë pw\r\nops pw\r\n";
    let variants: [Vec<u8>; 5] = [
        text.into(),
        windows.into(),
        "\u{feff}zoë pw\n\u{feff}ops pw\n".into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for bytes in variants {
        assert_eq!(read_as(Kind::Credentials, bytes).unwrap(), text);
    }
}

#[test]
fn each_kind_is_accepted_as_itself_and_named_in_place_of_any_other() {
    let samples = [
        (Kind::Credentials, "# staff\nops hunter2\n"),
        (Kind::Credentials, r#"{"principal":"ops","secret" : "hunter2"}"#),
        (Kind::Acls, r#"{"run_tasks":[{"principals":{"values":["secret"]}}]}"#),
        (Kind::RateLimits, r#"{"limits":[{"principal":"a","qps":1}]}"#),
        (Kind::Resources, "cpus(web): 2;mem:64"),
        (Kind::SecretsKey, "hunter2hunter2hunter2hunter2hunter2hunter2A=\n"),
        (Kind::Certificate, CERTIFICATE),
        (Kind::PrivateKey, KEY),
        (Kind::Config, "master = 'a:5050'"),
        (Kind::Kubeconfig, "apiVersion: v1\nclusters: []"),
        (Kind::KubeletConfig, "kind: KubeletConfiguration"),
        (Kind::Import, r#"{"get_agents":{}}"#),
        (Kind::History, r#"{"record":"run"}"#),
        (Kind::AuditLog, r#"{"time":"2026-01-01T00:00:00Z"}"#),
    ];
    for (expected, _) in samples {
        for (found, text) in samples {
            let wanted = match expected == found {
                true => Ok(text.to_owned()),
                false => Err(format!(
                    "expected {}, but this looks like {}",
                    expected.name(),
                    found.name()
                )),
            };
            assert_eq!(read_as(expected, text), wanted);
        }
    }
}

#[test]
fn valid_files_that_resemble_another_kind_are_accepted() {
    let both = [b"subject=Zo\xeb\n", KEY.as_bytes(), CERTIFICATE.as_bytes()].concat();
    for (kind, bytes) in [
        (Kind::Certificate, &both[..]),
        (Kind::PrivateKey, &both),
        (Kind::FlagValue, b"my cluster"),
        (Kind::Attributes, b"gpus:a100"),
        (Kind::Attributes, b"rack :r1"),
        (Kind::Masters, b"a, b"),
        (Kind::Credentials, b"MESORAFT pw"),
        (Kind::Acls, b"{}"),
    ] {
        assert_eq!(read_as(kind, bytes).err(), None, "{kind:?}");
    }
}

#[test]
fn unusable_files_are_rejected_with_the_cause() {
    for (bytes, cause) in [
        (&b"ops pw\nzo\xeb pw\n"[..], "line 2 is not valid UTF-8"),
        (b"o\0p\0s\0", "UTF-16 without"),
        (b"\x1f\x8b\x08", "compressed"),
        (b"\x30\x82\x01", "DER"),
        (b"MESORAFT\x01\0\0\0", "a cluster snapshot"),
        (b"<!DOCTYPE html>", "an HTML page"),
        (&vec![b'x'; (16 << 20) + 1], "limit of 16777216 bytes"),
    ] {
        let error = read_as(Kind::Credentials, bytes).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    let endless = read("/dev/zero", Kind::Import).unwrap_err().to_string();
    assert!(endless.ends_with("binary data"), "{endless}");
}

#[test]
fn a_stream_is_complete_except_for_its_byte_order_mark() {
    let text = "{\"record\":\"run\"}\n".repeat(10_000);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("\u{feff}{text}")).unwrap();
    assert_eq!(
        io::read_to_string(open(file.path(), Kind::History).unwrap()).unwrap(),
        text
    );
}
