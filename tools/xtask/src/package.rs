//! `cargo xtask package`: builds the Debian package and the tarball.
//!
//! It lays out a tree for dpkg-deb. cargo-deb would be an extra install, and would not generate completions, manual
//! pages or notices either.

pub mod notices;
mod shared_libraries;
mod version;

use std::fs;
use std::path::{Path, PathBuf};

use self::shared_libraries::SharedLibraries;
use self::version::{BinaryVersion, COMMIT_VARIABLE, commit_of_checkout};
use crate::failure::Failure;
use crate::run::Call;
use crate::workspace::Workspace;

/// Repository files and their paths in the package.
const FILES: [(&str, &str); 10] = [
    ("tools/package/postinst", "DEBIAN/postinst"),
    ("tools/package/prerm", "DEBIAN/prerm"),
    ("tools/package/postrm", "DEBIAN/postrm"),
    ("tools/package/evenkeel-node.service", "usr/lib/systemd/system/evenkeel-node.service"),
    ("tools/package/evenkeel-metadata.service", "usr/lib/systemd/system/evenkeel-metadata.service"),
    ("tools/package/evenkeel-router.service", "usr/lib/systemd/system/evenkeel-router.service"),
    ("tools/package/evenkeel-canary.service", "usr/lib/systemd/system/evenkeel-canary.service"),
    ("tools/package/sysctl.conf", "usr/lib/sysctl.d/10-evenkeel.conf"),
    ("tools/package/needrestart.conf", "etc/needrestart/conf.d/evenkeel.conf"),
    ("CHANGELOG.md", "usr/share/doc/evenkeel/changelog"),
];

/// Shells, and where they look for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/evenkeel"),
    ("fish", "usr/share/fish/vendor_completions.d/evenkeel.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_evenkeel"),
];

/// Arguments of `cargo xtask package`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Require profile-guided optimisation [default: use it if llvm-profdata is installed]
    #[arg(long)]
    pgo: bool,
    /// Build once and reproducibly, without profile-guided optimisation
    #[arg(long, conflicts_with = "pgo")]
    no_pgo: bool,
    /// Package this binary instead of building one; it determines the version and commit
    #[arg(long, value_name = "FILE", conflicts_with = "pgo")]
    binary: Option<PathBuf>,
}

/// The files of a package, as they are installed.
struct Tree(PathBuf);

/// What distinguishes this package from others of the same name.
struct Build {
    version: String,
    architecture: String,
    /// The oldest glibc that it runs with.
    glibc: String,
    installed_kib: String,
}

/// The tarball and the Debian package of one binary.
pub struct Packages {
    pub tarball: PathBuf,
    pub debian: PathBuf,
    /// The binary's version without its commit, such as `0.3.0`.
    pub release: String,
    /// The packages' version, which has the commit.
    pub version: String,
    pub architecture: String,
    /// The time of all files, in seconds since 1970. A fixed one makes archives reproducible.
    file_time: String,
}

/// Builds both packages. The last two lines that it prints are the paths of the tarball and the Debian package.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let packages = build(workspace, arguments)?;
    println!("{}\n{}", packages.tarball.display(), packages.debian.display());
    Ok(())
}

