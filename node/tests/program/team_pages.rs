//! What each kind of caller learns from descriptions and artifacts, and which console pages it can use.

use serde_json::{Value, json};

use crate::run::{ask_with, until};
use crate::team::{INDEX, MANIFEST, PASSWORD, Registry, digest};

const PULLERS: [&str; 7] = ["reader", "creator", "pusher", "deleter", "owner", "ops", "admin"];
const OTHERS: [&str; 3] = ["anonymous", "stranger", "viewer"];

/// A console session.
struct Session<'r> {
    registry: &'r Registry,
    cookie: String,
}

impl Session<'_> {
    fn of<'r>(registry: &'r Registry, user: &str) -> Session<'r> {
        let password = if user == "admin" { registry.node.token() } else { PASSWORD };
        let reply = ask_with(
            registry.node.client(),
            "POST",
            "/ui/login",
            "",
            &format!("name={user}&password={password}"),
        );
        let cookie = reply
            .unwrap()
            .header("set-cookie")
            .map(|it| format!("Cookie: {}\r\n", it.split(';').next().unwrap()));
        Session { registry, cookie: cookie.unwrap_or_default() }
    }

    fn send(&self, method: &str, path: &str, form: &str) -> (u16, String) {
        let reply = ask_with(self.registry.node.client(), method, &format!("/ui/{path}"), &self.cookie, form)
            .unwrap();
        (reply.status, reply.body)
    }

    /// Posts a form with the session's CSRF token.
    fn post(&self, path: &str, form: &str) -> u16 {
        let account = self.send("GET", "you", "").1;
        let key = account.split("name=\"form_key\" value=\"").nth(1).and_then(|rest| rest.split('"').next());
        self.send("POST", path, &format!("form_key={}&{form}", key.unwrap_or_default())).0
    }
}

fn sbom(registry: &Registry, repo: &str) -> Value {
    let document = json!({ "spdxVersion": "SPDX-2.3", "packages": [{ "name": "hushlib" }] }).to_string();
    let empty = registry.blob(repo, "application/vnd.oci.empty.v1+json", "{}");
    json!({
        "artifactType": "application/spdx+json", "config": empty, "layers": [registry.blob(repo, "application/spdx+json", &document)],
        "annotations": { "org.opencontainers.image.description": "hush words" },
    })
}

#[test]
fn descriptions_and_contents_reach_only_callers_who_may_pull() {
    let registry = Registry::start();
    registry.manifest("team/app", "main", MANIFEST, sbom(&registry, "team/app"));
    for user in PULLERS.into_iter().chain(OTHERS) {
        let (may_pull, session) = (PULLERS.contains(&user), Session::of(&registry, user));
        for route in [
            "repos",
            "images?repo=team/app",
            "image?name=team/app:main",
            "image/contents?name=team/app:main",
            "search?q=words",
        ] {
            assert_eq!(registry.api(user, "GET", route).body.contains("hush"), may_pull, "{user}: {route}");
        }
        assert_eq!(registry.api(user, "GET", "search?q=words").body.contains("team/app"), may_pull, "{user}");
        for page in ["images/", "images/team/app", "images/team/app:main", "images/?q=words"] {
            assert_eq!(session.send("GET", page, "").1.contains("hush"), may_pull, "{user}: {page}");
        }
    }
}

#[test]
fn the_overview_shows_each_caller_only_the_parts_and_repositories_that_it_may_see() {
    let registry = Registry::start();
    registry.set(
        "retention",
        "version: 1\nlimits: [{ repos: [team/**], size: 1MiB }, { repos: [hidden/**], size: 1MiB }]",
    );
    for repo in ["team/app", "hidden/app"] {
        registry.image(repo, "main", repo);
    }
    let parts =
        ["images/team/app", "team/**", "hidden/", "class=\"health ", "id=\"cache\"", "id=\"denials\""];
    for (user, shown) in [("stranger", 0), ("reader", 1), ("pusher", 2), ("viewer", 5), ("ops", 6)] {
        let (status, page) = Session::of(&registry, user).send("GET", "", "");
        assert!(status == 200 && !page.contains("could not be loaded"), "{user}: {page}");
        assert_eq!(parts.map(|part| page.contains(part)), std::array::from_fn(|at| at < shown), "{user}");
    }
    assert!(
        !registry.node.cli(&["audit", "--type", "access.denied"]).expect(0).out.contains("access.denied")
    );
}

