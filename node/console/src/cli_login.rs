//! `cli`: passes the session to `trow login`, as a code that the user pastes into the terminal.

use maud::html;

use super::markup::{self, State};
use super::{Failure, Page, PageRequest, Reply};

const TITLE: &str = "Command-line login";
/// The length of a SHA-256 in unpadded base64.
const CHALLENGE_LENGTH: usize = 43;

pub(crate) fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    let is_base64 =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let challenge = visit.field("challenge").filter(|text| text.len() == CHALLENGE_LENGTH && is_base64(text));
    let challenge = challenge
        .ok_or_else(|| Failure::bad_request("Open the complete address that `trow login` printed"))?;
    let (session, name) =
        (visit.session().ok_or(Failure::LoginRequired)?, visit.permissions().caller().name());
    let main = match visit.is_post() {
        true => html! {
            h1 { "Paste this code into your terminal." }
            p.lede { "It is valid for 2 minutes. Never send it to anyone: it gives access to your account." }
            div #code { (markup::copy("Code", &session.login_code(challenge))) }
        },
        false => html! {
            h1.wrap { "Log in to the command line as " (name) "?" }
            p.lede { "The command line gets all of your permissions until " (markup::time(session.expires_at().saturating_mul(1000))) "." }
            (markup::remark(State::Warn, &format!("Continue only if you have just run `trow login` for {}", visit.host())))
            (visit.form(&visit.link("cli", &[("challenge", challenge)]), "acts", html! {
                button.main { "Show the code" }
                a.button href=(visit.link("you", &[])) { "Cancel" }
            }))
        },
    };
    Ok(Page::new(TITLE, main).into())
}
