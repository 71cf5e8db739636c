//! Every input that is kept, run as a plain test: real messages, and whatever once broke something.

use std::path::Path;

use fuzz_targets::TARGETS;

#[test]
fn every_kept_input_is_taken_without_a_panic() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("it lies in fuzz/");
    for (name, run) in TARGETS {
        let mut inputs = 0;
        for kind in ["corpus", "regressions"] {
            let Ok(entries) = std::fs::read_dir(folder.join(kind).join(name)) else {
                continue;
            };
            for entry in entries {
                let path = entry.expect("the folder can be read").path();
                println!("{}", path.display());
                run(&std::fs::read(&path).expect("the input can be read"));
                inputs += 1;
            }
        }
        assert!(inputs > 0, "no inputs for {name}");
    }
}
