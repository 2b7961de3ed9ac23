//! Reads a name and a password from the terminal or from standard input.

use std::io::{IsTerminal as _, Read as _};

use console::Term;

use crate::escape::escape;
use crate::failure::Failure;

/// The maximum size of the input in bytes. An OIDC token can take several kilobytes.
pub(super) const INPUT_MAX: usize = 32 << 10;

/// Returns the name and the password. `user` comes from the command line, and `previous` from the last login.
pub(super) fn read(
    user: Option<&str>,
    previous: Option<&str>,
    from_stdin: bool,
) -> Result<(String, String), Failure> {
    let unreadable = |error: std::io::Error| Failure::Failed(format!("failed to read the password: {error}"));
    if from_stdin || !std::io::stdin().is_terminal() {
        let mut bytes = Vec::new();
        std::io::stdin().take(INPUT_MAX as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        return parse_input(user, &bytes);
    }
    let terminal = Term::stderr();
    if !terminal.is_term() {
        let why = "standard error is not a terminal: send the password to standard input instead";
        return Err(Failure::Usage(why.to_owned()));
    }
    let user = match user {
        Some(user) => user.to_owned(),
        None => {
            let default = previous.map(|name| format!(" ({})", escape(name))).unwrap_or_default();
            terminal.write_str(&format!("Username{default}: ")).map_err(unreadable)?;
            let mut line = String::new();
            std::io::stdin().read_line(&mut line).map_err(unreadable)?;
            let typed = Some(line.trim()).filter(|name| !name.is_empty()).or(previous);
            typed.ok_or_else(|| Failure::Usage("a username is required".to_owned()))?.to_owned()
        }
    };
    terminal.write_str("Password: ").map_err(unreadable)?;
    Ok((user, terminal.read_secure_line().map_err(unreadable)?))
}

/// Returns the name and the password in the content of standard input.
pub(super) fn parse_input(user: Option<&str>, bytes: &[u8]) -> Result<(String, String), Failure> {
    parse(user, bytes).map_err(|why| Failure::Usage(format!("standard input: {why}")))
}

/// Spaces are part of a password, but line endings and a byte order mark are not.
fn parse(user: Option<&str>, bytes: &[u8]) -> Result<(String, String), &'static str> {
    if bytes.len() > INPUT_MAX {
        return Err("a name and a password must not exceed 32 KiB");
    }
    let text =
        std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or("the text is not UTF-8")?;
    let lines: Vec<&str> =
        text.trim_start_matches('\u{feff}').split(['\r', '\n']).filter(|line| !line.is_empty()).collect();
    let pair = match (user, &lines[..]) {
        (Some(user), [password]) => Some((user, *password)),
        (Some(_), _) => return Err("expected the password on one line"),
        (None, [user, password]) => Some((*user, *password)),
        (None, [line]) => line.split_once(':'),
        (None, _) => None,
    };
    let (user, password) =
        pair.ok_or("expected a name and a password on two lines, or pass the name with --user")?;
    Ok((user.trim().to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_a_password_are_read_however_the_file_was_saved() {
        for (user, text) in [
            (None, "ann\n a:b "),
            (None, "\u{feff}ann\r\n a:b \r\n\r\n"),
            (None, "ann: a:b \n"),
            (Some("ann"), " a:b \r\n"),
        ] {
            assert_eq!(parse(user, text.as_bytes()), Ok(("ann".to_owned(), " a:b ".to_owned())), "{text:?}");
        }
    }

    #[test]
    fn input_that_is_not_one_login_is_rejected_with_the_cause() {
        for (user, bytes, cause) in [
            (None, &b""[..], "two lines"),
            (None, b"password\n", "--user"),
            (Some("ann"), b"a\nb\n", "one line"),
            (Some("ann"), b"p\0w\0", "UTF-8"),
            (Some("ann"), &[b'x'; INPUT_MAX + 1], "32 KiB"),
        ] {
            assert!(parse(user, bytes).unwrap_err().contains(cause), "{cause}");
        }
    }
}