/// Builds both packages.
pub fn build(workspace: &Workspace, arguments: &Arguments) -> Result<Packages, Failure> {
    let target = workspace.metadata()?.target_directory.into_std_path_buf();
    let binary = match &arguments.binary {
        Some(binary) => fs::canonicalize(binary).map_err(Failure::file(binary))?,
        None => build_binary(workspace, &target, arguments)?,
    };
    let stdout = |call: Call| call.output(&workspace.root).map(text);
    let line = stdout(evenkeel(&binary, "--version"))?;
    let version = BinaryVersion::parse(&line).ok_or_else(|| Failure::Format {
        path: binary.clone(),
        message: format!("unexpected output of --version: {:?}", line.lines().next().unwrap_or_default()),
    })?;
    if version.commit.is_none() {
        println!("package: warning: the binary has no commit; build it with {COMMIT_VARIABLE} set");
    }
    if evenkeel(&binary, "doctor").capture(&target).0.contains("unoptimised") {
        println!("package: warning: the binary is unoptimised; do not give these packages to users");
    }
    let needs = SharedLibraries::of(&binary, &workspace.root)?;
    reject_missing(&needs.missing())?;
    // What an earlier run has left must not get into the package, or be taken for it.
    let (tree, packages, tarballs) =
        (Tree(target.join("debian-tree")), target.join("debian"), target.join("tarball"));
    for directory in [&tree.0, &packages, &tarballs] {
        if directory.exists() {
            fs::remove_dir_all(directory).map_err(Failure::file(directory))?;
        }
        fs::create_dir_all(directory).map_err(Failure::file(directory))?;
    }
    lay_out(workspace, &tree, &binary)?;
    let (minute, seconds) = version.commit_time(&workspace.root).unzip();
    let size = stdout(Call::new("du --summarize --apparent-size --block-size=1024").path(&tree.0))?;
    let build = Build {
        version: version.package_version(minute),
        architecture: stdout(Call::new("dpkg --print-architecture"))?,
        glibc: needs.glibc(),
        installed_kib: size.split_whitespace().next().unwrap_or("0").to_owned(),
    };
    tree.write("DEBIAN/control", build.control())?;
    // Make permissions independent of the umask.
    Call::new("chmod --recursive u=rwX,go=rX").path(&tree.0).run(&workspace.root)?;
    let name = format!("evenkeel-{}-linux-{}", build.version, build.architecture);
    let packages = Packages {
        tarball: tarballs.join(format!("{name}.tar.gz")),
        debian: packages.join(format!("evenkeel_{}_{}.deb", build.version, build.architecture)),
        release: version.release.to_owned(),
        version: build.version,
        architecture: build.architecture,
        file_time: seconds.unwrap_or_else(|| "0".to_owned()),
    };
    let pack = Call::new("dpkg-deb --root-owner-group -Zxz --build").path(&tree.0).path(&packages.debian);
    pack.with("SOURCE_DATE_EPOCH", &packages.file_time).run(&workspace.root)?;
    packages.tar(&format!("--transform=s,^usr,{name}, usr/bin usr/share"), &packages.tarball).run(&tree.0)?;
    Ok(packages)
}

impl Packages {
    /// The command that writes a reproducible, compressed archive. `content` has further options and the files.
    pub fn tar(&self, content: &str, archive: &Path) -> Call {
        let options = "--create --gzip --sort=name --owner=0 --group=0 --numeric-owner";
        Call::new(&format!("tar {options} --mtime=@{} {content} --file", self.file_time)).path(archive)
    }
}

/// Builds the binary as a release ships it, and returns its path.
pub fn build_shipped_binary(workspace: &Workspace, target: &Path) -> Result<PathBuf, Failure> {
    build_binary(workspace, target, &Arguments { pgo: true, no_pgo: false, binary: None })
}

/// Builds the binary with its commit, and returns its path.
fn build_binary(workspace: &Workspace, target: &Path, arguments: &Arguments) -> Result<PathBuf, Failure> {
    let has_tools = || Call::new("bash tools/package/pgo.sh --check").run(&workspace.root).is_ok();
    let pgo = arguments.pgo || !arguments.no_pgo && has_tools();
    println!("package: building {} profile-guided optimisation", if pgo { "with" } else { "without" });
    let (call, binary) = if pgo {
        (Call::new("bash tools/package/pgo.sh").path(&target.join("pgo")), "pgo/evenkeel")
    } else {
        (Call::new("cargo build --profile dist"), "dist/evenkeel")
    };
    call.with(COMMIT_VARIABLE, commit_of_checkout(&workspace.root)?).run(&workspace.root)?;
    crate::build_checks::client_is_compiled_once(&target.join(binary))?;
    Ok(target.join(binary))
}

/// Fails if the binary links libraries that a system may lack. Checks the test build, which links the same ones as a
/// release. The required glibc depends on the build machine, so it is checked only for packages.
pub fn check_libraries(workspace: &Workspace) -> Result<(), Failure> {
    reject_missing(&SharedLibraries::of(&workspace.program("debug")?, &workspace.root)?.foreign_libraries())
}

fn reject_missing(missing: &[String]) -> Result<(), Failure> {
    for name in missing {
        println!("package: the program needs {name}, which Debian 12 lacks without further packages");
    }
    match missing.len() {
        0 => Ok(()),
        count => Err(Failure::Violations { check: "package", count }),
    }
}