#[test]
fn the_signature_is_unknown_if_not_all_attachments_were_examined() {
    let registry = Registry::start();
    let mut attachment = sbom(&registry, "team/app");
    attachment["subject"] = registry.image("team/app", "main", "a");
    let session = Session::of(&registry, "reader");
    let page = || session.send("GET", "images/team/app:main", "").1;
    assert!(page().contains(">none attached<"));
    for n in 0..50 {
        attachment["annotations"] = json!({ "n": n.to_string() });
        registry.manifest("team/app", "", MANIFEST, attachment.clone());
    }
    assert!(page().contains(">unknown<") && !page().contains("none attached"));
    assert_eq!(registry.logged_in("reader").json("ls team/app")["images"][0]["has_more_attachments"], true);
}

#[test]
fn an_artifact_cannot_show_the_blob_of_another_repository() {
    let registry = Registry::start();
    let mut artifact = sbom(&registry, "hidden/app");
    artifact["config"] = registry.blob("team/app", "application/vnd.oci.empty.v1+json", "{}");
    // A layer with an address need not be in the repository.
    artifact["layers"][0]["urls"] = json!(["https://elsewhere.invalid/sbom"]);
    registry.manifest("team/app", "main", MANIFEST, artifact);
    let contents = registry.api("reader", "GET", "image/contents?name=team/app:main").body;
    assert!(contents.contains("is missing") && !contents.contains("hushlib"), "{contents}");
}

#[test]
fn each_caller_can_use_exactly_the_pages_and_forms_that_its_permissions_allow() {
    let registry = Registry::start();
    for user in PULLERS.into_iter().chain(OTHERS) {
        let (session, is_admin) = (Session::of(&registry, user), ["ops", "admin"].contains(&user));
        let expect = |what: &str, status: u16, is_allowed: bool| {
            assert!(
                if is_allowed { status < 400 } else { [401, 403].contains(&status) },
                "{user}: {what}: {status}"
            );
        };
        for (page, for_viewer) in [
            ("access/?repo=team/app", false),
            ("access/edit", false),
            ("storage/retention", true),
            ("storage/retention/edit", true),
        ] {
            expect(page, session.send("GET", page, "").0, is_admin || for_viewer && user == "viewer");
        }
        for (policy, editor) in [("access", "access/edit"), ("retention", "storage/retention/edit")] {
            let current: Value = serde_json::from_str(&registry.api("admin", "GET", policy).body).unwrap();
            let (text, revision) = (
                current["document"].as_str().unwrap_or("version: 1"),
                current["revision"].as_u64().unwrap_or(0),
            );
            let form = |action: &str| format!("do={action}&revision={revision}&document={text}");
            expect(
                editor,
                session.post(editor, &form("try")),
                is_admin || policy == "retention" && user == "viewer",
            );
            expect(editor, session.post(editor, &form("set")), is_admin);
        }
        let image = registry.image("team/app", user, user);
        let may_delete = is_admin || ["deleter", "owner"].contains(&user);
        let form = format!("confirmed=yes&selected={user}@{}", digest(&image));
        expect("no token", session.send("POST", "images/team/app?do=delete-tags", &form).0, false);
        expect("delete", session.post("images/team/app?do=delete-tags", &form), may_delete);
        assert_eq!(registry.digest_of(&format!("team/app:{user}")).is_none(), may_delete, "{user}");
    }
}

