//! Hides the secrets among the process's arguments, which every user of the machine can list.

use std::{ffi::OsString, fs::File, io, os::unix::fs::FileExt as _, sync::LazyLock};

use dolomedes_options::redact;

/// The arguments before [`hide_secrets`], which also changes what `std::env::args` returns.
pub(super) static GIVEN: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// The flags whose value is or may hold a secret in any form. Those of other flags are recognized as a header or URL.
const FLAGS: [&str; 8] = [
    "--token",
    "--webhook-secret",
    "--client-pem",
    "--header",
    "--notify",
    "--middleware",
    "--rules-text",
    "--arg",
];

/// Overwrites them in the memory from which Linux reads the command line.
pub(super) fn hide_secrets() -> io::Result<()> {
    let given = Vec::from_iter(GIVEN.iter().map(|argument| argument.as_encoded_bytes())).join(&0);
    let mut shown = given.clone();
    mask(&mut shown);
    if shown == given {
        return Ok(());
    }

    // `arg_start` is field 48 in proc_pid_stat(5), and the name in field 2 may have any character.
    let stat = std::fs::read("/proc/self/stat")?;
    let stat = String::from_utf8_lossy(&stat);
    let field = stat.rsplit_once(") ").and_then(|(_, rest)| rest.split(' ').nth(45));
    let start = field.and_then(|it| it.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;

    let memory = File::options().read(true).write(true).open("/proc/self/mem")?;
    let mut found = vec![0; given.len()];
    memory.read_exact_at(&mut found, start)?;
    // A loader or an emulator puts its own arguments first.
    if found != given {
        return Err(io::ErrorKind::InvalidData.into());
    }
    memory.write_all_at(&shown, start)
}

/// Replaces each secret value with asterisks. NUL separates the arguments.
fn mask(line: &mut [u8]) {
    let mut follows_flag = false;
    for argument in line.split_mut(|byte| *byte == 0).skip(1) {
        let text = String::from_utf8_lossy(argument).into_owned();
        let (flag, value) = match text.split_once('=') {
            Some((flag, value)) if flag.starts_with("--") && flag.is_ascii() => (flag, value),
            _ => ("", text.as_str()),
        };

        let is_recognized = redact::header(value) != value || redact::url_and_query(value) != value;
        if follows_flag || FLAGS.contains(&flag) || is_recognized {
            argument[text.len() - value.len()..].fill(b'*');
        }
        follows_flag = FLAGS.contains(&text.as_str());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secret_values_are_masked() {
        for (given, shown) in [
            ("d|node|--token|abc|--data-dir|data", "d|node|--token|***|--data-dir|data"),
            ("d|--token=é|--join=a.test:1", "d|--token=**|--join=a.test:1"),
            ("d|http://a.test/?page=2|http://a/?key=1", "d|http://a.test/?page=2|***************"),
            ("d|--sink=postgres://a:b@c|-H|Cookie:a", "d|--sink=****************|-H|********"),
            ("d||--token", "d||--token"),
        ] {
            let mut line = given.replace('|', "\0").into_bytes();
            mask(&mut line);
            assert_eq!(String::from_utf8(line).unwrap().replace('\0', "|"), shown);
        }
    }
}
