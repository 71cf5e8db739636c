#!/usr/bin/env python3
"""Runs the unmodified programs inside libmesos 1.11.0 for x86-64, which MESORAFT_LIBMESOS names. See README.md.

mesos.py agent FLAGS...    takes the place of `mesos-agent`
mesos.py master FLAGS...   takes the place of `mesos-master`
mesos.py launch FLAGS...   takes the place of `mesos-containerizer launch`
"""

import os
import shlex
import subprocess
import sys
import tempfile
from ctypes import CDLL, c_char_p, c_int, c_long, c_void_p, memmove, string_at
from pathlib import Path
from typing import Any

# Libraries that current systems lack. Functions are bound lazily, so only those whose address is taken need a stub.
STUB_LIBRARIES = ["libcurl.so.4", "libsvn_delta-1.so.1", "libsvn_subr-1.so.1", "libapr-1.so.0"]
# In `openssl/lib` beside the library. They are stubbed too in a process without TLS.
OPENSSL_LIBRARIES = ["libcrypto.so.1.0.0", "libssl.so.1.0.0"]
STUB_FUNCTIONS = "GENERAL_NAME_free PEM_read_bio_RSAPrivateKey PEM_read_bio_RSA_PUBKEY RSA_free X509_NAME_free"
STUB_VERSIONS = "OPENSSL_1.0.0 {global: *;}; OPENSSL_1.0.1 {}; OPENSSL_1.0.2 {}; CURL_OPENSSL_3 {};"

# Parts of mangled C++ names.
STRING = "NSt7__cxx1112basic_stringIcSt11char_traitsIcESaIcEEE"
OPTIONAL_STRING = f"RK6OptionI{STRING}E"
INTERNAL = "N5mesos8internal"
SLAVE = f"{INTERNAL}5slave"

LIBC = CDLL(None)
LIBC.dlopen.restype, LIBC.calloc.restype, LIBC.dlerror.restype = c_void_p, c_void_p, c_char_p


def load(path: str) -> CDLL:
    has_tls = os.environ.get("LIBPROCESS_SSL_ENABLED") in ("true", "1")
    for name in OPENSSL_LIBRARIES if has_tls else []:
        CDLL(str(Path(path).with_name("openssl") / "lib" / name))
    with tempfile.TemporaryDirectory() as folder:
        # These are OpenSSL's, and would hide the real ones.
        stubs = (f"void {name}(void) {{ __builtin_trap(); }}" for name in STUB_FUNCTIONS.split() if not has_tls)
        Path(folder, "stub.c").write_text("\n".join(stubs))
        Path(folder, "versions").write_text(STUB_VERSIONS)
        for name in STUB_LIBRARIES + ([] if has_tls else OPENSSL_LIBRARIES):
            linker = f"-Wl,-soname={name},--version-script=versions"
            subprocess.run(["cc", "-shared", "-nostdlib", "stub.c", linker, "-o", name], cwd=folder, check=True)
            CDLL(f"{folder}/{name}")
    # ctypes itself would bind every function at once.
    return CDLL(path, handle=LIBC.dlopen(path.encode(), os.RTLD_LAZY) or sys.exit(LIBC.dlerror().decode()))


PATH = os.path.abspath(os.environ["MESORAFT_LIBMESOS"])
LIBRARY = load(PATH)


def call(symbol: str, *arguments: Any) -> int:
    function = LIBRARY[symbol]
    function.restype = c_void_p
    return function(*[c_void_p(it) if isinstance(it, int) else it for it in arguments]) or 0


def word(address: int) -> int:
    return c_long.from_address(address).value


def allocate(*words: int) -> int:
    """Returns enough memory for any of the objects, starting with these words. It is never freed."""
    return memmove(LIBC.calloc(1, 1 << 16), (c_long * len(words))(*words), 8 * len(words))


def string(text: str, *header: int) -> int:
    data = text.encode()
    return allocate(*header, memmove(allocate(), data, len(data)), len(data), len(data))


def some(text: str) -> int:
    return string(text, 0)


NONE = allocate(1)


def new(symbol: str, *arguments: Any) -> int:
    """Calls a constructor, or a function that returns an object: both take its address first."""
    address = allocate()
    call(symbol, address, *arguments)
    return address


def unwrap(result: int, size: int = 8) -> int:
    """Returns the first word of the value in a `Try`, or exits with its error."""
    if c_int.from_address(result).value:
        sys.exit(string_at(word(result + size + 16)).decode())
    return word(result + 8)


def virtual_base(address: int, number: int = 1) -> int:
    return address + word(word(address) - 16 - 8 * number)


def parse_flags(owner: str, arguments: list[str], environment_prefix: int, base_number: int) -> int:
    flags = new(f"_Z{owner}5FlagsC1Ev")
    argv = (c_char_p * (len(arguments) + 1))(*[it.encode() for it in (sys.argv[0], *arguments)])
    symbol = f"_ZN5flags9FlagsBase4loadE{OPTIONAL_STRING}iPKPKcbb"
    unwrap(new(symbol, virtual_base(flags, base_number), environment_prefix, len(argv), argv, 0, 0), size=24)
    return flags


