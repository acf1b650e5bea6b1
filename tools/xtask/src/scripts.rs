//! `cargo xtask scripts`: ruff on Python, mypy on Python that is not a test, and shellcheck on shell scripts.

use crate::failure::Failure;
use crate::run::Call;
use crate::workspace::Workspace;

const RUFF: &str = "ruff check --no-cache";
const MYPY: &str = "mypy --strict --scripts-are-modules --follow-imports silent --cache-dir /dev/null";
const SHELLCHECK: &str = "shellcheck --external-sources --source-path SCRIPTDIR";

/// Lints every script that is not exempt.
pub fn run(workspace: &Workspace) -> Result<(), Failure> {
    let exempt = workspace.read(".ci/unlinted.txt")?;
    let mut scripts = Vec::new();
    for path in workspace.files()?.into_iter().filter(|path| !exempt.lines().any(|line| line == path)) {
        let bytes = std::fs::read(workspace.root.join(&path)).map_err(Failure::file(&path))?;
        let first_line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
        scripts.push((linters(&path, &String::from_utf8_lossy(first_line)), path));
    }
    for linter in [RUFF, MYPY, SHELLCHECK] {
        let mut files = scripts.iter().filter(|(linters, _)| linters.contains(&linter)).peekable();
        if files.peek().is_some() {
            let call = files.fold(Call::new(linter), |call, (_, path)| call.path(path.as_ref()));
            call.run(&workspace.root).map_err(|failure| match failure {
                Failure::NotRun { reason, .. } => {
                    Failure::not_run(linter, format!("{reason}; run `pip install -r .ci/requirements.txt`"))
                }
                failure => failure,
            })?;
        }
    }
    Ok(())
}

/// The linters for a file, by its extension or its shebang.
fn linters(path: &str, first_line: &str) -> &'static [&'static str] {
    let shebang = first_line.strip_prefix("#!").unwrap_or_default().split(['/', ' ']);
    let is_test = path.split('/').any(|part| part == "tests" || part.starts_with("test_"));
    for language in shebang.chain(path.rsplit_once('.').map(|(_, extension)| extension)) {
        match language {
            "py" | "pyi" | "python" | "python3" => return if is_test { &[RUFF] } else { &[RUFF, MYPY] },
            "sh" | "bash" | "dash" => return &[SHELLCHECK],
            _ => {}
        }
    }
    &[]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_recognised_by_extension_or_shebang() {
        assert_eq!(linters("a/b.pyi", ""), [RUFF, MYPY]);
        assert_eq!(linters("a/tool", "#!/usr/bin/env python3"), [RUFF, MYPY]);
        assert_eq!(linters("a/tests/b.py", ""), [RUFF]);
        assert_eq!(linters("tests/b.sh", ""), [SHELLCHECK]);
        assert_eq!(linters("a/preinst", "#!/bin/sh -e"), [SHELLCHECK]);
        assert!(linters("a/b.md", "# bash").is_empty());
    }
}
