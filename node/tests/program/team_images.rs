//! What callers who are not administrators can list, delete and restore.

use serde_json::json;

use crate::team::{INDEX, MANIFEST, Registry, digest};

const CALLERS: [&str; 10] =
    ["anonymous", "stranger", "reader", "creator", "pusher", "deleter", "owner", "viewer", "ops", "admin"];

#[test]
fn each_caller_can_do_exactly_what_its_permissions_allow() {
    let registry = Registry::start();
    for user in CALLERS {
        let repo = format!("team/{user}");
        for (tag, layer) in
            [("moved", "a"), ("moved", "b"), ("gone", "c"), ("lost", "d"), ("old", "e"), ("v1", "f")]
        {
            registry.image(&repo, tag, layer);
        }
        for tag in ["gone", "lost"] {
            assert_eq!(registry.api("admin", "DELETE", &format!("images?image={repo}:{tag}")).status, 200);
        }
        for (method, path, allowed) in [
            ("GET", "whoami", "stranger reader creator pusher deleter owner viewer"),
            ("GET", "images/history?image=REPO:moved", "reader creator pusher deleter owner viewer"),
            ("POST", "images/restore?image=REPO:moved", "pusher owner"),
            ("POST", "images/restore?image=REPO:lost", "owner"),
            ("POST", "images/undelete?image=REPO:gone", "owner"),
            ("DELETE", "images?image=REPO:old", "deleter owner"),
            ("DELETE", "images?image=REPO:v1&force=true&dry_run=true", ""),
            ("POST", "images/purge?image=REPO:moved&dry_run=true&with_shared=true&force=true", ""),
            ("DELETE", "images?image=REPO&force=true", ""),
            ("POST", "images/undelete?image=REPO", ""),
        ] {
            let reply = registry.api(user, method, &path.replace("REPO", &repo));
            let is_allowed = ["ops", "admin"].contains(&user) || allowed.split(' ').any(|name| name == user);
            let expected: &[u16] = if is_allowed { &[200] } else { &[401, 403] };
            assert!(
                expected.contains(&reply.status),
                "{user}: {method} {path}: {} {}",
                reply.status,
                reply.body
            );
        }
    }
    registry.image("public/app", "old", "a");
    registry.set("access", "version: 1\nrules: [{ who: [anyone], can: [push, delete], repos: ['**'] }, { who: [ops], cluster: [admin] }]");
    assert_eq!(registry.api("anonymous", "DELETE", "images?image=public/app:old").status, 401);
}

#[test]
fn a_denial_names_the_missing_permission_and_is_audited() {
    let registry = Registry::start();
    registry.image("team/app", "v1", "a");
    for (user, line, missing) in [
        ("pusher", "delete team/app:v1", "`delete`"),
        ("deleter", "undelete team/app:v1", "`create`"),
        ("creator", "tag restore team/app:v1", "`push`"),
        ("stranger", "tag history team/app:v1", "pull"),
        ("owner", "delete team/app", "`admin`"),
        ("owner", "delete team/app:v1 --purge", "admin"),
        ("owner", "delete team/app:v1", "immutable"),
    ] {
        let denied = registry.logged_in(user).run(line).expect(1).err;
        assert!(denied.contains(missing) && !denied.contains("rejected"), "{user}: {line}: {denied}");
    }
    assert!(registry.digest_of("team/app:v1").is_some());
    let denials = || registry.node.cli(&["audit", "--actor", "pusher", "--repo", "team/app"]).expect(0).out;
    crate::run::until("the audit record", || denials().contains("deleting from").then_some(()));
}

#[test]
fn a_reader_learns_no_digest_of_an_untagged_image_from_the_history() {
    let registry = Registry::start();
    let (leaked, current) =
        (registry.image("team/app", "main", "secret"), registry.image("team/app", "main", "b"));
    let history = |user| registry.api(user, "GET", "images/history?image=team/app:main");
    assert!(history("pusher").body.contains(digest(&leaked)));
    assert!(
        history("reader").body.contains(digest(&current))
            && !history("reader").body.contains(digest(&leaked))
    );
    registry.api("admin", "DELETE", "images?image=team/app:main");
    assert_eq!((history("pusher").status, history("reader").status), (200, 404));
}