def default_module(name: str) -> int:
    return unwrap(new(f"_ZN5mesos{name}6createE{OPTIONAL_STRING}", NONE))


def write_launcher(folder: Path) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    command = shlex.join([sys.executable, os.path.abspath(__file__)])
    script = folder / "mesos-containerizer"
    script.write_text(f'#!/bin/sh\nMESORAFT_LIBMESOS={shlex.quote(PATH)} exec {command} "$@"\n')
    script.chmod(0o755)
    return folder


def listen(program: str, actor: str, arguments: list[str]) -> dict[str, str]:
    """Initializes logging and libprocess, and returns the values of the flags."""
    options = dict(it[2:].split("=", 1) for it in arguments if "=" in it)
    os.environ.update(LIBPROCESS_IP=options["ip"], LIBPROCESS_PORT=options["port"])
    call(f"_Z{INTERNAL}7logging10initializeERK{STRING}bRK6OptionINS1_5FlagsEE", string(program), 1, NONE)
    realms = some(f"{program}-readwrite"), some(f"{program}-readonly")
    call(f"_ZN7process10initializeE{OPTIONAL_STRING}S9_S9_", some(actor), *realms)
    return options


def wait(process: int) -> int:
    forever = allocate(-(10**9))
    call("_ZN7process4waitERKNS_4UPIDERK8Duration", process, forever)
    return 0


def master(arguments: list[str]) -> int:
    """Starts Apache's local cluster without agents. Its master takes flags only from the environment."""
    options = listen("mesos-master", "master", arguments)
    flags = parse_flags(f"{INTERNAL}5local", ["--num_slaves=0", f"--work_dir={options.pop('work_dir')}"], NONE, 2)
    os.environ.update({f"MESOS_{name.upper()}": value for name, value in options.items()})
    return wait(new(f"_Z{INTERNAL}5local6launchERKNS1_5FlagsEPNS_9allocator9AllocatorE", flags, 0))


def agent(arguments: list[str]) -> int:
    options = listen("mesos-agent", "slave(1)", arguments)
    launcher_dir = write_launcher(Path(options["work_dir"], "programs").absolute())
    flags = parse_flags(SLAVE, [*arguments, f"--launcher_dir={launcher_dir}"], NONE, 2)
    read_only = some("mesos-agent-readonly")
    collector = new(f"_Z{SLAVE}16GarbageCollectorC1ERK{STRING}", string(options["work_dir"]))
    fetcher = new(f"_Z{SLAVE}7FetcherC1ERKNS1_5FlagsE", flags)
    symbol = (
        f"_Z{SLAVE}13Containerizer6createERKNS1_5FlagsEbPNS1_7FetcherEPNS1_16GarbageCollectorEPNS_14SecretResolverE"
        "PNS1_16VolumeGidManagerEPNS0_20PendingFutureTrackerEPNS1_9CSIServerE"
    )
    containerizer = unwrap(new(symbol, flags, 0, fetcher, collector, default_module("14SecretResolver"), 0, 0, 0))
    symbol = f"_ZN5mesos6master8detector14MasterDetector6createE{OPTIONAL_STRING}SC_RKS3_I8DurationE"
    detector = unwrap(new(symbol, some(options["master"]), NONE, NONE))
    slave = new(
        f"_Z{SLAVE}5SlaveC1ERK{STRING}RKNS1_5FlagsEPNS_6master8detector14MasterDetectorEPNS1_13ContainerizerE"
        "PNS0_5FilesEPNS1_16GarbageCollectorEPNS1_23TaskStatusUpdateManagerEPNS_5slave17ResourceEstimatorE"
        "PNSQ_13QoSControllerEPNS_15SecretGeneratorEPNS1_16VolumeGidManagerEPNS0_20PendingFutureTrackerE"
        "ON7process5OwnedINS1_9CSIServerEEERK6OptionINS11_7network8internal6SocketINS17_4unix7AddressEEEE"
        "RKS16_IPNS_10AuthorizerEE",
        string("slave(1)"),
        flags,
        detector,
        containerizer,
        new(f"_Z{INTERNAL}5FilesC1E{OPTIONAL_STRING}RKS2_IPNS_10AuthorizerEE", read_only, NONE),
        collector,
        new(f"_Z{SLAVE}23TaskStatusUpdateManagerC1ERKNS1_5FlagsE", flags),
        default_module("5slave17ResourceEstimator"),
        default_module("5slave13QoSController"),
        # No secret generator, group id manager, future tracker, CSI server, executor socket or authorizer.
        *(0, 0, 0, allocate(), NONE, NONE),
    )
    return wait(new("_ZN7process5spawnEPNS_11ProcessBaseEb", virtual_base(slave), 0))


def launch(arguments: list[str]) -> int:
    owner = f"{SLAVE}24MesosContainerizerLaunch"
    flags = parse_flags(owner, arguments, some("MESOS_CONTAINERIZER_"), 1)
    # The command's constructor is not exported, and it reads no member but its flags.
    command = virtual_base(flags) - call(f"_Z{owner}8getFlagsEv", 0)
    return call(f"_Z{owner}7executeEv", command) & 255


if __name__ == "__main__":
    os._exit({"agent": agent, "master": master, "launch": launch}[sys.argv[1]](sys.argv[2:]))
