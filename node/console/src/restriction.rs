//! The form fields and the text for the permissions of a personal access token or a scoped robot account.

use maud::{Markup, html};
use trow_api_policy::access::Verb;

use super::markup::{self, State};
use super::{Failure, PageRequest};

/// The values of the field `can`, with their labels.
const CHOICES: [(&str, &str); 4] = [
    ("pull", "pull"),
    ("create", "pull and create tags"),
    ("push", "pull and push"),
    ("push,delete", "pull, push and delete"),
];

/// The submitted fields.
pub(crate) struct Submitted {
    pub(crate) name: String,
    pub(crate) can: Vec<Verb>,
    pub(crate) repos: Vec<String>,
    pub(crate) expires: Option<String>,
}

/// Renders the fields for the name, the verbs, the patterns and the lifetime.
pub(crate) fn fields(example_name: &str, repos: &str) -> Markup {
    html! {
        label { "Name " input name="name" placeholder=(example_name) size="14" maxlength="64" required spellcheck="false" autocapitalize="off"; }
        label { "Permissions " select name="can" { @for (value, label) in CHOICES { option value=(value) { (label) } } } }
        label.wide { "Repositories " input name="repos" value=(repos) required spellcheck="false" autocapitalize="off"; }
        label { "Expires in " input name="expires" placeholder="90d" size="6" spellcheck="false" autocapitalize="off"; }
    }
}

/// Reads the [`fields`]. The API validates the values.
pub(crate) fn submitted(visit: &PageRequest) -> Result<Submitted, Failure> {
    let field = |name| visit.field(name).unwrap_or_default().trim();
    let words = |name| field(name).split([',', ' ']).filter(|word| !word.is_empty());
    if field("name").is_empty() {
        return Err(Failure::bad_request("Enter a name"));
    }
    Ok(Submitted {
        name: field("name").to_owned(),
        can: words("can").map(str::parse).collect::<Result<_, _>>().map_err(Failure::bad_request)?,
        repos: words("repos").map(str::to_owned).collect(),
        expires: Some(field("expires").to_owned()).filter(|text| !text.is_empty()),
    })
}

/// Renders verbs and patterns, such as `push on team-a/**`.
pub(crate) fn describe(can: &[Verb], repos: &[String]) -> Markup {
    html! { (markup::list(&can.iter().map(ToString::to_string).collect::<Vec<_>>())) " on " code { (repos.join(", ")) } }
}

/// Renders a new secret with its login command.
pub(crate) fn new_secret(
    visit: &PageRequest,
    (user, secret): (&str, &str),
    expires_at: Option<&str>,
    warnings: &[String],
) -> Markup {
    html! {
        p.lede { "Copy it now, because it is not shown again. It expires at " (markup::time_of(expires_at.unwrap_or_default())) "." }
        @for warning in warnings { (markup::remark(State::Warn, warning)) }
        div #secret { (markup::copy("Password", secret)) }
        (markup::copy("Docker", &format!("docker login -u {} {}", markup::shell_word(user), visit.host())))
    }
}