fn lay_out(workspace: &Workspace, tree: &Tree, binary: &Path) -> Result<(), Failure> {
    tree.copy(binary, "usr/bin/evenkeel")?;
    for (from, to) in FILES {
        tree.copy(&workspace.root.join(from), to)?;
    }
    // Messages cite these pages.
    Call::new("cp --recursive README.md ARCHITECTURE.md docs")
        .path(&tree.0.join("usr/share/doc/evenkeel"))
        .run(&workspace.root)?;
    // An upgrade leaves these as operators have changed them.
    let settings = FILES.iter().filter(|(_, to)| to.starts_with("etc/")).map(|(_, to)| format!("/{to}\n"));
    tree.write("DEBIAN/conffiles", settings.collect::<String>())?;
    tree.write("usr/share/doc/evenkeel/copyright", notices::of_binary(workspace)?)?;
    for (shell, path) in COMPLETIONS {
        tree.write(path, evenkeel(binary, &format!("completions {shell}")).output(&workspace.root)?)?;
    }
    let pages = tree.0.join("usr/share/man/man1");
    evenkeel(binary, "manual").path(&pages).run(&workspace.root)?;
    let changes = tree.0.join("usr/share/doc/evenkeel/changelog");
    Call::new("gzip --best --no-name --recursive").path(&pages).path(&changes).run(&workspace.root)
}

fn evenkeel(binary: &Path, command: &str) -> Call {
    let mut call = Call::new(command);
    call.words.insert(0, binary.display().to_string());
    call
}

fn text(output: Vec<u8>) -> String {
    String::from_utf8_lossy(&output).trim().to_owned()
}

impl Tree {
    fn write(&self, path: &str, content: impl AsRef<[u8]>) -> Result<(), Failure> {
        let path = self.place(path)?;
        fs::write(&path, content).map_err(Failure::file(path))
    }

    fn copy(&self, from: &Path, to: &str) -> Result<(), Failure> {
        let to = self.place(to)?;
        fs::copy(from, to).map_err(Failure::file(from))?;
        Ok(())
    }

    /// A package file's path; creates its parent directory.
    fn place(&self, path: &str) -> Result<PathBuf, Failure> {
        let path = self.0.join(path);
        let directory = path.parent().expect("it is below the tree");
        fs::create_dir_all(directory).map_err(Failure::file(directory))?;
        Ok(path)
    }
}

impl Build {
    /// The package's own description, in Debian's format.
    fn control(&self) -> String {
        let Build { version, architecture, glibc, installed_kib } = self;
        format!(
            "Package: evenkeel\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: The authors \
             of Evenkeel <evenkeel@localhost>\nInstalled-Size: {installed_kib}\nDepends: libc6 (>= \
             {glibc}), libgcc-s1, passwd\nRecommends: ca-certificates\nSection: database\nPriority: \
             optional\nDescription: durable, predictable key-value store that speaks the DynamoDB API\n \
             Three replicas of every partition, in three zones, agree by Multi-Paxos. This\n package has \
             the program, and services for a storage node, a metadata server, a router and\n a canary.\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_control_file_is_well_formed_and_lists_dependencies() {
        let build = Build {
            version: "0.1.0+git202612210842.c93706312345".to_owned(),
            architecture: "amd64".to_owned(),
            glibc: "2.34".to_owned(),
            installed_kib: "30000".to_owned(),
        };
        let control = build.control();
        assert!(control.contains("\nDepends: libc6 (>= 2.34), libgcc-s1, passwd\n"), "{control}");
        assert!(control.contains("\nRecommends: ca-certificates\n"), "{control}");
        let is_field = |line: &str| line.split_once(": ").is_some_and(|(key, _)| !key.contains(' '));
        let first_odd = control.lines().find(|line| !line.starts_with(' ') && !is_field(line));
        assert_eq!(first_odd, None);
        assert_eq!(control.lines().filter(|line| line.starts_with(' ')).count(), 3);
    }

    #[test]
    fn the_router_may_write_to_a_directory_archive_wherever_a_node_may() {
        let sandbox = |unit: &'static str| -> Vec<&str> {
            let keys = ["User=", "UMask=", "Protect", "Private", "ReadOnly", "ReadWrite", "Inaccessible"];
            unit.lines().filter(|line| keys.iter().any(|key| line.starts_with(key))).collect()
        };
        let router = sandbox(include_str!("../../package/evenkeel-router.service"));
        let mut node = sandbox(include_str!("../../package/evenkeel-node.service"));
        let hidden_key = node.iter().position(|line| *line == "InaccessiblePaths=-/etc/evenkeel/users.key");
        node.remove(hidden_key.expect("nodes cannot read users.key"));
        assert_eq!(router, node);
        assert!(router.contains(&"ProtectSystem=full"));
    }

    #[test]
    fn every_file_of_the_package_is_in_the_repository() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for (file, _) in FILES {
            assert!(root.join(file).is_file(), "{file}");
        }
    }
}