#[test]
fn the_attestations_of_cosign_and_buildkit_are_marked_by_their_predicates() {
    let registry = Registry::start();
    let mut platform = registry.image("team/app", "", "a");
    platform["platform"] = json!({ "os": "linux", "architecture": "arm64" });
    let attach = |tag: &str, media_type: &str, annotation: &str, predicate: &str| {
        let mut layer = registry.blob(
            "team/app",
            media_type,
            r#"{"predicate":{"spdxVersion":"","packages":[{"name":"zlib"}]}}"#,
        );
        layer["annotations"] = json!({ annotation: predicate });
        let config = registry.blob("team/app", "application/vnd.oci.image.config.v1+json", "{}");
        registry.manifest("team/app", tag, MANIFEST, json!({ "config": config, "layers": [layer] }))
    };
    let mut attestation =
        attach("", "application/vnd.in-toto+json", "in-toto.io/predicate-type", "https://spdx.dev/Document");
    attestation["annotations"] = json!({ "vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": digest(&platform) });
    let index = registry.manifest("team/app", "main", INDEX, json!({ "manifests": [platform, attestation] }));
    let tag = format!("{}.att", digest(&index).replace(':', "-"));
    attach(&tag, "application/vnd.dsse.envelope.v1+json", "predicateType", "https://slsa.dev/provenance/v1");

    let mut scan = sbom(&registry, "team/app");
    (scan["artifactType"], scan["subject"]) = ("application/sarif+json".into(), platform.clone());
    registry.manifest("team/app", "", MANIFEST, scan);

    let reader = registry.logged_in("reader");
    assert!(reader.run("inspect team/app:main").expect(0).out.contains("Scan of linux/arm64"));
    assert_eq!(reader.json("ls team/app")["images"][0]["attachments"], json!(["sbom", "scan", "provenance"]));
    assert!(reader.run("inspect team/app:main").expect(0).out.contains("SBOM of linux/arm64"));
    assert_eq!(
        reader.json(&format!("inspect team/app@{}", digest(&attestation)))["contents"]["sbom"]["packages"][0]
            ["name"],
        "zlib"
    );
}

#[test]
fn lists_show_the_last_pull_and_browsing_is_not_one() {
    let registry = Registry::start();
    // With a retention policy, pulls are recorded within a second.
    registry.set("retention", "version: 1");
    registry.image("team/browsed", "main", "a");
    registry.image("team/pulled", "main", "b");
    let reader = registry.logged_in("reader");
    reader.run("inspect team/browsed:main").expect(0);
    registry.send("reader", "GET", "/v2/team/pulled/manifests/main", "text/plain", "");
    let repos = until("the pull", || {
        Some(reader.json("ls --sort pulled")["repos"].take()).filter(|it| it[0]["last_pulled_at"].is_string())
    });
    assert_eq!((&repos[0]["name"], &repos[1]["last_pulled_at"]), (&json!("team/pulled"), &Value::Null));
    assert!(reader.json("ls team/pulled")["images"][0]["last_pulled_at"].is_string());
}

#[test]
fn an_undeleted_tag_keeps_its_pusher_and_its_place_in_the_list() {
    let registry = Registry::start();
    registry.image("team/app", "old", "a");
    registry.image("team/app", "new", "b");
    let owner = registry.logged_in("owner");
    owner.run("delete team/app:old").expect(0);
    owner.run("undelete team/app:old").expect(0);
    let list = owner.json("ls team/app");
    let old = &list["images"][1];
    assert_eq!([&list["newest"]["tag"], &old["by"], &old["restored_by"]], ["new", "admin", "owner"]);
}

#[test]
fn the_pull_commands_of_a_model_never_overwrite_one_file_with_another() {
    let registry = Registry::start();
    let file = |path: &str| {
        let mut layer = registry.blob("team/model", "application/vnd.cncf.model.weight.config.v1.raw", path);
        layer["annotations"] = json!({ "org.cncf.model.filepath": path });
        layer
    };
    let config = registry.blob("team/model", "application/vnd.cncf.model.config.v1+json", "{}");
    let layers = ["config.json", "pooling/config.json"].map(file);
    registry.manifest("team/model", "main", MANIFEST, json!({ "config": config, "layers": layers }));
    let page = Session::of(&registry, "reader").send("GET", "images/team/model:main", "").1;
    assert!(page.contains("--to-oci-layout") && !page.contains("--output config.json"), "{page}");
}