#[test]
fn a_team_restores_nothing_beyond_its_quota_or_in_another_repository() {
    let registry = Registry::start();
    let (owner, first) = (registry.logged_in("owner"), registry.image("team/app", "main", &"a".repeat(2000)));
    let empty = registry.blob("signatures/app", "application/vnd.oci.empty.v1+json", "{}");
    let signature = json!({ "artifactType": "a/b", "config": empty, "layers": [empty], "subject": first });
    let signature =
        format!("signatures/app@{}", digest(&registry.manifest("signatures/app", "", MANIFEST, signature)));
    registry.image("team/app", "main", &"b".repeat(2000));
    owner.run(&format!("delete team/app@{}", digest(&first))).expect(0);
    registry.node.cli(&["delete", &signature]).expect(0);

    registry.set("retention", "version: 1\nlimits: [{ repos: [team/**], size: 3KB }]");
    for line in ["tag restore team/app:main".to_owned(), format!("undelete team/app@{}", digest(&first))] {
        assert!(owner.run(&line).expect(1).err.contains("would exceed a quota"), "{line}");
    }
    registry.set("retention", "version: 1");
    assert!(registry.logged_in("pusher").run("tag restore team/app:main").expect(1).err.contains("`delete`"));
    assert!(
        !owner
            .run(&format!("undelete team/app@{} --dry-run", digest(&first)))
            .expect(0)
            .out
            .contains("signatures")
    );
    owner.run("tag restore team/app:main").expect(0);
    assert_eq!(registry.digest_of("team/app:main").as_deref(), Some(digest(&first)));
    assert_eq!(registry.api("admin", "GET", &format!("image?name={signature}")).status, 404);
}

