//! Finds out which of the things that tests need this machine has. It runs again when a program is installed or removed.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

const POSTGRES_18: &str = "MILLRACE_POSTGRES_18";
const CAP_SETUID: u32 = 7;
const CAP_NET_ADMIN: u32 = 12;
const CAP_SYS_ADMIN: u32 = 21;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=PATH");
    println!("cargo::rerun-if-env-changed={POSTGRES_18}");
    let may_mount = has_capability(CAP_SYS_ADMIN) && has(&["mount"]);
    let has_java = has(&["java", "javac", "jar", "keytool", "mvn"]) && is_at_least("javac", "--version", [25, 0]);
    let needs = [
        ("java", "Java 25 with javac and mvn", has_java),
        ("go", "Go 1.27", has(&["go"]) && is_at_least("go", "version", [1, 27])),
        ("node", "Node.js 26 with npm", has(&["node", "npm", "npx"]) && is_at_least("node", "--version", [26, 0])),
        ("python", "Python with venv", has(&["python3"]) && succeeds("python3", &["-c", "import ensurepip, venv"])),
        ("clang", "clang-22 with wasm-ld and wasi-libc", has(&["clang-22", "wasm-ld-22"]) && has_wasi_libc()),
        ("chromium", "Chromium", has(&["chromium"])),
        ("nginx", "nginx", has(&["nginx"])),
        ("kcat", "kcat", has(&["kcat"])),
        ("prometheus", "Prometheus with promtool", has(&["prometheus", "promtool"])),
        ("postgres", "Debian's package postgresql", has_postgres()),
        ("postgres_18", "PostgreSQL 18 in MILLRACE_POSTGRES_18", env::var_os(POSTGRES_18).is_some()),
        ("pgbouncer", "PgBouncer", has(&["pgbouncer"])),
        ("redis", "redis-server", has(&["redis-server"])),
        ("mosquitto", "Mosquitto with its clients", has(&["mosquitto", "mosquitto_pub", "mosquitto_sub"])),
        ("docker_registry", "docker-registry", has(&["docker-registry"])),
        ("micromamba", "micromamba", has(&["micromamba"])),
        ("openssl", "openssl", has(&["openssl"])),
        ("logger", "logger", has(&["logger"])),
        ("mounts", "the right to mount file systems", may_mount),
        (
            "namespaces",
            "ip and the right to create networks",
            may_mount && has_capability(CAP_NET_ADMIN) && has(&["ip"]),
        ),
        ("loop_devices", "loop devices", may_mount && has(&["mkfs.ext4", "fsfreeze"]) && exists("/dev/loop-control")),
        ("other_users", "the right to act as another user", has_capability(CAP_SETUID)),
        ("ipv6", "IPv6", TcpListener::bind("[::1]:0").is_ok()),
    ];
    let needs = needs.map(|(name, description, is_there)| (name, (!is_there).then_some(description)));
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(out.join("needs.rs"), format!("&{needs:?}"))
}

/// Returns true if all programs are on PATH, or in the directory in which Debian installs servers.
fn has(programs: &[&str]) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = Vec::from_iter(env::split_paths(&path).chain(["/usr/sbin".into()]).filter(|dir| dir.is_absolute()));
    programs.iter().all(|program| {
        let found = dirs.iter().map(|dir| dir.join(program)).find(|file| file.is_file());
        match &found {
            Some(file) => watch(file),
            None => dirs.iter().for_each(|dir| watch(dir)),
        }
        found.is_some()
    })
}

fn has_postgres() -> bool {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let found = versions.map(|version| version.path().join("bin/initdb")).find(|file| file.is_file());
    // The package also installs programs in /usr/bin.
    watch(found.as_deref().unwrap_or(Path::new("/usr/bin")));
    found.is_some()
}

fn has_wasi_libc() -> bool {
    env::var_os("WASI_SDK_PATH").is_some() || exists("/usr/lib/wasm32-wasi/libc.a")
}

fn has_capability(bit: u32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bits = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
    bits.is_some_and(|bits| bits >> bit & 1 == 1)
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
}

/// Returns true if the first number that a program prints is this version or a later one.
fn is_at_least(program: &str, argument: &str, least: [u32; 2]) -> bool {
    let Ok(output) = Command::new(program).arg(argument).output() else { return false };
    let printed = String::from_utf8_lossy(&output.stdout);
    let mut numbers = printed.split(|it: char| !it.is_ascii_digit()).filter_map(|number| number.parse::<u32>().ok());
    [numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)] >= least
}

fn exists(path: &str) -> bool {
    Path::new(path).exists()
}

/// Cargo takes a path that does not exist for one that has changed, and would then build the tests each time.
fn watch(path: &Path) {
    if path.exists() {
        println!("cargo::rerun-if-changed={}", path.display());
    }
}
