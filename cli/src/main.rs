//! The entry point. Cargo compiles a binary only after all its dependencies, but a library beside them, so the rest is in `lib.rs`.

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// A master makes and drops millions of small records, on other threads than the ones that use them.
///
/// It has to use huge pages where the kernel lets it (`allow_thp`, its default). Linux closes the connections of a process that is killed
/// only when it has freed all its memory, and that is how the other masters notice: 130 ms for a GiB of small pages, 6 for one of huge pages.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    mesoraft::main()
}