#[test]
fn a_first_segment_is_a_host_only_if_it_is_the_servers_and_no_repository_has_the_full_name() {
    let registry = Registry::start();
    let (owner, short) = (registry.logged_in("owner"), registry.image("team/app", "main", "a"));
    let inspected = |name: &str| owner.json(&format!("inspect {name}"))["digest"].clone();
    for host in [registry.node.client(), "trow.test", "oci://Trow.Test"] {
        assert_eq!(inspected(&format!("{host}/team/app:main")), short["digest"], "{host}");
    }
    assert!(owner.run("delete other.test:5000/team/app:main").expect(1).err.contains("is not this registry"));
    owner.run("delete other.test/team/app:main").expect(1);

    let full = registry.image("trow.test/team/app", "main", "b");
    assert_eq!(inspected("trow.test/team/app:main"), full["digest"]);
    registry.node.cli(&["delete", "trow.test/team/app"]).expect(0);
    owner.run("delete trow.test/team/app:main").expect(1);
    owner.run("undelete trow.test/team/app:main").expect(0);
    assert_eq!(registry.digest_of("team/app:main").as_deref(), Some(digest(&short)));
    registry.logged_in("deleter").run("delete trow.test/team/app:main").expect(1);
    let probe = registry.api("stranger", "GET", "image/name?name=team/app&host=team");
    assert_eq!(probe.body, r#"{"name":"app"}"#, "the response reveals that team/app exists");
}

#[test]
fn a_purge_never_guesses_that_a_first_segment_is_the_host() {
    let registry = Registry::start();
    registry.image("app", "main", "a");
    assert!(registry.node.cli(&["delete", "--purge", "trow.test/app"]).expect(2).err.contains("write app"));
    assert!(registry.digest_of("app:main").is_some());
    registry.node.cli(&["delete", "--purge", &format!("{}/app", registry.node.client())]).expect(0);
}

#[test]
fn concurrent_restores_do_not_exceed_a_quota() {
    let registry = Registry::start();
    let images = ["a", "b", "c", "d"].map(|tag| {
        let name = format!("team/app@{}", digest(&registry.image("team/app", tag, &tag.repeat(2000))));
        registry.node.cli(&["delete", &name]).expect(0);
        name
    });
    registry.set("retention", "version: 1\nlimits: [{ repos: [team/**], size: 3KB }]");
    let restore =
        |name: &String| registry.api("owner", "POST", &format!("images/undelete?image={name}")).status;
    let mut statuses = std::thread::scope(|scope| {
        images.each_ref().map(|name| scope.spawn(move || restore(name))).map(|thread| thread.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409, 409, 409]);
}

#[test]
fn several_tags_can_be_deleted_at_once_but_never_with_a_repository() {
    let registry = Registry::start();
    for tag in ["a", "b", "v1"] {
        registry.image("team/app", tag, tag);
    }
    registry.node.cli(&["delete", "team/app", "a"]).expect(2);
    let run = registry.logged_in("owner").run("delete team/app:a team/app:v1 team/app:b").expect(1);
    assert!(run.err.contains("1 of 3 images"), "{}", run.err);
    let exists = ["a", "b", "v1"].map(|tag| registry.digest_of(&format!("team/app:{tag}")).is_some());
    assert_eq!(exists, [false, false, true]);
}

#[test]
fn ls_pages_through_what_the_caller_may_pull_and_inspect_prints_no_control_character() {
    let registry = Registry::start();
    for (repo, tag) in [("team/app", "1"), ("team/app", "2"), ("team/app", "10"), ("hidden/app", "1")] {
        registry.image(repo, tag, tag);
    }
    let reader = registry.logged_in("reader");
    let repos = reader.run("ls").expect(0).out;
    assert!(repos.contains("team/app") && !repos.contains("hidden"), "{repos}");

    let first = reader.json("ls team/app --sort name -n 2");
    assert_eq!((&first["images"][1]["tags"], &first["total"]), (&json!(["2"]), &json!(3)));
    let hint = reader.run("ls team/app --sort name -n 2").expect(0).err;
    let rest =
        reader.json(&format!("ls team/app --sort name {}", hint[hint.find("--after").unwrap()..].trim()));
    assert_eq!((&rest["images"][0]["tags"], &rest["next"]), (&json!(["10"]), &json!(null)));

    let details = reader.run("inspect team/app:1").expect(0).out;
    assert!(details.contains("linux/amd64") && details.contains(r"note=rôle\u{1b}[2J"), "{details}");
    reader.run("inspect team/app:1 --platform linux/arm64").expect(1);
}

#[test]
fn the_platforms_of_a_deleted_index_are_named_with_a_command_that_frees_the_quota() {
    let registry = Registry::start();
    let platforms = ["amd64", "arm64", "s390x"].map(|architecture| {
        let mut image = registry.image("team/app", "", &architecture.repeat(400));
        image["platform"] = json!({ "os": "linux", "architecture": architecture });
        image
    });
    let index = registry.manifest("team/app", "main", INDEX, json!({ "manifests": platforms }));
    registry.manifest("team/app", "kept", INDEX, json!({ "manifests": [platforms[2]] }));
    registry.image("hidden/app", "", "x");
    registry.set("retention", "version: 1\nlimits: [{ repos: [team/**, hidden/**], size: 4KiB }]");
    let owner = registry.logged_in("owner");
    let deleted = owner.run(&format!("delete team/app@{}", digest(&index))).expect(0).err;

    let push = || registry.send("owner", "POST", "/v2/team/other/blobs/uploads/", "text/plain", "");
    let (denied, quotas) = (push(), owner.run("quota list").expect(0).out);
    assert!(denied.status == 403 && denied.body.contains("of 4.0 KiB used"), "{}", denied.body);
    for text in [&deleted, &denied.body, &quotas] {
        assert!(text.contains("linux/amd64") && text.contains("linux/arm64"), "{text}");
        assert!(!text.contains(digest(&platforms[2])) && !text.contains("hidden/app"), "{text}");
    }
    owner.run(denied.body.split("`trow ").nth(1).unwrap().split('`').next().unwrap()).expect(0);
    crate::run::until("the quota to be free", || (push().status == 202).then_some(()));
}

#[test]
fn an_anonymous_client_is_challenged_to_move_a_tag_unless_no_login_could_help() {
    let registry = Registry::start();
    let push = |user, image: &str, content: &str| {
        let index =
            json!({ "schemaVersion": 2, "manifests": [], "annotations": { "a": content } }).to_string();
        registry.send(user, "PUT", &format!("/v2/{}", image.replace(':', "/manifests/")), INDEX, &index)
    };
    for (user, image, status) in [
        ("anonymous", "public/app:main", 401),
        ("anonymous", "public/app:v1", 403),
        ("creator", "team/app:main", 403),
    ] {
        assert_eq!(push(user, image, "first").status, 201);
        let denied = push(user, image, "second");
        let is_challenged =
            denied.header("www-authenticate").is_some_and(|it| it.contains("public/app:pull,push"));
        assert_eq!((denied.status, is_challenged), (status, status == 401), "{user}: {image}");
    }
}
